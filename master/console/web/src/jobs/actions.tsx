import type { ComponentChildren } from "preact";
import { post } from "../api";
import { Action, Field } from "../components/dialog";
import { href } from "../router";
import type { Change, Status } from "./types";

/** A confirmed change to the job, which the master refuses if the job's version has changed. */
function JobAction(props: {
  job: Status;
  action: string;
  label: string;
  name?: string;
  title?: string;
  verb?: string;
  dismiss?: string;
  danger?: boolean;
  done: string;
  body?: (fields: Record<string, string>) => object;
  children: ComponentChildren;
}) {
  const { job, action, label } = props;
  if (!job.may_change) return null;
  async function run(fields: Record<string, string>) {
    const body = { ...props.body?.(fields), if_version: job.version };
    const change = await post<Change>("change-job", body, {
      name: job.name,
      action,
      prefix: job.task_prefix,
    });
    if (action === "delete") location.hash = href("jobs");
    return [change.changed ? props.done : "Nothing changed.", ...change.warnings].join(" ");
  }
  return (
    <Action
      label={label}
      name={props.name}
      dismiss={props.dismiss}
      verb={props.verb ?? `${label} job`}
      title={props.title ?? `${label} ${job.name}?`}
      danger={props.danger}
      revision={`${job.task_prefix} ${job.version}`}
      run={run}
    >
      {props.children}
    </Action>
  );
}

function parseCount({ instances = "" }: Record<string, string>) {
  if (!/^\s*\d{1,15}\s*$/.test(instances))
    throw new Error(`Instances: '${instances}': must be a whole number`);
  return { instances: Number(instances) };
}

function parseVariables({ env = "" }: Record<string, string>) {
  const pairs = env
    .split(/\r?\n/)
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf("=");
      if (at < 1) throw new Error(`Variables: '${line}': must be NAME=VALUE`);
      return [line.slice(0, at).trim(), line.slice(at + 1)];
    });
  return pairs.length ? { env: Object.fromEntries(pairs) } : {};
}

function parseRun(fields: Record<string, string>) {
  const time = fields.scheduled_time?.trim();
  return { ...parseVariables(fields), ...(time ? { scheduled_time: time } : {}) };
}

export const Repeat = ({ job, run }: { job: Status; run: number }) => (
  <JobAction
    job={job}
    action="start"
    label="Repeat"
    name={`Repeat run ${run}`}
    title={`Repeat run ${run} of ${job.name}?`}
    done="The job is starting."
    body={() => ({ repeat: run })}
  >
    <p>
      A new run starts with the current version, and with the scheduled time and variables of run{" "}
      {run}. The jobs that follow this one inherit that time.
    </p>
  </JobAction>
);

export const RollBack = ({ job, version }: { job: Status; version: number }) => (
  <JobAction
    job={job}
    action="rollback"
    label="Roll back"
    name={`Roll back to version ${version}`}
    title={`Roll back ${job.name} to version ${version}?`}
    done={`Rolling back to version ${version}.`}
    body={() => ({ version })}
  >
    <p>
      This stores the definition of version {version} as a new version
      {job.type !== "batch" &&
        " and replaces the instances that differ. The count returns to what it was, unless the job has been scaled since"}
      .
    </p>
  </JobAction>
);

/** Return whether a job is a submission that has not been given further runs. */
export const isSubmission = (job: Status) => !!job.submission && job.runs[0]?.run === 1;

function SubmissionActions({ job }: { job: Status }) {
  const run = job.runs[0]!;
  const isActive = !run.end_time;
  const hasEnded = !isActive && !job.task_count;
  const isPartial = run.succeeded > 0 && run.succeeded < run.instances;
  return (
    <>
      {isActive && job.waiting > 0 && !job.on_hold && (
        <JobAction job={job} action="hold" label="Hold" done="The job is on hold.">
          <p>Its waiting tasks do not start until you release the job. Running tasks continue.</p>
        </JobAction>
      )}
      {isActive && job.on_hold && (
        <JobAction job={job} action="release" label="Release" done="The job is released.">
          <p>Its waiting tasks can start again.</p>
        </JobAction>
      )}
      {(isActive ? run.failed > 0 : hasEnded && isPartial) && (
        <JobAction
          job={job}
          action="requeue"
          label="Requeue failed"
          verb="Requeue indices"
          title={`Requeue the failed indices of ${job.name}?`}
          done="The indices are queued again."
          body={() => ({ failed: true })}
        >
          <p>The indices that failed or were cancelled are queued again.</p>
        </JobAction>
      )}
      {hasEnded && (
        <JobAction job={job} action="requeue" label="Requeue" done="The job is queued again.">
          <p>The whole job is queued again under the same number, and its results are replaced.</p>
        </JobAction>
      )}
      {isActive && (
        <JobAction
          job={job}
          action="cancel"
          label="Cancel"
          dismiss="Keep job"
          danger
          done="The job is cancelled."
        >
          <p>Its running tasks are stopped, and its waiting tasks leave the queue.</p>
        </JobAction>
      )}
    </>
  );
}

export function Actions({ job }: { job: Status }) {
  if (job.state === "deleting") return null;
  const isBatch = job.type === "batch";
  const isStopped = ["stopping", "stopped"].includes(job.state);
  return (
    <>
      {job.limit_time && job.running > 0 && !isStopped && (
        <JobAction
          job={job}
          action="extend"
          label="Extend"
          done="The time limit is extended."
          body={({ duration }) => ({ duration })}
        >
          <p>The running tasks get more time. Tasks that start later get the original limit.</p>
          <Field label="Additional time, such as 30m or 2h" name="duration" initial="1h" required />
        </JobAction>
      )}
      {isSubmission(job) && <SubmissionActions job={job} />}
      {["canary", "awaiting_promotion"].includes(job.update?.state ?? "") && (
        <JobAction job={job} action="promote" label="Promote" done="The canaries are promoted.">
          <p>The remaining instances are replaced with version {job.version}.</p>
        </JobAction>
      )}
      {!isBatch &&
        !!job.stable_version &&
        job.stable_version !== job.version &&
        job.update?.state !== "rolling_back" && <RollBack job={job} version={job.stable_version} />}
      {(isBatch || isStopped) && !isSubmission(job) && (
        <JobAction
          job={job}
          action="start"
          label="Start"
          done="The job is starting."
          body={parseRun}
        >
          <p>{isBatch ? "A run starts now." : "The job's instances start again."}</p>
          {isBatch && (
            <label class="field">
              <span>Variables for this run, one NAME=VALUE per line (optional)</span>
              <textarea name="env" rows={3} spellcheck={false} />
            </label>
          )}
          {isBatch && (
            <Field label="Scheduled time, such as 2030-01-31 (optional)" name="scheduled_time" />
          )}
        </JobAction>
      )}
      {job.type === "service" && (
        <JobAction
          job={job}
          action="scale"
          label="Scale"
          done="The job is being scaled."
          body={parseCount}
        >
          <p>Scaling down stops the highest indices, once the remaining instances are ready.</p>
          <Field label="Instances" name="instances" initial={String(job.instances)} required />
        </JobAction>
      )}
      {!isBatch && !isStopped && (
        <JobAction job={job} action="restart" label="Restart" done="The job is restarting.">
          <p>Every instance is replaced, following the job's update settings.</p>
        </JobAction>
      )}
      {!isStopped && !isSubmission(job) && (
        <JobAction job={job} action="stop" label="Stop" danger done="The job is stopping.">
          <p>
            Its tasks are killed, and nothing runs until you start it again. Its definition and
            history are kept.
          </p>
        </JobAction>
      )}
      <JobAction job={job} action="delete" label="Delete" danger done="The job is being deleted.">
        <p>
          Its tasks are killed, and its versions, runs and secrets are removed. This cannot be
          undone.
        </p>
      </JobAction>
    </>
  );
}
