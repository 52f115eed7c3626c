/** Holds the open dialog and the success notification. */
import { Alert, AlertActionCloseButton, AlertGroup } from "@patternfly/react-core";
import { type ReactElement, type ReactNode, createContext, useContext, useMemo, useState } from "react";

interface Dialogs {
  open(dialog: ReactElement): void;
  close(): void;
  notify(message: string): void;
}

const Context = createContext<Dialogs>({ open: () => {}, close: () => {}, notify: () => {} });

export const useDialogs = () => useContext(Context);

const NOTIFICATION_MS = 8000;

export function DialogProvider({ children }: { children: ReactNode }) {
  const [dialog, setDialog] = useState<ReactElement | null>(null);
  const [notification, setNotification] = useState("");
  const dialogs = useMemo(() => {
    const open = (next: ReactElement) => {
      setNotification("");
      setDialog(next);
    };
    return { open, close: () => setDialog(null), notify: setNotification };
  }, []);
  return (
    <Context.Provider value={dialogs}>
      {children}
      {dialog}
      <AlertGroup isToast isLiveRegion>
        {notification && (
          <Alert
            variant="success"
            title={notification}
            timeout={NOTIFICATION_MS}
            onTimeout={() => setNotification("")}
            actionClose={<AlertActionCloseButton onClose={() => setNotification("")} />}
          />
        )}
      </AlertGroup>
    </Context.Provider>
  );
}
