/** Small parts that several views share. */
import {
  Alert,
  ClipboardCopyButton,
  CodeBlock,
  CodeBlockAction,
  CodeBlockCode,
  DescriptionList,
  DescriptionListDescription,
  DescriptionListGroup,
  type DescriptionListProps,
  DescriptionListTerm,
  EmptyState,
  Label,
  MenuToggle,
  Progress,
  Spinner,
} from "@patternfly/react-core";
import EllipsisVIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-v-icon";
import { ActionsColumn, type IAction, Th, type ThProps, Thead, Tr } from "@patternfly/react-table";
import { type ReactNode, createContext, useContext, useState } from "react";
import { type Command, quoteCommand } from "../command";
import { bytes, duration, percent } from "../format";
import { describeEdit } from "../model/fstab";
import { FULL_PERCENT, type Usage } from "../model/space";
import type { Polled } from "../poll";
import type { Severity } from "../model/status";

/** A name from the volume or another host. It is isolated, so bidirectional control characters cannot affect other text. */
export function Name({ children }: { children: string }) {
  return <bdi className="name">{children}</bdi>;
}

const StaleContext = createContext(false);

/** Fades its contents while they are stale, and takes the colour from their state labels. */
export function Stale({ stale, children }: { stale: boolean; children: ReactNode }) {
  const outer = useContext(StaleContext);
  return (
    <StaleContext.Provider value={stale || outer}>
      <div className={stale && !outer ? "stack stale" : "stack"}>{children}</div>
    </StaleContext.Provider>
  );
}

export function StateLabel({ severity, children }: { severity: Severity; children: ReactNode }) {
  const stale = useContext(StaleContext);
  return (
    <span>
      <Label status={stale ? undefined : severity} isCompact>
        {children}
      </Label>
    </span>
  );
}

export function UsageBar({ usage: { sizeBytes, usedBytes } }: { usage: Usage }) {
  const used = percent(usedBytes, sizeBytes);
  const variant = used >= FULL_PERCENT ? "danger" : used >= 85 ? "warning" : undefined;
  return (
    <Progress
      size="sm"
      value={used}
      variant={variant}
      title={`${bytes(usedBytes)} of ${bytes(sizeBytes)} used`}
      className="usage"
    />
  );
}

export function Commands({ commands }: { commands: Command[] }) {
  const [copied, setCopied] = useState("");
  const script = commands.map((command) => describeEdit(command) ?? quoteCommand(command)).join("\n");
  const copy = (
    <CodeBlockAction>
      <ClipboardCopyButton
        id="copy"
        variant="plain"
        onClick={() => void navigator.clipboard.writeText(script).then(() => setCopied(script))}
        onTooltipHidden={() => setCopied("")}
      >
        {copied === script ? "Copied" : "Copy"}
      </ClipboardCopyButton>
    </CodeBlockAction>
  );
  return (
    <CodeBlock actions={copy} className="commands">
      <CodeBlockCode>{script}</CodeBlockCode>
    </CodeBlock>
  );
}

/** Says how old a stale reply is, and why. */
export function StaleNotice({
  polled: { reply, error, staleMs, resuming },
  subject,
}: {
  polled: Polled;
  subject: string;
}) {
  if (staleMs === null || resuming) return null;
  const title =
    reply === undefined
      ? `${subject} is not available`
      : `${subject} is out of date: it was read ${duration(staleMs)} ago`;
  return (
    <Alert isInline variant="warning" title={title} className="multiline name">
      {error?.message ?? "The host has not replied yet."}
    </Alert>
  );
}

/** Shows the reply once there is one. A stale reply is faded, below its age. */
export function WithReply({ polled, children }: { polled: Polled; children: (reply: unknown) => ReactNode }) {
  const { reply, staleMs } = polled;
  return (
    <>
      <StaleNotice polled={polled} subject="This information" />
      {reply === undefined && staleMs === null && <Spinner aria-label="Loading" />}
      {reply !== undefined && <Stale stale={staleMs !== null}>{children(reply)}</Stale>}
    </>
  );
}

export function Empty({ title, children }: { title: string; children?: ReactNode }) {
  return (
    <EmptyState variant="sm" titleText={title} headingLevel="h3">
      {children}
    </EmptyState>
  );
}

export type Fact = [term: string, value: ReactNode];

/** A description list. The remaining props control its layout. */
export function Facts({ facts, ...layout }: { facts: Fact[] } & Omit<DescriptionListProps, "children">) {
  return (
    <DescriptionList isCompact {...layout}>
      {facts.map(([term, fact]) => (
        <DescriptionListGroup key={term}>
          <DescriptionListTerm>{term}</DescriptionListTerm>
          <DescriptionListDescription>
            {typeof fact === "string" ? <Name>{fact}</Name> : fact}
          </DescriptionListDescription>
        </DescriptionListGroup>
      ))}
    </DescriptionList>
  );
}

/** A table header. With `actions`, the rows end in buttons. */
export function TableHeader({
  titles,
  actions,
  ...layout
}: { titles: string[]; actions?: boolean } & Pick<ThProps, "modifier">) {
  return (
    <Thead>
      <Tr>
        {titles.map((title) => (
          <Th key={title} {...layout}>
            {title}
          </Th>
        ))}
        {actions && <Th screenReaderText="Actions" />}
      </Tr>
    </Thead>
  );
}

/** The menu at the end of a row. The widget's default toggle has no label that names the row. */
export function RowActions({ of, items }: { of: string; items: IAction[] }) {
  return (
    <ActionsColumn
      items={items}
      actionsToggle={({ onToggle, isOpen, toggleRef }) => (
        <MenuToggle
          ref={toggleRef}
          variant="plain"
          aria-label={`Actions for ${of}`}
          isExpanded={isOpen}
          onClick={onToggle}
          icon={<EllipsisVIcon />}
        />
      )}
    />
  );
}
