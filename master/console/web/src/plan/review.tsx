// The result of checking a plan, and the dialog that shows a dry run before applying it.
import { useEffect, useState } from "preact/hooks";
import { asError, call } from "../api";
import { Notice } from "../components/basics";
import { Confirm, Field } from "../components/dialog";
import { Pager, Table, type Column } from "../components/table";
import { amounts, duration, plural } from "../format";
import type { Problem, Review } from "../types";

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
          { title: "Consumer", cell: (row) => row.consumer },
          { title: "Group", cell: (row) => row.group },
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
          { title: "Agent", class: "nowrap", cell: (row) => row.hostname },
          { title: "Grace", class: "number", cell: (row) => duration(row.grace_seconds) },
          { title: "Reason", cell: (row) => row.reason },
        ]}
      />
    )}
  </>
);

interface ApplyProps {
  title: string;
  text: string;
  /** The version that this text replaces. */
  base: number;
  liveVersion: number;
  message?: string;
  onApplied?: () => void;
  onClose: () => void;
}

export function ApplyDialog(props: ApplyProps) {
  const [review, setReview] = useState<Review | undefined>(undefined);
  const [error, setError] = useState("");
  const [dropped, setDropped] = useState<string[]>([]);
  // The dry run is of this text and version, so later polls must not replace them.
  const [{ text, base }] = useState(props);
  const isStale = props.liveVersion > base;
  const proposal = { text, if_version: base, drop_roles: dropped };
  useEffect(() => {
    call<Review>("CHECK_PLAN", { ...proposal, dry_run: true }).then(setReview, (thrown) =>
      setError(asError(thrown).message),
    );
  }, [dropped]);
  async function apply({ message }: Record<string, string>) {
    const { version } = await call<Review>("APPLY_PLAN", { ...proposal, message });
    props.onApplied?.();
    return `The plan was applied as version ${version}.`;
  }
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
      run={apply}
      onClose={props.onClose}
    >
      {error && <Notice tone="bad">{error}</Notice>}
      {!review && !error && <p class="quiet">Running the dry run…</p>}
      {review && <Problems problems={review.problems} />}
      {leaving.length > 0 && (
        <button type="button" onClick={() => setDropped(leaving)}>
          Let these roles leave the plan
        </button>
      )}
      {review && isValid && <DryRun review={review} />}
      <Field label="Message for the history" name="message" initial={props.message} />
      {isStale && (
        <Notice>
          Version {props.liveVersion} was applied after this dry run. Cancel and review it first.
        </Notice>
      )}
    </Confirm>
  );
}
