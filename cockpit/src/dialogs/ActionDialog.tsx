/** The dialog for every action that changes something. It shows the commands, runs them, and reports the result. */
import {
  Alert,
  Button,
  Checkbox,
  Form,
  FormGroup,
  Modal,
  ModalBody,
  ModalFooter,
  ModalHeader,
} from "@patternfly/react-core";
import { type FormEvent, type ReactNode, useCallback, useEffect, useRef, useState } from "react";
import type { Command } from "../command";
import { type Running, run } from "../host";
import { refreshAll } from "../poll";
import { Commands } from "../views/parts";
import { useDialogs } from "./context";

interface Props {
  title: string;
  /** The commands to run, in order. Null while the input is incomplete. */
  commands: Command[] | null;
  /** The button's label. */
  verb: string;
  done: string;
  /** The text of a checkbox that the user must tick first. */
  agreement?: string;
  danger?: boolean;
  /** The location to navigate to on success, if any. */
  next?: string[];
  children?: ReactNode;
}

interface Progress {
  busy: boolean;
  failure: string;
}

function useCommands(done: string, next?: string[]) {
  const { close, tell } = useDialogs();
  const running = useRef<Running | null>(null);
  const [progress, setProgress] = useState<Progress>({ busy: false, failure: "" });
  useEffect(() => () => running.current?.stop(), []);

  const begin = async (commands: Command[]) => {
    setProgress({ busy: true, failure: "" });
    try {
      for (const command of commands) {
        running.current = run(command);
        await running.current.ended;
      }
      tell(done);
      close();
      if (next) window.cockpit.location.go(next);
    } catch (why) {
      setProgress({ busy: false, failure: why instanceof Error ? why.message : String(why) });
    }
    running.current = null;
    refreshAll();
  };
  /** Clears the error, which no longer applies once the input has changed. */
  const forget = useCallback(() => setProgress((now) => ({ ...now, failure: "" })), []);
  return { ...progress, begin, forget, cancel: close };
}

/** A long dialog scrolls. */
function bringIntoView(part: HTMLElement | null): void {
  part?.scrollIntoView({ block: "nearest" });
}

export function ActionDialog({ title, commands, verb, done, agreement, danger, next, children }: Props) {
  const { busy, failure, begin, forget, cancel } = useCommands(done, next);
  const [agreed, setAgreed] = useState(!agreement);
  const wanted = JSON.stringify(commands);
  useEffect(forget, [forget, wanted]);
  const submit = (event?: FormEvent) => {
    event?.preventDefault();
    if (commands && agreed && !busy) void begin(commands);
  };
  return (
    <Modal isOpen variant="medium" onClose={cancel} aria-labelledby="dialog-title">
      <ModalHeader title={title} labelId="dialog-title" titleIconVariant={danger ? "warning" : undefined} />
      <ModalBody>
        <Form onSubmit={submit}>
          {children}
          {agreement && (
            <Checkbox id="agreement" label={agreement} isChecked={agreed} onChange={(_, ticked) => setAgreed(ticked)} />
          )}
          {commands && (
            <FormGroup label="Equivalent command">
              <Commands commands={commands} />
            </FormGroup>
          )}
          {failure && (
            <div ref={bringIntoView}>
              <Alert isInline variant="danger" title="The command failed" className="multiline">
                {failure}
              </Alert>
            </div>
          )}
          {/* So that Enter in a field does it. */}
          <button type="submit" hidden />
        </Form>
      </ModalBody>
      <ModalFooter>
        <Button
          variant={danger ? "danger" : "primary"}
          isDisabled={!commands || !agreed || busy}
          isLoading={busy}
          onClick={() => submit()}
        >
          {verb}
        </Button>
        <Button variant="link" onClick={cancel}>
          {busy ? "Stop" : "Cancel"}
        </Button>
      </ModalFooter>
    </Modal>
  );
}
