// The page of a run, or of one of its indices.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useLive } from "../api";
import {
  Card,
  Empty,
  Facts,
  Header,
  Labels,
  Loaded,
  Notice,
  RoleLink,
  Time,
} from "../components/basics";
import { amounts, period } from "../format";
import { startText } from "../home/work";
import { usageColumns } from "../jobs/usage";
import type { Where } from "../logs/file";
import { TaskDetails } from "../pages/task-details";
import { HistoryTable, Output, OutputTabs, RecentTable } from "../pages/tasks";
import { route } from "../router";
import type { Session, Task } from "../types";
import { Actions } from "./actions";
import { DownloadResults } from "./download";
import { exitText, indexName, Indices, noteOf, RunTime } from "./indices";
import { JobsOff } from "./list";
import { Attempts, Origin, RunLink } from "./record";
import type { Index, Run, RunRecord } from "./types";

type Fact = [string, ComponentChildren];

/** Look up a task, which the record of a run names without its framework. */
function WithTask(props: {
  id: string;
  children: (task: Task, where: Where) => ComponentChildren;
}) {
  const live = useLive<Task>("task", { id: props.id });
  if (live.error?.status === 404)
    return (
      <Card>
        <Empty title="No logs or usage">
          The master has no record of this task. Its agent may be out of contact or gone.
        </Empty>
      </Card>
    );
  return (
    <Loaded live={live}>
      {(task) => props.children(task, { framework: task.framework.id, task: task.id })}
    </Loaded>
  );
}

const indexFacts = (row: Index): Fact[] => [
  ["Parameters", row.parameters && <Labels pairs={Object.entries(row.parameters)} />],
  ["Host", [...new Set(row.hosts)].join(", ")],
  ["Run time", row.start_time && <RunTime row={row} />],
  ["Exit code", exitText(row)],
  ...usageColumns([row]).map((each): Fact => [each.title, each.cell(row)]),
];

function Overview({ run, only }: { run: Run; only?: Index }) {
  const end = only ? only.end_time : run.end_time;
  const waitsFor = run.after?.map(({ number, index, outcome }) => (
    <div>
      <RunLink name={index === null ? `${number}` : `${number}_${index}`} /> ({outcome})
    </div>
  ));
  return (
    <Card>
      <Facts
        items={[
          ["Owner", run.owner ?? run.user],
          ["Submitted", <Time at={run.submit_time} />],
          ["Start", !only?.task_id && run.queued?.start_time && startText(run.queued)],
          ["After", waitsFor],
          ["Ended", end && <Time at={end} />],
          ...(only ? indexFacts(only) : []),
          ["Time limit", run.timeout && !only?.limit_time && period(run.timeout)],
          ["Members", run.members],
          ["Resources of each task", amounts(run.resources)],
          ["Role", <RoleLink name={run.role} />],
        ]}
      />
      {run.results && run.count === 1 && <p class="progress">Results: {run.results}</p>}
      {only?.run_state === "running" && (
        <p class="progress">
          To reach a port of this run, use{" "}
          <code>
            mesos-py forward {run.count > 1 ? `${run.number}_${only.index}` : run.number} PORT
          </code>
          .
        </p>
      )}
    </Card>
  );
}

/** List why a run or some of its indices wait, beginning with the reason that the queue gives. */
function Waits({ run }: { run: Run }) {
  const reasons = run.waits.map(({ indices, count, reason }) =>
    run.count > 1 && indices ? `${count > 1 ? "Indices" : "Index"} ${indices}: ${reason}` : reason,
  );
  const queued = run.queued?.reason;
  if (queued && !run.waits.some((each) => each.reason === queued)) reasons.unshift(queued);
  if (!reasons.length) return null;
  return (
    <Card title="Why it waits">
      <ul class="findings">
        {reasons.map((each) => (
          <li>{each}</li>
        ))}
      </ul>
    </Card>
  );
}

function Members({ run }: { run: Run }) {
  const filter = { q: run.task_prefix };
  return (
    <Card title="Members">
      {run.end_time ? <HistoryTable filter={filter} /> : <RecentTable filter={filter} />}
    </Card>
  );
}

/** Show a log or the sandbox of one attempt, and keep it when a retry starts. */
function AttemptOutput({ latest, tab }: { latest: string; tab: string }) {
  const [id, setId] = useState(latest);
  return (
    <>
      {id !== latest && (
        <Notice>
          This is from an earlier attempt.{" "}
          <button onClick={() => setId(latest)}>Show the latest attempt</button>
        </Notice>
      )}
      <WithTask key={id} id={id}>
        {(_, where) => <Output tab={tab} where={where} />}
      </WithTask>
    </>
  );
}

/** Show one index, or a run that has only one. */
function OneIndex({ run, only, record }: { run: Run; only: Index; record?: RunRecord }) {
  const { tab } = route.use().params;
  const attempts = record?.indices[0]?.attempts ?? [];
  // An index that waits for a retry has no task, but the log of its last attempt says why it failed.
  const id = only.task_id ?? attempts.at(-1)?.task_id;
  const output = id ? (
    <AttemptOutput key={tab} latest={id} tab={tab!} />
  ) : (
    <Card>
      <Empty title="It has not started" />
    </Card>
  );
  return (
    <>
      <OutputTabs label="Run views" />
      {tab?.startsWith("std") && run.details?.chdir && (
        <Notice>
          A Slurm job writes its output to {run.details.output ?? "a slurm-*.out file"}, starting
          from {run.details.chdir}.
        </Notice>
      )}
      {tab ? (
        output
      ) : (
        <>
          <Overview run={run} only={only} />
          {run.count === 1 && <Waits run={run} />}
          <Origin run={run} record={record} />
          {run.members && id && <Members run={run} />}
          {attempts.length > 0 && <Attempts attempts={attempts} />}
          {id && (
            <WithTask key={id} id={id}>
              {(task, where) => <TaskDetails where={where} task={task} shared={false} usageOnly />}
            </WithTask>
          )}
        </>
      )}
    </>
  );
}

const Sweep = ({ run, record }: { run: Run; record?: RunRecord }) => (
  <>
    <Overview run={run} />
    <Waits run={run} />
    <Origin run={run} record={record} />
    <Indices run={run} />
  </>
);

// The record changes only with each attempt, and it lists all installed packages.
const RECORD_POLL_MS = 6000;

function RunDetails() {
  const { number, index, state, q, offset, tab } = route.use().params;
  // The sandbox browser has a search and pages of its own.
  const live = useLive<Run>("run", { number, index, ...(tab ? {} : { state, q, offset }) });
  const record = useLive<RunRecord>(
    "run-record",
    { number, index },
    undefined,
    RECORD_POLL_MS,
  ).data;
  return (
    <Loaded title="Run" live={live}>
      {(run) => {
        const isPart = !!index && run.count > 1;
        const only = isPart || run.count === 1 ? run.records.rows[0] : undefined;
        const title = `#${isPart ? indexName(run, only!.index) : run.number} ${run.name}`;
        const shownState = isPart ? only!.run_state : run.run_state;
        const problem = (only && noteOf(only)) || (!isPart && run.end_time && run.message);
        return (
          <>
            <Header
              title={title}
              parent={isPart ? ["run", `Run ${run.number}`, { number }] : ["runs", "Runs"]}
              state={shownState}
            >
              {run.has_started && <DownloadResults params={{ number, index }} />}
              <Actions run={run} index={isPart ? index : undefined} title={title} />
            </Header>
            {run.details?.array && run.count > 1 && (
              <Notice>
                This is a Slurm array with the task IDs {run.details.array.split("%")[0]}. Its first
                task is index 0 here.
              </Notice>
            )}
            {run.warning && <Notice>{run.warning}</Notice>}
            {problem && shownState !== "succeeded" && (
              <Notice tone={shownState === "failed" ? "bad" : "warn"}>{problem}</Notice>
            )}
            {only ? (
              <OneIndex run={run} only={only} record={record} />
            ) : (
              <Sweep run={run} record={record} />
            )}
          </>
        );
      }}
    </Loaded>
  );
}

export const RunPage = ({ session }: { session: Session }) =>
  session.jobs ? <RunDetails /> : <JobsOff />;
