import { call, useLive } from "../api";
import {
  AgentLink,
  Badge,
  Card,
  Choice,
  Empty,
  Facts,
  Header,
  Labels,
  Loaded,
  Meter,
  Notice,
  Search,
  Time,
} from "../components/basics";
import { Copyable } from "../components/copy";
import { Action, Field } from "../components/dialog";
import { PagedTable, useListParams, type Column } from "../components/table";
import { amounts, duration, now, number, percent, plural } from "../format";
import { href, route } from "../router";
import { useSession } from "../session";
import type { Agent, Amounts, Page, Session } from "../types";
import { Devices, type DeviceRow } from "./devices";
import { TaskList } from "./tasks";

type Cell = [
  number: number,
  id: string,
  name: string,
  load: number | null,
  agents: number,
  inactive: number,
];

interface Details extends Agent {
  /** The users whose tasks run on the agent. */
  owners: string[];
  revision: string;
  address: string;
  version: string;
  attributes: Record<string, string>;
  domain: string;
  resources: string;
  offered: Amounts;
  group: string;
  devices: DeviceRow[];
  can_hold_devices: boolean;
}

const gpuNote = ({ gpu_use, withheld_gpus }: Agent) =>
  `use ${gpu_use === null ? "unknown" : percent(gpu_use)}${withheld_gpus ? ` · ${withheld_gpus} withheld` : ""}`;

const meter = (agent: Agent, name: string) => (
  <Meter
    name={name}
    total={agent.total[name]}
    allocated={agent.allocated[name]}
    used={agent.used?.[name]}
    note={name === "gpus" ? gpuNote(agent) : ""}
  />
);

const GPUS: Column<Agent> = {
  title: "GPUs allocated",
  sort: "-gpus",
  cell: (row) => (row.total.gpus ? meter(row, "gpus") : "–"),
};

export const agentColumns = (session: Session): Column<Agent>[] => [
  { title: "Agent", sort: "name", cell: (row) => <AgentLink to={row} /> },
  { title: "State", sort: "state", cell: (row) => <Badge state={row.state} /> },
  { title: "Tasks", sort: "-tasks", class: "number", cell: (row) => number(row.tasks) },
  ...(session.has_gpus ? [GPUS] : []),
  { title: "CPUs allocated", sort: "-cpus", cell: (row) => meter(row, "cpus") },
  { title: "Memory allocated", sort: "-mem", cell: (row) => meter(row, "mem") },
  { title: "Registered", class: "nowrap", cell: (row) => <Time at={row.registered} /> },
];

function drainNote({ state, tasks, evacuation }: Agent) {
  if (evacuation) {
    const { batch_tasks, instances, deadline } = evacuation;
    const awaited = [
      batch_tasks && `${plural(batch_tasks, "batch task")} to end`,
      instances && `${plural(instances, "service instance")} to move`,
    ];
    const ending =
      deadline === null
        ? "There is no deadline, so nothing is stopped, not even a service that cannot move."
        : `In ${duration(Math.max(0, deadline - now()))}, all remaining tasks are stopped.`;
    return `Waiting for ${awaited.filter(Boolean).join(" and ") || "the agent"}. ${ending}`;
  }
  return state === "draining"
    ? `Waiting for ${plural(tasks, "task")} to end and be acknowledged.`
    : "";
}

const ownersNote = ({ owners }: Details) =>
  owners.length ? `Work of ${owners.join(", ")} runs here.` : "";

function seconds(label: string, text: string) {
  if (!/^\d{1,9}$/.test(text.trim()))
    throw new Error(`${label}: "${text}" is not a whole number of seconds.`);
  return { seconds: Number(text) };
}

export const agentNote = (agent: Agent) =>
  [...agent.problems.map(([check, message]) => `${check}: ${message}`), drainNote(agent)]
    .filter(Boolean)
    .join("; ");

const METRICS: [string, string][] = [
  ["gpus", "GPUs allocated"],
  ["cpus", "CPUs allocated"],
  ["mem", "Memory allocated"],
  ["gpus_used", "GPUs used"],
  ["cpus_used", "CPUs used"],
  ["mem_used", "Memory used"],
];

function HeatMap() {
  const { has_gpus } = useSession();
  const options = METRICS.filter(([name]) => has_gpus || !name.startsWith("gpus"));
  const { params } = route.use();
  const metric = params.metric || options[0]![0];
  const live = useLive<{ cells: Cell[]; size: number }>("heat-map", {
    q: params.q,
    state: params.state,
    metric,
  });
  const absent = metric === "gpus" ? "no GPUs" : "no data";
  if (live.data?.cells.length === 0) return null;
  return (
    <Card
      title="Heat map"
      tools={<Choice name="metric" label="Metric" options={options} reset={[]} />}
    >
      <Loaded live={live}>
        {({ cells, size }) => (
          <>
            <div class={`heat ${cells.length <= 40 ? "large" : ""}`}>
              {cells.map(([cell, id, name, load, count, inactive]) => {
                const value = load === null ? absent : percent(load);
                const label = `${name}${count > 1 ? ` and ${count - 1} more` : ""}: ${value}${inactive ? `, ${inactive} inactive` : ""}`;
                const level = load === null ? "none" : Math.min(5, Math.ceil(load * 5));
                return (
                  <a
                    class={`level-${level} ${inactive ? "inactive" : ""}`}
                    href={
                      id ? href("agent", { id }) : href("agents", { ...params, cell, offset: "" })
                    }
                    title={label}
                    aria-label={cells.length <= 40 ? undefined : label}
                    aria-current={params.cell === String(cell) ? "true" : undefined}
                    tabIndex={-1}
                  >
                    {cells.length <= 40 && (
                      <>
                        <span>{name}</span>{" "}
                        <b>
                          {value}
                          {inactive > 0 && ", inactive"}
                        </b>
                      </>
                    )}
                  </a>
                );
              })}
            </div>
            <div class="legend">
              0%{" "}
              {[0, 1, 2, 3, 4, 5].map((level) => (
                <i class={`level-${level}`} />
              ))}{" "}
              100%
              <i class="level-0 inactive" /> inactive
              {size > 1 && <span>Each cell is the mean of {size} agents.</span>}
              {params.cell && <a href={href("agents", { ...params, cell: "" })}>List all cells</a>}
            </div>
          </>
        )}
      </Loaded>
    </Card>
  );
}

export function Agents({ session }: { session: Session }) {
  const { state, cell } = route.use().params;
  const live = useLive<Page<Agent> & { expected: number }>("agents", {
    ...useListParams(),
    state,
    cell,
  });
  return (
    <>
      <Header title="Agents">
        <Search label="Search agents" />
        <Choice
          name="state"
          label="State"
          options={[
            ["", "All"],
            ["active", "Active"],
            ["inactive", "Inactive"],
            ["unhealthy", "Unhealthy"],
            ["draining", "Draining"],
          ]}
        />
      </Header>
      {!!live.data?.expected && (
        <Notice>
          Waiting for {plural(live.data.expected, "agent")} to re-register with this leader.
        </Notice>
      )}
      <HeatMap />
      <Card>
        <Loaded live={live}>
          {(page) => (
            <PagedTable
              page={page}
              columns={agentColumns(session)}
              rowKey={(row) => row.id}
              note={agentNote}
              empty={
                <Empty title="No agents">
                  Start one with <code>mesos-py agent --master HOST:PORT</code>.
                </Empty>
              }
            />
          )}
        </Loaded>
        <div class="legend">
          <i class="allocated" /> allocated to tasks <i class="mark" /> measured use
        </div>
      </Card>
    </>
  );
}

function Actions({ agent }: { agent: Details }) {
  const { revision } = agent;
  const { may } = useSession();
  const agent_id = { value: agent.id };
  const simple = (type: string, done: string) => async () => {
    await call(type, { agent_id }, revision);
    return `${agent.name} is ${done}.`;
  };
  async function drain({ grace = "", deadline = "" }: Record<string, string>) {
    const limit = grace.trim() ? { max_grace_period: seconds("Maximum grace period", grace) } : {};
    const end = deadline.trim()
      ? { deadline: seconds("Deadline", deadline) }
      : { no_deadline: true };
    const request = { agent_id, ...end, ...limit };
    await call("DRAIN_AGENT", request, revision);
    return `${agent.name} is draining.`;
  }
  const isOff = ["deactivated", "drained"].includes(agent.state) || !!agent.evacuation;
  return (
    <>
      {may.reactivate && isOff && (
        <Action
          label="Reactivate"
          revision={revision}
          verb="Reactivate agent"
          title={`Reactivate ${agent.name}?`}
          run={simple("REACTIVATE_AGENT", "active")}
        >
          <p>Its resources are offered again.</p>
        </Action>
      )}
      {may.deactivate && ["active", "unhealthy"].includes(agent.state) && (
        <Action
          label="Deactivate"
          revision={revision}
          verb="Deactivate agent"
          title={`Deactivate ${agent.name}?`}
          run={simple("DEACTIVATE_AGENT", "deactivated")}
        >
          <p>Its resources are no longer offered. Its tasks keep running.</p>
        </Action>
      )}
      {may.drain && (agent.evacuation || !agent.state.startsWith("drain")) && (
        <Action
          label="Drain"
          revision={revision}
          verb="Drain agent"
          title={`Drain ${agent.name}?`}
          danger
          run={drain}
        >
          <p>
            The agent's resources are no longer offered. Services move their instances, and batch
            work runs to its end. {ownersNote(agent)}
          </p>
          <p>
            At a deadline, what is left of {plural(agent.tasks, "task")} is killed. A deadline of 0
            kills at once.{" "}
            {agent.evacuation && "These settings replace those of the current drain."}
          </p>
          <Field label="Deadline in seconds" name="deadline" hint="default: no deadline" />
          <Field
            label="Maximum grace period in seconds"
            name="grace"
            hint="default: that of each task"
          />
        </Action>
      )}
    </>
  );
}

export function AgentPage() {
  const { id } = route.use().params;
  return (
    <Loaded title="Agent" live={useLive<Details>("agent", { id })}>
      {(agent) => (
        <>
          <Header title={agent.name} parent={["agents", "Agents"]} state={agent.state}>
            <Actions agent={agent} />
          </Header>
          {agent.why_inactive && (
            <Notice>
              Nothing is offered here: {agent.why_inactive}. {drainNote(agent)}{" "}
              {agent.evacuation &&
                `${ownersNote(agent)} To stop the work, drain the agent again with a deadline.`}
            </Notice>
          )}
          {agent.problems.length > 0 && (
            <Card title="Failing health checks">
              <Facts items={agent.problems} />
            </Card>
          )}
          <Card>
            <Facts
              items={Object.keys(agent.total).map((name) => [
                `Allocated ${name}`,
                meter(agent, name),
              ])}
            />
            <Facts
              items={[
                ["ID", <Copyable text={agent.id} />],
                ["Address", <Copyable text={agent.address} what="address" />],
                ["Version", agent.version],
                ["Registered", <Time at={agent.registered} />],
                ["Plan group", agent.group],
                ["Fault domain", agent.domain],
                ["On offer", amounts(agent.offered)],
                ["Resources", agent.resources],
                [
                  "Attributes",
                  Object.keys(agent.attributes).length > 0 && (
                    <Labels pairs={Object.entries(agent.attributes)} />
                  ),
                ],
              ]}
            />
          </Card>
          {agent.devices.length > 0 && (
            <Devices agent={agent} rows={agent.devices} canHold={agent.can_hold_devices} />
          )}
          <TaskList filter={{ agent: agent.id }} />
        </>
      )}
    </Loaded>
  );
}
