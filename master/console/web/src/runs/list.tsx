// The one list of work: submissions, services and scheduled jobs.
import { useLive } from "../api";
import {
  AgentLink,
  Badge,
  Card,
  Choice,
  Empty,
  Header,
  Loaded,
  NameLink,
  Search,
  Time,
  TimeLeft,
} from "../components/basics";
import { PagedTable, Table, type Column } from "../components/table";
import { amounts, number, plural, stateCounts } from "../format";
import { taskHref } from "../jobs/instances";
import type { Job, TaskRef } from "../jobs/types";
import { href, route } from "../router";
import { useSession } from "../session";
import type { Page, Session } from "../types";
import type { Row } from "./types";

interface Listing extends Page<Row> {
  orphans: TaskRef[];
  orphan_count: number;
}

export function instanceCounts(job: Job): string {
  if (job.type === "batch") return stateCounts(job.run_counts) || "0 running";
  const active = `${number(job.ready)} of ${number(job.instances)} ready`;
  return job.waiting ? `${active}, ${number(job.waiting)} waiting` : active;
}

function Name({ row }: { row: Row }) {
  if (row.job) return <NameLink name={row.name} to={href("job", { name: row.name })} />;
  const index = row.index ?? undefined;
  const name = `#${row.number}${index === undefined ? "" : `_${index}`} ${row.name}`;
  return <NameLink name={name} to={href("run", { number: row.number, index })} />;
}

function Progress({ row: { job, counts, limit_time } }: { row: Row }) {
  if (limit_time) return <TimeLeft until={limit_time} />;
  if (!job) return <>{stateCounts(counts ?? {}) || "–"}</>;
  if (job.type !== "batch")
    return (
      <>
        {job.type}, {instanceCounts(job)}{" "}
        {job.update && job.update.state !== "complete" && <Badge state={job.update.state} />}
      </>
    );
  const last = job.last_run;
  const active = stateCounts(job.run_counts);
  return (
    <>
      {active || (last ? `run ${last.run} ${last.run_state}` : "no runs yet")}
      {job.next_run_time && (
        <>
          , next <Time at={job.next_run_time} />
        </>
      )}
    </>
  );
}

export const RUN_COLUMNS: Column<Row>[] = [
  { title: "Run", cell: (row) => <Name row={row} /> },
  { title: "State", cell: (row) => <Badge state={row.state} /> },
  { title: "Progress", cell: (row) => <Progress row={row} /> },
  { title: "Owner", cell: (row) => row.owner },
  { title: "Submitted", class: "nowrap", cell: (row) => <Time at={row.submit_time} /> },
  { title: "Ended", class: "nowrap", cell: (row) => <Time at={row.end_time} /> },
  { title: "Resources of each task", cell: (row) => amounts(row.resources) },
];

const keyOf = (row: Row) => String(row.number ?? row.name);

const noteOf = ({ command, message }: Row) =>
  (command || message) && (
    <>
      {command && <code>{command}</code>}
      {message && <div>{message}</div>}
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

export const JobsOff = () => (
  <>
    <Header title="Runs" />
    <Card>
      <Empty title="Jobs are turned off">
        Restart the masters without <code>--jobs off</code> to run services, batches and schedules.
      </Empty>
    </Card>
  </>
);

function RunList() {
  const { q, offset, state, owner } = route.use().params;
  const { principal } = useSession();
  const live = useLive<Listing>("runs", { q, offset, state, owner });
  return (
    <>
      <Header title="Runs">
        <Search label="Search runs" />
        {(owner || principal) && (
          <Choice
            name="owner"
            label="Owner"
            options={[
              ["", "Everyone"],
              [owner || principal!, owner && owner !== principal ? owner : "Mine"],
            ]}
          />
        )}
        <Choice
          name="state"
          label="Filter"
          options={[
            ["", "All"],
            ["active", "Active"],
            ["ended", "Ended"],
            ["attention", "Needs attention"],
            ["named", "Services and schedules"],
          ]}
        />
      </Header>
      <Card>
        <Loaded live={live}>
          {(page) => (
            <PagedTable
              page={page}
              columns={RUN_COLUMNS}
              rowKey={keyOf}
              note={noteOf}
              empty={
                <Empty title="No runs">
                  Try <code>mesos-py run -- echo hello</code>.
                </Empty>
              }
            />
          )}
        </Loaded>
      </Card>
      {!!live.data?.orphan_count && <Orphans page={live.data} />}
    </>
  );
}

export const Runs = ({ session }: { session: Session }) =>
  session.jobs ? <RunList /> : <JobsOff />;

export function RecentlyEnded({ owner }: { owner: string | null }) {
  const params = { owner: owner ?? "", state: "ended" };
  const { data } = useLive<Listing>("runs", { ...params, limit: 3 });
  if (!data?.total) return null;
  const titles = ["Run", "State", "Progress", "Ended", owner ? "" : "Owner"];
  return (
    <>
      <div class="card-header subsection">
        <h3>Recently ended</h3>
        <a href={href("runs", params)}>All ended runs</a>
      </div>
      <Table
        rows={data.rows}
        rowKey={keyOf}
        columns={RUN_COLUMNS.filter(({ title }) => titles.includes(title))}
      />
    </>
  );
}
