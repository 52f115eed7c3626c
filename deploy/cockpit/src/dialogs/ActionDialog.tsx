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
import { type FormEvent, type ReactNode, useEffect, useRef, useState } from "react";
import { type Command, quoteCommand } from "../command";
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
  /** The notification after success, or what makes it of the last command's output. */
  done: string | ((output: string) => string);
  /** The text of a checkbox that the user must tick first. */
  agreement?: string;
  danger?: boolean;
  /** Called after each command that has succeeded. */
  onProgress?: () => void;
  onSuccess?: () => void;
  children?: ReactNode;
}

/** An error stays until the next attempt. That attempt skips the commands that have already succeeded. */
function useCommands({ commands, done, onProgress, onSuccess }: Props) {
  const { close, notify } = useDialogs();
  const process = useRef<{ running?: Running; cancelled: boolean }>({ cancelled: false }).current;
  const [succeeded, setSucceeded] = useState<string[]>([]);
  const [inFlight, setInFlight] = useState<Command[] | null>(null);
  const [error, setError] = useState("");
  useEffect(
    () => () => {
      process.cancelled = true;
      process.running?.stop();
    },
    [process],
  );
  const remaining = inFlight ?? commands?.filter((command) => !succeeded.includes(quoteCommand(command))) ?? null;

  const start = async () => {
    setInFlight(remaining);
    setError("");
    try {
      let output = "";
      for (const command of remaining ?? []) {
        process.running = run(command);
        output = await process.running.output;
        if (process.cancelled) return;
        setSucceeded((before) => [...before, quoteCommand(command)]);
        onProgress?.();
      }
      notify(typeof done === "string" ? done : done(output));
      close();
      onSuccess?.();
    } catch (cause) {
      setError(cause instanceof Error ? cause.message : String(cause));
    } finally {
      setInFlight(null);
      refreshAll();
    }
  };
  return { remaining, busy: inFlight !== null, error, start, cancel: close };
}

export function ActionDialog(props: Props) {
  const { title, verb, agreement, danger, children } = props;
  const { remaining, busy, error, start, cancel } = useCommands(props);
  const [ticked, setTicked] = useState(false);
  const ready = remaining !== null && (ticked || !agreement) && !busy;
  const submit = (event?: FormEvent) => {
    event?.preventDefault();
    if (ready) void start();
  };
  return (
    <Modal isOpen variant="medium" onClose={cancel} aria-labelledby="dialog-title">
      <ModalHeader title={title} labelId="dialog-title" titleIconVariant={danger ? "warning" : undefined} />
      {/* The error is outside the body, so that it cannot scroll out of view. */}
      {error && (
        <div className="dialog-error" role="alert">
          <Alert isInline variant="danger" title="The command failed" className="multiline">
            {error}
          </Alert>
        </div>
      )}
      <ModalBody>
        <Form onSubmit={submit}>
          {children}
          {agreement && (
            <Checkbox id="agreement" label={agreement} isChecked={ticked} onChange={(_, now) => setTicked(now)} />
          )}
          {remaining && (
            <FormGroup label="Equivalent command">
              <Commands commands={remaining} />
            </FormGroup>
          )}
          {/* Enter in a field submits the form. */}
          <button type="submit" hidden />
        </Form>
      </ModalBody>
      <ModalFooter>
        <Button variant={danger ? "danger" : "primary"} isDisabled={!ready} isLoading={busy} onClick={() => submit()}>
          {verb}
        </Button>
        <Button variant="link" onClick={cancel}>
          {busy ? "Stop" : "Cancel"}
        </Button>
      </ModalFooter>
    </Modal>
  );
}
