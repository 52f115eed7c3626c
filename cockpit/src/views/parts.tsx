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
  Spinner,
} from "@patternfly/react-core";
import EllipsisVIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-v-icon";
import { ActionsColumn, type IAction, Th, type ThProps, Thead, Tr } from "@patternfly/react-table";
import { type ReactNode, useState } from "react";
import { type Command, quoteCommand } from "../command";
import type { Polled } from "../poll";
import type { Severity } from "../model/status";

/** A name from the volume or another host. It is isolated, so bidirectional control characters cannot affect other text. */
export function Name({ children }: { children: string }) {
  return <bdi className="name">{children}</bdi>;
}

export function StateLabel({ severity, children }: { severity: Severity; children: ReactNode }) {
  return (
    <span>
      <Label status={severity} isCompact>
        {children}
      </Label>
    </span>
  );
}

export function Commands({ commands }: { commands: Command[] }) {
  const [copied, setCopied] = useState("");
  const words = commands.map(quoteCommand).join("\n");
  const copy = (
    <CodeBlockAction>
      <ClipboardCopyButton
        id="copy"
        variant="plain"
        onClick={() => void navigator.clipboard.writeText(words).then(() => setCopied(words))}
        onTooltipHidden={() => setCopied("")}
      >
        {copied === words ? "Copied" : "Copy"}
      </ClipboardCopyButton>
    </CodeBlockAction>
  );
  return (
    <CodeBlock actions={copy} className="commands">
      <CodeBlockCode>{words}</CodeBlockCode>
    </CodeBlock>
  );
}

/** Shows the reply once there is one, with any error above it. */
export function WithReply({ polled, children }: { polled: Polled; children: (reply: unknown) => ReactNode }) {
  const { reply, error } = polled;
  return (
    <>
      {error && (
        <Alert isInline variant="warning" title="No response" className="multiline">
          {error.message}
        </Alert>
      )}
      {reply === undefined && !error && <Spinner aria-label="Loading" />}
      {reply !== undefined && children(reply)}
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

/** A description list. The remaining props control its layout. */
export function Facts({ facts, ...layout }: { facts: [string, string][] } & Omit<DescriptionListProps, "children">) {
  return (
    <DescriptionList isCompact {...layout}>
      {facts.map(([term, fact]) => (
        <DescriptionListGroup key={term}>
          <DescriptionListTerm>{term}</DescriptionListTerm>
          <DescriptionListDescription>
            <Name>{fact}</Name>
          </DescriptionListDescription>
        </DescriptionListGroup>
      ))}
    </DescriptionList>
  );
}

/** A table header. With `actions`, the rows end in buttons. */
export function TableHeader({ titles, actions, ...look }: { titles: string[]; actions?: boolean } & Pick<ThProps, "modifier">) {
  return (
    <Thead>
      <Tr>
        {titles.map((title) => (
          <Th key={title} {...look}>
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
