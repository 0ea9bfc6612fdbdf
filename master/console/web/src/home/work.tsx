import { Badge, NameLink, TimeLeft } from "../components/basics";
import { Table, type Column } from "../components/table";
import { amounts, now, number, period, utilization } from "../format";
import { href } from "../router";
import type { Entries, Entry } from "./types";

/** Name some work, as a link if the user may view the work in full. */
export function WorkName({ entry }: { entry: Entry }) {
  const name = entry.number ? `#${entry.number} ${entry.name}` : entry.name;
  if (entry.job) {
    const { number, job } = entry;
    return (
      <NameLink name={name} to={number ? href("run", { number }) : href("job", { name: job })} />
    );
  }
  if (entry.framework_id)
    return <NameLink name={name} to={href("framework", { id: entry.framework_id })} />;
  return (
    <span class="name" title={name}>
      {name}
    </span>
  );
}

/** Say when work that has a `start_time` starts. */
export function startText(row: Entry): string {
  const when = row.run_state === "held" ? "after" : row.start_is_certain ? "within" : "in about";
  return `${when} ${period(row.start_time! - now())}`;
}

/** Show the time left, which is a range if the tasks reach their limits at different times. */
function timeLeft({ first_end_time, end_time }: Entry) {
  const first = first_end_time && period(first_end_time - now());
  const isRange = first && first !== (end_time && period(end_time - now()));
  return (
    <>
      {isRange && `${first} to `}
      <TimeLeft until={end_time} />
    </>
  );
}

function timing(row: Entry) {
  if (!["held", "waiting", "starting"].includes(row.run_state)) return timeLeft(row);
  if (!row.start_time) return row.time_limit ? `asks for ${period(row.time_limit)}` : "–";
  return `starts ${startText(row)}`;
}

const runsOnGpus = (row: Entry) => row.run_state === "running" && !!row.resources.gpus;

const USER: Column<Entry> = { title: "User", cell: (row) => row.user };
const GPU_USE: Column<Entry> = {
  title: "GPU use",
  class: "nowrap",
  cell: (row) =>
    runsOnGpus(row) && (
      <>
        {utilization(row.gpu_utilization)}{" "}
        {row.idle_gpus > 0 && <span class="badge warn">{row.idle_gpus} idle</span>}
      </>
    ),
};

export const WorkTable = ({ entries, own }: { entries: Entries; own?: boolean }) => (
  <div class="work">
    <Table
      rows={entries.rows}
      note={(row) => row.reason}
      columns={[
        { title: "Job", cell: (row) => <WorkName entry={row} /> },
        ...(own ? [] : [USER]),
        { title: "State", cell: (row) => <Badge state={row.run_state} /> },
        { title: "Time", class: "nowrap", cell: timing },
        ...(entries.rows.some(runsOnGpus) ? [GPU_USE] : []),
        { title: "Tasks", class: "number", cell: (row) => number(row.tasks) },
        { title: "Resources", class: "nowrap", cell: (row) => amounts(row.resources) },
      ]}
    />
    {entries.total > entries.rows.length && (
      <p class="quiet">
        These are the first {entries.rows.length} of {number(entries.total)}.{" "}
        <code>mesos-py queue</code> lists the rest.
      </p>
    )}
  </div>
);
