// The buttons of a named job. The master says which of them apply.
import type { ComponentChildren } from "preact";
import { Change } from "../components/change";
import { Field } from "../components/dialog";
import { href, type Params } from "../router";
import { Extend } from "../runs/actions";
import type { Status } from "./types";

interface Button {
  label: string;
  verb?: string;
  danger?: boolean;
  fields?: (job: Status) => ComponentChildren;
}

const BUTTONS: Record<string, Button> = {
  promote: { label: "Promote" },
  "requeue-unreachable": { label: "Stop waiting", verb: "Stop waiting", danger: true },
  "start-failed": { label: "Requeue failed", verb: "Requeue indices" },
  resume: { label: "Resume" },
  start: { label: "Start" },
  run: {
    label: "Run now",
    verb: "Start run",
    fields: () => (
      <>
        <label class="field">
          <span>Variables for this run, one NAME=VALUE per line (optional)</span>
          <textarea name="env" rows={3} spellcheck={false} />
        </label>
        <Field label="Scheduled time, such as 2030-01-31 (optional)" name="scheduled_time" />
      </>
    ),
  },
  scale: {
    label: "Scale",
    fields: (job) => <Field label="Instances" name="instances" initial={String(job.instances)} />,
  },
  restart: { label: "Restart" },
  stop: { label: "Stop", danger: true },
  delete: { label: "Delete", danger: true },
};

function JobChange(props: Button & { job: Status; action: string; name?: string; more?: Params }) {
  const { job, action, label } = props;
  const revision = `${job.task_prefix} ${job.version}`;
  return (
    <Change
      change="job"
      params={{ name: job.name, action, revision, ...props.more }}
      label={label}
      name={props.name}
      title={`${job.name}: ${props.name ?? label}`}
      verb={props.verb ?? `${label} job`}
      danger={props.danger}
      onDone={() => action === "delete" && (location.hash = href("runs"))}
    >
      {props.fields?.(job)}
    </Change>
  );
}

export const Repeat = ({ job, run }: { job: Status; run: number }) => (
  <JobChange
    job={job}
    action="repeat"
    more={{ repeat: run }}
    label="Repeat"
    name={`Repeat run ${run}`}
    verb="Repeat run"
  />
);

export const RollBack = ({ job, version }: { job: Status; version: number }) => (
  <JobChange
    job={job}
    action="rollback"
    more={{ version }}
    label="Roll back"
    name={`Roll back to version ${version}`}
  />
);

export const Actions = ({ job }: { job: Status }) => (
  <>
    {job.actions.map((action) =>
      action === "extend" ? (
        <Extend key={action} what={job.name} params={job.extension!} />
      ) : action === "rollback" ? (
        <RollBack key={action} job={job} version={job.stable_version!} />
      ) : (
        <JobChange key={action} job={job} action={action} {...BUTTONS[action]!} />
      ),
    )}
  </>
);
