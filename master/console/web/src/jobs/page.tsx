import { useLive } from "../api";
import {
  Badge,
  Bar,
  Card,
  Choice,
  Facts,
  Header,
  JobLink,
  Labels,
  Loaded,
  Notice,
  RoleLink,
  stateOf,
  Time,
  TimeLeft,
} from "../components/basics";
import { useListParams } from "../components/table";
import { amounts, number, period, plural } from "../format";
import { TaskDetails } from "../pages/task-details";
import { route } from "../router";
import type { Session } from "../types";
import { Actions, isSubmission } from "./actions";
import { Definition, Events, hasStarted, Runs, Versions } from "./history";
import { Ended, Instances, Waits } from "./instances";
import { instanceCounts, JobsOff } from "./list";
import { originFacts, PastSubmission, Results } from "./results";
import type { Run, Status, Update } from "./types";

const UpdateProgress = ({ job, update }: { job: Status; update: Update }) => (
  <Card title={`Update to version ${update.version}`} tools={<Badge state={update.state} />}>
    {update.message && <Notice>{update.message}</Notice>}
    {!update.end_time && <Bar parts={[["allocated", update.updated / job.instances]]} />}
    <p class="progress">
      {update.end_time
        ? "Ended"
        : `${number(update.updated)} of ${plural(job.instances, "instance")} ${update.state === "rolling_back" ? "rolled back" : "updated"} · ${plural(update.failures, "failure")} · started`}{" "}
      <Time at={update.end_time ?? update.start_time} />
    </p>
  </Card>
);

const RunProgress = ({ run }: { run: Run }) => (
  <Card title={`Run ${run.run}`} tools={<Badge state={stateOf(run)} />}>
    {run.message && <Notice>{run.message}</Notice>}
    <Bar
      parts={[
        ["allocated", run.succeeded / run.instances],
        ["failed", run.failed / run.instances],
      ]}
    />
    <p class="progress">
      {number(run.succeeded)} of {plural(run.instances, "instance")} succeeded ·{" "}
      {number(run.failed)} failed
      {hasStarted(run) && (
        <>
          {" "}
          · started <Time at={run.start_time} />
        </>
      )}
    </p>
  </Card>
);

// The jobs API lists this many ended tasks. Up to here, a table of results would repeat them.
const MAX_ENDED = 10;

const isSingle = (job: Status) => isSubmission(job) && job.instances === 1;

/** Show the command and the usage charts of a job's current or last task. */
function OnlyTask({ job }: { job: Status }) {
  const row = job.task_count ? job.tasks.rows[0] : job.ended[0];
  if (!row) return null;
  const where = { framework: row.framework_id, task: row.task_id };
  const task = { active: !row.end_time, started: row.start_time, resources: job.resources };
  return <TaskDetails key={row.task_id} where={where} task={task} shared={false} />;
}

const Summary = ({ job }: { job: Status }) => (
  <>
    <Card>
      <Facts
        items={[
          ["Number", job.submission],
          ...originFacts(job),
          ["Resources of each task", amounts(job.resources)],
          [
            "Time limit",
            job.limit_time ? (
              <TimeLeft until={job.limit_time} />
            ) : (
              job.timeout && period(job.timeout)
            ),
          ],
          ["Failed indices", job.instances > 1 && job.last_run?.failed_indices],
          ["Type", job.type],
          ["Instances", instanceCounts(job)],
          ["Version", job.version],
          ["Stable version", job.stable_version],
          ["Owner", job.owner],
          ["Role", <RoleLink name={job.role} />],
          ["User", job.user],
          [
            "After",
            job.after.length > 0 &&
              job.after.map((name) => (
                <div>
                  <JobLink name={name} />
                </div>
              )),
          ],
          [
            "Address",
            Object.entries(job.addresses)
              .map(([name, address]) => `${address} (${name})`)
              .join(", "),
          ],
          ["Schedule", job.schedule],
          ["Next run", job.next_run_time && <Time at={job.next_run_time} />],
          ["Last success", job.last_success_time && <Time at={job.last_success_time} />],
          ["Task failures", number(job.failures)],
          ["Failed runs", job.failed_runs || ""],
          ["Missed runs", job.missed_runs || ""],
          ["Skipped runs", job.skipped_runs || ""],
          [
            "Labels",
            Object.keys(job.labels).length > 0 && <Labels pairs={Object.entries(job.labels)} />,
          ],
        ]}
      />
    </Card>
    {job.update && job.update.state !== "complete" && (
      <UpdateProgress job={job} update={job.update} />
    )}
    {job.runs
      .filter((run, index) => run.state === "running" || (run.state === "failed" && !index))
      .filter(() => !isSingle(job) || !(job.task_count || job.waiting))
      .map((run) => (
        <RunProgress run={run} />
      ))}
    {job.waits.length > 0 && <Waits job={job} />}
    {(job.task_count > 0 || !isSubmission(job)) && <Instances job={job} />}
    {isSubmission(job) && (job.grid || job.ended.length >= MAX_ENDED) && (
      <Results
        number={job.submission!}
        framework={job.framework_ids.length === 1 ? job.framework_ids[0] : undefined}
      />
    )}
    {job.ended.length > 0 && <Ended job={job} />}
    {isSingle(job) && <OnlyTask job={job} />}
  </>
);

const TABS = [
  { tab: "", label: "Summary", View: Summary },
  { tab: "runs", label: "Runs", View: Runs },
  { tab: "versions", label: "Versions", View: Versions },
  { tab: "events", label: "Events", View: Events },
  { tab: "definition", label: "Definition", View: Definition },
];

function JobDetails() {
  const { name, number, tab } = route.use().params;
  const live = useLive<Status>("job", { name, ...useListParams() });
  const isReplaced = live.data && String(live.data.submission) !== number;
  if (number && (live.error?.status === 404 || isReplaced))
    return <PastSubmission number={number} />;
  return (
    <Loaded title="Job" live={live}>
      {(job) => {
        const tabs = TABS.filter((each) => each.tab !== "runs" || job.type === "batch");
        const View = tabs.find((each) => each.tab === tab)?.View ?? Summary;
        return (
          <>
            <Header
              title={job.name}
              parent={job.submission ? ["submissions", "Submissions"] : ["jobs", "Jobs"]}
              state={stateOf(job)}
            >
              <Actions job={job} />
            </Header>
            <Choice
              tabs
              name="tab"
              label="Job views"
              reset={["version", "q", "sort", "offset"]}
              options={tabs.map((each) => [each.tab, each.label])}
            />
            <View key={job.task_prefix} job={job} />
          </>
        );
      }}
    </Loaded>
  );
}

export const JobPage = ({ session }: { session: Session }) =>
  session.jobs ? <JobDetails /> : <JobsOff />;
