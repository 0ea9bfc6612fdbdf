// The servers that are out of service, with their work and the actions that end the wait.
import { AgentLink, Badge, Card } from "../components/basics";
import { amounts, number, plural } from "../format";
import { AgentActions } from "../pages/agent-actions";
import { href } from "../router";
import type { Outage, Outages } from "./types";
import { WorkName } from "./work";

/** Say why a server is out of service, what waits for it, and what only an operator can do. */
export function OutageDetails({ outage }: { outage: Outage }) {
  const { entries, unlisted_entries } = outage;
  return (
    <>
      <p>{outage.reason}</p>
      {entries.length > 0 && (
        <ul class="findings" aria-label={`Work that is on ${outage.host} or waits for it`}>
          {entries.map((entry) => (
            <li>
              <WorkName entry={entry} /> of {entry.user}, {plural(entry.tasks, "task")}{" "}
              <Badge state={entry.run_state} /> <small>{entry.reason}</small>
            </li>
          ))}
          {unlisted_entries > 0 && <li>{number(unlisted_entries)} more</li>}
        </ul>
      )}
      {outage.remedies
        .filter((each) => !each.allowed)
        .map((each) => (
          <p class="quiet">
            An operator can {each.description}: <code>{each.command}</code>
          </p>
        ))}
    </>
  );
}

function Server({ outage }: { outage: Outage }) {
  const { agent_id: id, host: name } = outage;
  const remedies = outage.remedies.filter((each) => each.allowed).map((each) => each.action);
  return (
    <div class="outage" role="group" aria-label={name}>
      <div class="toolbar">
        <h3>{id ? <AgentLink to={{ id, name }} /> : name}</h3>
        <Badge state={outage.state} />
        <small>{amounts(outage.resources)}</small>
        <div class="actions">
          <AgentActions name={name} params={outage.params} actions={remedies} />
        </div>
      </div>
      <OutageDetails outage={outage} />
    </div>
  );
}

export const OutageList = ({ outages }: { outages: Outages }) => (
  <Card
    title="Out of service"
    tools={
      outages.unlisted > 0 && (
        <a href={href("agents", { state: "inactive" })}>{number(outages.unlisted)} more</a>
      )
    }
  >
    {outages.rows.map((each) => (
      <Server key={each.agent_id ?? each.host} outage={each} />
    ))}
    {!outages.rows.length && <p class="quiet">None. To drain an agent, open its page.</p>}
  </Card>
);
