// The result of checking a plan, and the dialog that shows a dry run before applying it.
import { useEffect, useState } from "preact/hooks";
import { asError } from "../api";
import { Notice } from "../components/basics";
import { announce, Confirm, Field } from "../components/dialog";
import { Pager, Table, type Column } from "../components/table";
import { amounts, duration, plural } from "../format";
import type { Problem, Review } from "../types";
import {
  appliedText,
  appliedVersion,
  apply,
  dryRun,
  forgetUnanswered,
  keepChecking,
  type Proposal,
} from "./calls";

const PAGE_SIZE = 20;

export const isError = (problem: Problem) => problem.code.startsWith("E");

export const Problems = ({ problems }: { problems: Problem[] }) => (
  <>
    {problems.map((each) => (
      <Notice tone={isError(each) ? "bad" : "warn"}>
        <b>{each.code}</b> {each.message}
      </Notice>
    ))}
  </>
);

function LongTable<Row>({ rows, columns }: { rows: Row[]; columns: Column<Row>[] }) {
  const [wanted, setOffset] = useState(0);
  const offset = wanted < rows.length ? wanted : 0;
  return (
    <>
      <Table rows={rows.slice(offset, offset + PAGE_SIZE)} columns={columns} />
      {rows.length > PAGE_SIZE && (
        <Pager offset={offset} limit={PAGE_SIZE} total={rows.length} onMove={setOffset} />
      )}
    </>
  );
}

export function Changes({ changes }: { changes: Review["changes"] }) {
  if (!changes.length) return <p class="quiet">No value differs from the live plan.</p>;
  return (
    <LongTable
      rows={changes}
      columns={[
        { title: "Where", cell: (row) => row.where },
        { title: "Setting", cell: (row) => row.key },
        { title: "Before", cell: (row) => row.before && <del>{row.before}</del> },
        { title: "After", cell: (row) => row.after && <ins>{row.after}</ins> },
      ]}
    />
  );
}

const DryRun = ({ review }: { review: Review }) => (
  <>
    <h3>Changes</h3>
    <Changes changes={review.changes} />
    <h3>Targets at the current demand</h3>
    {review.targets.length === 0 ? (
      <p class="quiet">No target would change.</p>
    ) : (
      <LongTable
        rows={review.targets}
        columns={[
          { title: "Group", cell: (row) => row.group },
          { title: "Consumer", cell: (row) => row.consumer },
          { title: "Used", class: "number", cell: (row) => amounts(row.used) },
          { title: "Target now", class: "number", cell: (row) => amounts(row.before) },
          { title: "New target", class: "number", cell: (row) => amounts(row.after) },
        ]}
      />
    )}
    <h3>
      {review.victims.length ? plural(review.victims.length, "task") : "No task"} would be reclaimed
    </h3>
    {review.victims.length > 0 && (
      <LongTable
        rows={review.victims}
        columns={[
          { title: "Task", cell: (row) => row.task_id },
          { title: "Role", cell: (row) => row.role },
          { title: "Framework", cell: (row) => row.framework_id },
          { title: "Agent", class: "nowrap", cell: (row) => row.hostname },
          { title: "Grace", class: "number", cell: (row) => duration(row.grace_seconds) },
          { title: "Reason", cell: (row) => row.reason },
        ]}
      />
    )}
  </>
);

interface ApplyProps extends Proposal {
  title: string;
  liveVersion: number;
  message?: string;
  onApplied?: () => void;
  onClose: () => void;
}

export function ApplyDialog(props: ApplyProps) {
  const [{ review, error }, setResult] = useState<{ review?: Review; error?: string }>({});
  const [dropped, setDropped] = useState<string[]>([]);
  // The user decides on this text and version, so later polls must not replace them.
  const [proposal] = useState<Proposal>({ text: props.text, base: props.base });
  const liveVersion = Math.max(props.liveVersion, review?.version ?? 0);
  const isStale = liveVersion > proposal.base;
  function finish(version: number): string {
    forgetUnanswered();
    props.onApplied?.();
    props.onClose();
    return appliedText(version);
  }
  async function check(isCurrent: () => boolean): Promise<boolean> {
    try {
      const review = await dryRun(proposal.text, dropped);
      const version = await appliedVersion(proposal);
      if (isCurrent() && version) announce(finish(version));
      else if (isCurrent()) setResult({ review });
      return true;
    } catch (thrown) {
      if (isCurrent()) setResult({ error: asError(thrown).message });
      return false;
    }
  }
  useEffect(() => keepChecking(check), [dropped]);
  const isValid = review !== undefined && !review.problems.some(isError);
  const leaving =
    review?.problems.filter((each) => each.code === "E16").map((each) => each.consumer) ?? [];
  return (
    <Confirm
      wide
      title={props.title}
      verb="Apply plan"
      danger={!!review?.victims.length}
      blocked={!isValid || isStale}
      run={async ({ message }) => finish(await apply(proposal, { message, drop_roles: dropped }))}
      onClose={props.onClose}
    >
      {error && <Notice tone="bad">{error}</Notice>}
      {!review && !error && <p class="quiet">Running the dry run…</p>}
      {review && <Problems problems={review.problems} />}
      {leaving.length > 0 && (
        <button type="button" onClick={() => setDropped([...dropped, ...leaving])}>
          Let these roles leave the plan
        </button>
      )}
      {review && isValid && <DryRun review={review} />}
      <Field label="Message for the history" name="message" initial={props.message} />
      {isStale && review && (
        <Notice>
          Version {liveVersion} was applied after this dialog was opened. Cancel and review it
          first.
        </Notice>
      )}
    </Confirm>
  );
}
