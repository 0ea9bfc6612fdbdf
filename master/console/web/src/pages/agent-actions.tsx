// The dialogs that take a server out of service and return it. The master says which ones apply.
import { Change } from "../components/change";
import { Field } from "../components/dialog";
import { href, route, type Params } from "../router";

export interface Controls {
  actions: string[];
  params: Params;
}

const Option = ({ name, label }: { name: string; label: string }) => (
  <p>
    <label>
      <input type="checkbox" name={name} /> {label}
    </label>
  </p>
);

/** Leave the page of an agent that the master no longer knows. */
function leave() {
  if (route.value.page === "agent") location.hash = href("agents");
}

export function AgentActions(props: Controls & { name: string; hasDeadline?: boolean }) {
  const { name, params, hasDeadline } = props;
  const dialogs = {
    reactivate: { label: "Reactivate", verb: "Reactivate agent", title: `Reactivate ${name}?` },
    deactivate: { label: "Deactivate", verb: "Deactivate agent", title: `Deactivate ${name}?` },
    drain: {
      label: "Drain",
      verb: "Drain agent",
      title: `Drain ${name}?`,
      danger: true,
      children: (
        <>
          <Field
            label="Deadline, such as 2h or 3d (0 stops all tasks now)"
            name="deadline"
            hint={hasDeadline ? "default: unchanged" : "default: no deadline"}
          />
          <Field label="Maximum grace period" name="grace" hint="such as 30s" />
          {hasDeadline && <Option name="no_deadline" label="Remove the deadline" />}
          <Option name="mark_gone" label="Remove the agent permanently once it is drained" />
        </>
      ),
    },
    gone: {
      label: "Mark as gone",
      verb: "Mark agent as gone",
      title: `Mark ${name} as gone?`,
      danger: true,
      onDone: leave,
    },
    "end-maintenance": {
      label: "End maintenance",
      verb: "End the maintenance",
      title: `End the maintenance of ${name}?`,
      onDone: leave,
    },
  };
  return (
    <>
      {Object.entries(dialogs)
        .filter(([change]) => props.actions.includes(change))
        .map(([change, dialog]) => (
          <Change key={change} change={change} params={params} {...dialog} />
        ))}
    </>
  );
}
