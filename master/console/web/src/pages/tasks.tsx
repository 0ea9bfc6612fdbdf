import { useState } from "preact/hooks";
import { useLive } from "../api";
import {
  AgentLink,
  Badge,
  Card,
  Choice,
  Empty,
  Facts,
  FrameworkLink,
  Header,
  JobLink,
  Labels,
  Loaded,
  NameLink,
  Notice,
  RoleLink,
  Search,
  stateOf,
  Time,
} from "../components/basics";
import { Change } from "../components/change";
import { Copyable } from "../components/copy";
import { Waiting } from "../components/explanation";
import { PagedTable, Table, useListParams, type Column } from "../components/table";
import { amount, duration, now } from "../format";
import type { Where } from "../logs/file";
import { FileView } from "../logs/view";
import { href, route, runParams, type Params } from "../router";
import type { Page, Task } from "../types";
import { Sandbox } from "./sandbox";
import { TaskDetails } from "./task-details";

interface Details extends Task {
  revision?: string;
  actions: string[];
  job: string | null;
  precedence: number;
  user: string;
  executor: string | null;
  image: string;
  all_resources: string;
  devices: string[];
  labels: [string, string][];
  reclaim: { deadline: number } | null;
  paused_seconds: number;
  resumes_in: number | null;
  history: {
    time: number;
    state: string;
    reason: string;
    message: string;
    healthy: boolean | null;
  }[];
}

const runTime = (task: Task) =>
  task.started ? duration((task.ended ?? now()) - task.started) : "–";

// A framework can reuse the ID of a task that has ended.
const taskHref = (task: Task) =>
  href("task", {
    framework: task.framework.id,
    id: task.id,
    launched: task.active ? "" : (task.started ?? task.ended ?? ""),
  });

export const TASK_COLUMNS: Column<Task>[] = [
  {
    title: "Task",
    sort: "name",
    cell: (row) => (
      <NameLink name={row.number ? `#${row.number} ${row.name}` : row.name} to={taskHref(row)} />
    ),
  },
  { title: "State", sort: "state", cell: (row) => <Badge state={stateOf(row)} /> },
  { title: "Framework", cell: (row) => <FrameworkLink to={row.framework} /> },
  { title: "Role", cell: (row) => <RoleLink name={row.role} /> },
  { title: "Agent", cell: (row) => <AgentLink to={row.agent} /> },
  {
    title: "CPUs",
    sort: "-cpus",
    class: "number",
    cell: (row) => amount("cpus", row.resources.cpus ?? 0),
  },
  {
    title: "Memory",
    sort: "-mem",
    class: "number",
    cell: (row) => amount("mem", row.resources.mem ?? 0),
  },
  { title: "Started", sort: "-started", class: "nowrap", cell: (row) => <Time at={row.started} /> },
  { title: "Run time", class: "number", cell: runTime },
];

export const FAILURE_COLUMNS: Column<Task>[] = [
  ...TASK_COLUMNS.slice(0, 5),
  { title: "Ended", class: "nowrap", cell: (row) => <Time at={row.ended} /> },
];

const Filters = () => (
  <div class="actions">
    <Search label="Search tasks" />
    <Choice
      name="from"
      label="Period"
      options={[
        ["", "Recent"],
        ["history", "History"],
      ]}
    />
    <Choice
      name="state"
      label="State"
      options={[
        ["", "All"],
        ["running", "Running"],
        ["pending", "Pending"],
        ["finished", "Finished"],
        ["failed", "Failed"],
        ["killed", "Killed"],
      ]}
    />
  </div>
);

// A filter can make the master scan the whole history.
const HISTORY_POLL_MS = 30_000;

export function HistoryTable({ filter }: { filter: Params }) {
  const [pages, setPages] = useState<string[]>([]);
  const live = useLive<{ rows: Task[]; next: string; notices: string[] }>(
    "task-history",
    { ...filter, page: pages[0] },
    HISTORY_POLL_MS,
    HISTORY_POLL_MS,
  );
  return (
    <Loaded live={live}>
      {({ rows, next, notices }) => (
        <>
          {notices.map((text) => (
            <Notice>Tasks may be missing: {text}.</Notice>
          ))}
          {rows.length ? (
            <Table rows={rows} columns={TASK_COLUMNS} note={(row) => row.note} />
          ) : (
            <Empty title="No ended tasks match">
              Search the history by ID, whole name or ID prefix.
            </Empty>
          )}
          {(next || pages.length > 0) && (
            <div class="pager">
              <span>Page {pages.length + 1}</span>
              <button
                type="button"
                disabled={!pages.length}
                onClick={() => setPages(pages.slice(1))}
              >
                Newer
              </button>
              <button
                type="button"
                disabled={!next || next === pages[0]}
                onClick={() => setPages([next, ...pages])}
              >
                Older
              </button>
            </div>
          )}
        </>
      )}
    </Loaded>
  );
}

function TaskTable({ filter }: { filter: Params }) {
  const { from, q, state } = route.use().params;
  if (from !== "history") return <RecentTable filter={filter} />;
  return <HistoryTable key={`${state} ${q}`} filter={{ ...filter, q, state }} />;
}

export function RecentTable({ filter }: { filter: Params }) {
  const live = useLive<Page<Task>>("tasks", {
    ...useListParams(),
    state: route.use().params.state,
    ...filter,
  });
  return (
    <Loaded live={live}>
      {(page) => (
        <PagedTable
          page={page}
          columns={TASK_COLUMNS}
          // A framework can reuse the ID of a task that has ended.
          rowKey={(row) => `${row.framework.id} ${row.id} ${row.started ?? row.ended}`}
          note={(row) => row.note}
          empty={
            <Empty title="No tasks">
              Try <code>mesos-py run -- echo hello</code>. Earlier tasks are under History.
            </Empty>
          }
        />
      )}
    </Loaded>
  );
}

export const TaskList = ({ filter }: { filter: Params }) => (
  <Card title="Tasks" tools={<Filters />}>
    <TaskTable filter={filter} />
  </Card>
);

export const Tasks = () => (
  <>
    <Header title="Tasks">
      <Filters />
    </Header>
    <Waiting />
    <Card>
      <TaskTable filter={{}} />
    </Card>
  </>
);

const Summary = ({ task, where }: { task: Details; where: Where }) => (
  <>
    <Card>
      <Facts
        items={[
          ["ID", <Copyable text={task.id} />],
          ["Job", !task.number && task.job && <JobLink name={task.job} />],
          ["Framework", <FrameworkLink to={task.framework} />],
          ["Agent", <AgentLink to={task.agent} />],
          ["Role", <RoleLink name={task.role} />],
          ["User", task.user],
          ["Started", <Time at={task.started} />],
          ["Run time", runTime(task)],
          ["Lent its CPUs for", task.paused_seconds > 0 && duration(task.paused_seconds)],
          ["Loan ends within", task.resumes_in !== null && duration(task.resumes_in)],
          ["Resources", task.all_resources],
          ["Devices", task.devices.join(", ")],
          ["Executor", task.executor],
          ["Precedence", task.precedence || ""],
          ["Image", task.image],
          ["Labels", task.labels.length > 0 && <Labels pairs={task.labels} />],
        ]}
      />
    </Card>
    {task.started && (
      <TaskDetails key={task.started} where={where} task={task} shared={!!task.executor} />
    )}
    <Card title="Status history">
      {task.history.length === 0 ? (
        <Empty title="The agent has not reported a status yet" />
      ) : (
        <Table
          rows={task.history}
          columns={[
            {
              title: "Time",
              class: "nowrap",
              cell: (row) => new Date(row.time * 1000).toLocaleString(),
            },
            {
              title: "State",
              class: "nowrap",
              cell: (row) => (
                <>
                  <Badge state={row.state} />{" "}
                  {row.healthy !== null && <Badge state={row.healthy ? "healthy" : "unhealthy"} />}
                </>
              ),
            },
            { title: "Reason", class: "nowrap", cell: (row) => row.reason },
            { title: "Message", class: "wide", cell: (row) => row.message },
          ]}
        />
      )}
    </Card>
  </>
);

const OUTPUT_TABS: [string, string][] = [
  ["", "Summary"],
  ["stdout", "stdout"],
  ["stderr", "stderr"],
  ["sandbox", "Sandbox"],
];

export const OutputTabs = ({ label }: { label: string }) => (
  <Choice
    tabs
    name="tab"
    label={label}
    reset={["path", "file", "q", "sort", "offset"]}
    options={OUTPUT_TABS}
  />
);

/** Show the log or the sandbox that a tab of `OutputTabs` selects. */
export const Output = ({ tab, where }: { tab: string; where: Where }) =>
  tab === "sandbox" ? (
    <Sandbox where={where} />
  ) : (
    <FileView key={tab} source={{ ...where, path: tab }} />
  );

function parentOf({ number, job }: Details): [string, string, Params?] {
  if (number) return ["run", `Run ${number}`, runParams(number)];
  return job ? ["job", `Job ${job}`, { name: job }] : ["tasks", "Tasks"];
}

export function TaskPage() {
  const { framework, id = "", launched, tab } = route.use().params;
  return (
    <Loaded title="Task" live={useLive<Details>("task", { framework, id, launched })}>
      {(task) => {
        const where = { framework: task.framework.id, task: id, launched };
        return (
          <>
            <Header title={task.name} parent={parentOf(task)} state={stateOf(task)}>
              {task.actions.includes("kill") && (
                <Change
                  change="kill"
                  params={{ framework: task.framework.id, id, revision: task.revision }}
                  label="Kill"
                  verb="Kill task"
                  title={`Kill ${task.name}?`}
                  danger
                />
              )}
            </Header>
            {task.note && (
              <Notice tone={task.active || task.state === "KILLED" ? "warn" : "bad"}>
                {task.note}
              </Notice>
            )}
            {task.reclaim && (
              <Notice>
                This task is being <a href={href("reclaims", { q: id })}>reclaimed</a>; its deadline
                is <Time at={task.reclaim.deadline} />.
              </Notice>
            )}
            <OutputTabs label="Task views" />
            {tab ? <Output tab={tab} where={where} /> : <Summary task={task} where={where} />}
          </>
        );
      }}
    </Loaded>
  );
}
