import { useLive } from "../api";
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
import { PagedTable, useListParams, type Column } from "../components/table";
import { amounts, number, percent, plural } from "../format";
import { OutageDetails } from "../home/outages";
import type { Outage } from "../home/types";
import { href, route } from "../router";
import { useSession } from "../session";
import type { Agent, Amounts, Page, Session } from "../types";
import { AgentActions, type Controls } from "./agent-actions";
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
  has_deadline: boolean;
  address: string;
  version: string;
  attributes: Record<string, string>;
  domain: string;
  resources: string;
  offered: Amounts;
  group: string;
  devices: DeviceRow[];
}

interface AgentData extends Controls {
  name: string;
  state: string;
  outage: Outage | null;
  /** Null if the master knows the agent only from the registry. */
  details: Details | null;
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
  {
    title: "Tasks",
    sort: "-tasks",
    class: "number",
    cell: (row) => (row.tasks === null ? "unknown" : number(row.tasks)),
  },
  ...(session.has_gpus ? [GPUS] : []),
  { title: "CPUs allocated", sort: "-cpus", cell: (row) => meter(row, "cpus") },
  { title: "Memory allocated", sort: "-mem", cell: (row) => meter(row, "mem") },
  { title: "Registered", class: "nowrap", cell: (row) => <Time at={row.registered} /> },
];

export const agentNote = (agent: Agent) => agent.reason;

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

const AgentDetails = ({ agent }: { agent: Details }) => (
  <>
    {agent.problems.length > 0 && (
      <Card title="Failing health checks">
        <Facts items={agent.problems} />
      </Card>
    )}
    <Card>
      <Facts
        items={Object.keys(agent.total).map((name) => [`Allocated ${name}`, meter(agent, name)])}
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
    {agent.devices.length > 0 && <Devices agent={agent} rows={agent.devices} />}
    {agent.tasks !== null && <TaskList filter={{ agent: agent.id }} />}
  </>
);

export function AgentPage() {
  const { id } = route.use().params;
  return (
    <Loaded title="Agent" live={useLive<AgentData>("agent", { id })}>
      {({ name, state, actions, params, outage, details }) => (
        <>
          <Header title={name} parent={["agents", "Agents"]} state={state}>
            <AgentActions {...{ name, actions, params }} hasDeadline={details?.has_deadline} />
          </Header>
          {outage && (
            <Card title="Out of service">
              <div class="outage">
                <OutageDetails outage={outage} />
              </div>
            </Card>
          )}
          {details && <AgentDetails agent={details} />}
        </>
      )}
    </Loaded>
  );
}
