// The buttons of a run. The master says which of them apply.
import { Change } from "../components/change";
import { Field } from "../components/dialog";
import type { Params } from "../router";
import type { Run } from "./types";

const BUTTONS: Record<string, { label: string; verb: string; danger?: boolean; dismiss?: string }> =
  {
    start: { label: "Continue", verb: "Continue run" },
    front: { label: "Move to front", verb: "Move to front" },
    hold: { label: "Hold", verb: "Hold run" },
    release: { label: "Release", verb: "Release run" },
    "requeue-unreachable": { label: "Stop waiting", verb: "Stop waiting", danger: true },
    "requeue-failed": { label: "Requeue failed", verb: "Requeue indices" },
    requeue: { label: "Requeue", verb: "Requeue run" },
    rerun: { label: "Rerun", verb: "Submit new run" },
    cancel: { label: "Cancel", verb: "Cancel run", danger: true, dismiss: "Keep run" },
  };

export const Extend = ({ what, params }: { what: string; params: Params }) => (
  <Change
    change="extend"
    params={params}
    label="Extend"
    title={`${what}: Extend`}
    verb="Extend time limit"
  >
    <Field label="Additional time, such as 30m or 2h" name="duration" initial="1h" />
  </Change>
);

export const Actions = ({ run, index, title }: { run: Run; index?: string; title: string }) => (
  <>
    {run.actions.map((action) =>
      action === "extend" ? (
        <Extend key={action} what={title} params={run.extension!} />
      ) : (
        <Change
          key={action}
          change="run"
          params={{ number: run.number, index, action }}
          title={`${title}: ${BUTTONS[action]!.label}`}
          {...BUTTONS[action]!}
        />
      ),
    )}
  </>
);
