import {
  AgentLink,
  Badge,
  Card,
  Empty,
  Notice,
  Search,
  Time,
  TimeLeft,
} from "../components/basics";
import { PagedTable, Table, type Column } from "../components/table";
import { number, plural } from "../format";
import { href } from "../router";
import { ForwardHint, PortLinks } from "./ports";
import type { Instance, Status, TaskRef, Wait } from "./types";
import { usageColumns } from "./usage";

export const taskHref = (task: TaskRef, tab?: string) =>
  href("task", { framework: task.framework_id, id: task.task_id, tab });

const nameOf = (row: Instance) =>
  row.run ? `Run ${row.run}, instance ${row.index}` : `Instance ${row.index}`;

function State({ row }: { row: Instance }) {
  const isOwn = !row.run && row.run_state !== "out of contact";
  const state = isOwn ? (row.state === "running" ? "ready" : row.state) : row.run_state!;
  return (
    <>
      <Badge state={state} /> {row.canary && <Badge state="canary" />}
    </>
  );
}

const COMMON: Column<Instance>[] = [
  {
    title: "Task",
    sort: "index",
    class: "nowrap",
    cell: (row) => <a href={taskHref(row)}>{nameOf(row)}</a>,
  },
  { title: "State", sort: "state", class: "nowrap", cell: (row) => <State row={row} /> },
  { title: "Version", sort: "-version", cell: (row) => row.version },
  { title: "Agent", sort: "host", cell: (row) => <AgentLink to={row.agent} /> },
];
const PORTS: Column<Instance> = { title: "Ports", cell: (row) => <PortLinks row={row} /> };
const TIME_LEFT: Column<Instance> = {
  title: "Time",
  class: "nowrap",
  cell: (row) => (row.limit_time ? <TimeLeft until={row.limit_time} /> : "–"),
};
const LOGS: Column<Instance> = {
  title: "Logs",
  cell: (row) => (
    <div class="links">
      {["stdout", "stderr"].map((tab) => (
        <a href={taskHref(row, tab)} aria-label={`${tab} of ${nameOf(row)}`}>
          {tab}
        </a>
      ))}
    </div>
  ),
};

export const Waits = ({ waits }: { waits: Wait[] }) => (
  <Card title="Why instances wait">
    <ul class="findings">
      {waits.map((wait) => (
        <li>
          {wait.count > 0 && (
            <strong>
              {plural(wait.count, "instance")}
              {wait.indices && ` (${wait.indices})`}
              {!!wait.run && ` of run ${wait.run}`}:{" "}
            </strong>
          )}
          {wait.reason}
        </li>
      ))}
    </ul>
  </Card>
);

export const Instances = ({ job }: { job: Status }) => (
  <Card title="Instances" tools={<Search label="Search instances" />}>
    {job.task_count > job.task_limit && (
      <Notice>
        This table covers the first {number(job.task_limit)} of {number(job.task_count)} instances.
        The <a href={href("tasks", { q: job.task_prefix })}>task list</a> has the rest.
      </Notice>
    )}
    <PagedTable
      page={job.tasks}
      rowKey={(row) => row.task_id}
      note={(row) => row.message}
      columns={[
        ...COMMON,
        ...(job.tasks.rows.some((row) => Object.keys(row.ports ?? {}).length) ? [PORTS] : []),
        {
          title: "Started",
          sort: "-started",
          class: "nowrap",
          cell: (row) => <Time at={row.start_time} />,
        },
        ...(job.limit_time ? [TIME_LEFT] : []),
        LOGS,
      ]}
      empty={<Empty title="No instances are running" />}
    />
    <ForwardHint job={job} />
  </Card>
);

export const Ended = ({ job }: { job: Status }) => (
  <Card
    title="Recently ended tasks"
    tools={<a href={href("tasks", { from: "history", q: job.task_prefix })}>Task history</a>}
  >
    <Table<Instance>
      rows={job.ended}
      rowKey={(row) => row.task_id}
      note={(row) => row.state !== "finished" && row.message}
      columns={[
        ...COMMON.filter((each) => each.title !== "Version" || job.version > 1),
        { title: "Exit code", cell: (row) => row.exit_code ?? "–" },
        ...usageColumns(job.ended),
        { title: "Ended", class: "nowrap", cell: (row) => <Time at={row.end_time ?? null} /> },
        LOGS,
      ]}
    />
  </Card>
);
