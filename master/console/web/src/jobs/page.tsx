import { useEffect } from "preact/hooks";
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
import { href, route } from "../router";
import { instanceCounts, JobsOff } from "../runs/list";
import type { Session } from "../types";
import { Actions } from "./actions";
import { Definition, Events, hasStarted, Runs, Versions } from "./history";
import { Ended, Instances, Waits } from "./instances";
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

const Summary = ({ job }: { job: Status }) => (
  <>
    <Card>
      <Facts
        items={[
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
      .map((run) => (
        <RunProgress run={run} />
      ))}
    {job.waits.length > 0 && <Waits waits={job.waits} />}
    <Instances job={job} />
    {job.ended.length > 0 && <Ended job={job} />}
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
  const { name, tab } = route.use().params;
  const live = useLive<Status>("job", { name, ...useListParams() });
  const number = live.data?.is_submission && live.data.submission;
  useEffect(() => void (number && location.replace(href("run", { number }))), [number]);
  if (number) return null;
  return (
    <Loaded title="Job" live={live}>
      {(job) => {
        const tabs = TABS.filter((each) => each.tab !== "runs" || job.type === "batch");
        const View = tabs.find((each) => each.tab === tab)?.View ?? Summary;
        return (
          <>
            <Header title={job.name} parent={["runs", "Runs"]} state={stateOf(job)}>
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
