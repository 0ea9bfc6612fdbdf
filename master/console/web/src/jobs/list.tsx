import { useLive } from "../api";
import {
  AgentLink,
  Badge,
  Card,
  Choice,
  Empty,
  Header,
  JobLink,
  Loaded,
  NameLink,
  RoleLink,
  Search,
  stateOf,
  Time,
  TimeLeft,
} from "../components/basics";
import { PagedTable, Table, useListParams, type Column } from "../components/table";
import { amounts, number, plural, stateCounts } from "../format";
import { href, route } from "../router";
import type { Page, Session } from "../types";
import { hasStarted } from "./history";
import { taskHref } from "./instances";
import type { Job, TaskRef } from "./types";

interface Listing extends Page<Job> {
  orphans: TaskRef[];
  orphan_count: number;
  unlisted: number;
}

const EXAMPLE = `name = "web"
type = "service"
command = "exec python3 -m http.server $PORT"
ports = [{ name = "http" }]`;

export function instanceCounts(job: Job): string {
  if (job.type === "batch") return stateCounts(job.run_counts) || "0 running";
  const active = `${number(job.ready)} of ${number(job.instances)} ready`;
  return job.waiting ? `${active}, ${number(job.waiting)} waiting` : active;
}

function Latest({ job }: { job: Job }) {
  const latest = job.update ?? job.last_run;
  if (!latest) return <>–</>;
  const at =
    latest.end_time ?? (job.update || hasStarted(job.last_run!) ? latest.start_time : null);
  return (
    <>
      <Badge state={stateOf(latest)} /> {!!at && <Time at={at} />}
    </>
  );
}

export const JOB_COLUMNS: Column<Job>[] = [
  { title: "Job", sort: "name", cell: (row) => <JobLink name={row.name} /> },
  { title: "Number", cell: (row) => row.submission ?? "–" },
  { title: "State", sort: "state", cell: (row) => <Badge state={stateOf(row)} /> },
  { title: "Type", sort: "type", cell: (row) => row.type },
  { title: "Instances", sort: "-running", class: "nowrap", cell: instanceCounts },
  { title: "Last update or run", class: "nowrap", cell: (row) => <Latest job={row} /> },
  {
    title: "Next run",
    sort: "next",
    class: "nowrap",
    cell: (row) => <Time at={row.next_run_time} />,
  },
  { title: "Owner", sort: "owner", cell: (row) => row.owner ?? "–" },
  { title: "Role", cell: (row) => <RoleLink name={row.role} /> },
];

const jobNote = (job: Job) => (
  <>
    {amounts(job.resources)}
    {job.instances > 1 && " each"}
    {job.limit_time && (
      <>
        {" "}
        · <TimeLeft until={job.limit_time} />
      </>
    )}
    {job.instances > 1 &&
      job.last_run?.failed_indices &&
      ` · failed indices: ${job.last_run.failed_indices}`}
  </>
);

const Orphans = ({ page }: { page: Listing }) => (
  <Card title="Orphaned tasks">
    <p class="quiet">
      No stored job accounts for {plural(page.orphan_count, "task")}, which can happen after the
      registry is restored from a backup. Orphans keep running until you kill them.
      {page.orphan_count > page.orphans.length && ` These are the first ${page.orphans.length}.`}
    </p>
    <Table
      rows={page.orphans}
      rowKey={(row) => row.task_id}
      columns={[
        { title: "Task", cell: (row) => <NameLink name={row.task_id} to={taskHref(row)} /> },
        { title: "Agent", cell: (row) => <AgentLink to={row.agent} /> },
      ]}
    />
  </Card>
);

const NoJobs = () => (
  <>
    <Empty title="No jobs">
      A job keeps a service running, or runs a batch now or on a schedule. Save this as{" "}
      <code>web.toml</code> and run <code>mesos-py job apply web.toml</code>.
    </Empty>
    <pre class="log example">{EXAMPLE}</pre>
  </>
);

export const JobsOff = () => (
  <>
    <Header title="Jobs" />
    <Card>
      <Empty title="Jobs are turned off">
        Restart the masters without <code>--jobs off</code> to run services, batches and schedules.
      </Empty>
    </Card>
  </>
);

function JobList() {
  const live = useLive<Listing>("jobs", { ...useListParams(), state: route.use().params.state });
  return (
    <>
      <Header title="Jobs">
        <Search label="Search jobs" />
        <Choice
          name="state"
          label="Filter"
          options={[
            ["", "All"],
            ["service", "Services"],
            ["system", "System"],
            ["batch", "Batch"],
            ["attention", "Needs attention"],
          ]}
        />
      </Header>
      <Card>
        <Loaded live={live}>
          {(page) => (
            <PagedTable
              page={page}
              columns={JOB_COLUMNS}
              rowKey={(row) => row.name}
              note={jobNote}
              empty={<NoJobs />}
            />
          )}
        </Loaded>
        {!!live.data?.unlisted && (
          <p class="quiet">
            <a href={href("submissions", {})}>Submissions</a> lists {number(live.data.unlisted)}{" "}
            more that are held or waiting.
          </p>
        )}
      </Card>
      {!!live.data?.orphan_count && <Orphans page={live.data} />}
    </>
  );
}

export const Jobs = ({ session }: { session: Session }) =>
  session.jobs ? <JobList /> : <JobsOff />;
