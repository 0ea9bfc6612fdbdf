import { useLive, type Live } from "../api";
import {
  Card,
  Choice,
  Empty,
  Facts,
  Header,
  Legend,
  Loaded,
  Meter,
  Time,
} from "../components/basics";
import { Chart } from "../components/chart";
import { Waiting } from "../components/explanation";
import { Table, type Column } from "../components/table";
import { amount, number, percent } from "../format";
import { href, route, type Params } from "../router";
import type { Agent, Page, Session, Task } from "../types";
import { agentColumns, agentNote } from "./agents";
import { FAILURE_COLUMNS } from "./tasks";

type Name = "cpus" | "mem" | "gpus";
type Key = `${Name}_${"total" | "allocated" | "used"}` | "time" | "tasks";

interface Data {
  now: Record<Key, number | null> & {
    agents: number;
    inactive: number;
    reporting: number;
    others: Record<string, { total: number; allocated: number }>;
  };
  history: Record<Key, (number | null)[]>;
  frameworks: number;
  offers: number;
  reclaims: number;
  expected: number;
}

/** Return a series with the current value as its last point. */
function series(data: Data, key: Key): (number | null)[] {
  const count = data.history.time.filter((time) => time! < data.now.time!).length;
  return [...data.history[key].slice(0, count), data.now[key]];
}

const FAILED = { state: "failed", sort: "-ended" };
const UNHEALTHY = { state: "unhealthy" };

/** A count that links to its list. With a `problem` filter, any count above 0 stands out. */
const Tile = (props: {
  page: string;
  problem?: Params;
  label: string;
  value?: number;
  detail?: string;
}) => (
  <a
    class={`tile ${props.problem && props.value ? "bad" : ""}`}
    href={href(props.page, props.problem)}
  >
    <span>{props.label}</span>
    <strong>{props.value === undefined ? "–" : number(props.value)}</strong>
    <small>{props.detail}</small>
  </a>
);

/** The first rows of a list of problems, or nothing if there are none. */
function Problems<Row>(props: {
  title: string;
  all: string;
  live: Live<Page<Row>>;
  columns: Column<Row>[];
  note: (row: Row) => string;
}) {
  const page = props.live.data;
  if (!page?.total) return null;
  return (
    <Card
      title={props.title}
      tools={page.total > page.rows.length && <a href={props.all}>All {number(page.total)}</a>}
    >
      <Table rows={page.rows} columns={props.columns} note={props.note} />
    </Card>
  );
}

function Resource({ data, name, title }: { data: Data; name: Name; title: string }) {
  const total = data.now[`${name}_total`] ?? 0;
  const allocated = percent(total && data.now[`${name}_allocated`]! / total);
  return (
    <Card title={title} tools={<small>{allocated} allocated</small>}>
      <Chart
        label={`${title} over time`}
        times={series(data, "time") as number[]}
        format={(value) => amount(name, value)}
        series={[
          {
            label: "Capacity",
            color: "muted",
            style: "dashed",
            values: series(data, `${name}_total`),
          },
          {
            label: "Allocated",
            color: "accent",
            style: "area",
            values: series(data, `${name}_allocated`),
          },
          { label: "Used", color: "second", values: series(data, `${name}_used`) },
        ]}
      />
    </Card>
  );
}

function Cluster({ data, session }: { data: Data; session: Session }) {
  const { plan } = session;
  return (
    <Card title="Cluster">
      <Facts
        items={[
          ["Name", session.cluster],
          ["Leader", session.leader],
          ["Elected", <Time at={session.elected} />],
          ["Masters", session.masters.length || 1],
          [
            "Plan",
            plan && (
              <a href={href("plan")}>
                {plan.name}, version {plan.version}
              </a>
            ),
          ],
          ["Interval", plan && (plan.interval || "base values")],
          ["Next switch", plan?.until && <Time at={plan.until} />],
          [
            "Usage reported by",
            `${number(data.now.reporting)} of ${number(data.now.agents)} agents`,
          ],
          ...Object.entries(data.now.others).map(([name, each]): [string, preact.VNode] => [
            `Allocated ${name}`,
            <Meter name={name} {...each} />,
          ]),
        ]}
      />
    </Card>
  );
}

export function Overview({ session }: { session: Session }) {
  const live = useLive<Data>("overview", { range: route.use().params.range });
  const failures = useLive<Page<Task>>("tasks", { ...FAILED, limit: 3 });
  const unhealthy = useLive<Page<Agent>>("agents", { ...UNHEALTHY, limit: 5 });
  return (
    <>
      <Header title="Overview">
        <Choice
          name="range"
          label="Time range"
          options={[
            ["15m", "15 min"],
            ["1h", "1 hour"],
            ["24h", "24 hours"],
          ]}
        />
      </Header>
      <Loaded live={live}>
        {(data) => {
          const absent = data.now.inactive + data.expected;
          return (
            <>
              <div class="tiles">
                <Tile
                  page="agents"
                  label="Agents"
                  value={data.now.agents}
                  detail={absent ? `${number(absent)} inactive` : ""}
                />
                <Tile
                  page="agents"
                  problem={UNHEALTHY}
                  label="Unhealthy agents"
                  value={unhealthy.data?.total}
                />
                <Tile page="frameworks" label="Frameworks" value={data.frameworks} />
                <Tile page="tasks" label="Active tasks" value={data.now.tasks ?? 0} />
                <Tile
                  page="tasks"
                  problem={FAILED}
                  label="Failed tasks"
                  value={failures.data?.total}
                />
                <Tile page="offers" label="Open offers" value={data.offers} />
                <Tile page="reclaims" label="Open reclaims" value={data.reclaims} />
              </div>
              {!data.now.agents && (
                <Card>
                  <Empty title="No agent has registered">
                    Start one with <code>mesos-py agent --master HOST:PORT</code>.
                  </Empty>
                </Card>
              )}
              <Problems
                title="Unhealthy agents"
                all={href("agents", UNHEALTHY)}
                live={unhealthy}
                columns={agentColumns(session)}
                note={agentNote}
              />
              <Problems
                title="Recent failures"
                all={href("tasks", FAILED)}
                live={failures}
                columns={FAILURE_COLUMNS}
                note={(row) => row.note}
              />
              <Waiting />
              <div class="columns">
                {series(data, "gpus_total").some(Boolean) && (
                  <Resource data={data} name="gpus" title="GPUs" />
                )}
                <Resource data={data} name="cpus" title="CPUs" />
                <Resource data={data} name="mem" title="Memory" />
                <Card title="Tasks">
                  <Chart
                    label="Tasks over time"
                    times={series(data, "time") as number[]}
                    format={number}
                    series={[
                      {
                        label: "Active",
                        color: "accent",
                        style: "area",
                        values: series(data, "tasks"),
                      },
                    ]}
                  />
                </Card>
                <Cluster data={data} session={session} />
              </div>
              <Legend
                terms={{
                  Capacity: "What the agents provide.",
                  Allocated: "What tasks and executors have been given.",
                  Used: "What the agents measure them using. A GPU counts with its utilization, if that is known.",
                }}
              />
            </>
          );
        }}
      </Loaded>
    </>
  );
}
