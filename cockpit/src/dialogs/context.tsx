/** Holds the open dialog and the success notification. */
import { Alert, AlertActionCloseButton, AlertGroup } from "@patternfly/react-core";
import { type ReactElement, type ReactNode, createContext, useContext, useMemo, useState } from "react";

interface Dialogs {
  open(dialog: ReactElement): void;
  close(): void;
  tell(done: string): void;
}

const Context = createContext<Dialogs>({ open: () => {}, close: () => {}, tell: () => {} });

export const useDialogs = () => useContext(Context);

const SHOWN_MS = 8000;

export function DialogProvider({ children }: { children: ReactNode }) {
  const [dialog, setDialog] = useState<ReactElement | null>(null);
  const [told, setTold] = useState("");
  const dialogs = useMemo(() => {
    const open = (next: ReactElement) => {
      setTold("");
      setDialog(next);
    };
    return { open, close: () => setDialog(null), tell: setTold };
  }, []);
  return (
    <Context.Provider value={dialogs}>
      {children}
      {dialog}
      <AlertGroup isToast isLiveRegion>
        {told && (
          <Alert
            variant="success"
            title={told}
            timeout={SHOWN_MS}
            onTimeout={() => setTold("")}
            actionClose={<AlertActionCloseButton onClose={() => setTold("")} />}
          />
        )}
      </AlertGroup>
    </Context.Provider>
  );
}
