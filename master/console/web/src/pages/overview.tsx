import { useLive } from "../api";
import { Card, Choice, Empty, Facts, Header, Loaded, Meter, Time } from "../components/basics";
import { Chart } from "../components/chart";
import { Waiting } from "../components/explanation";
import { amount, number, percent } from "../format";
import { href, route } from "../router";
import type { Session } from "../types";
import { UnhealthyAgents } from "./agents";

type Name = "cpus" | "mem";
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

const Tile = (props: { page: string; label: string; value: number; detail?: string }) => (
  <a class="tile" href={href(props.page)}>
    <span>{props.label}</span>
    <strong>{number(props.value)}</strong>
    <small>{props.detail}</small>
  </a>
);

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
                <Tile page="frameworks" label="Frameworks" value={data.frameworks} />
                <Tile page="tasks" label="Active tasks" value={data.now.tasks ?? 0} />
                <Tile page="offers" label="Open offers" value={data.offers} />
                <Tile page="reclaims" label="Reclaims in progress" value={data.reclaims} />
              </div>
              {!data.now.agents && (
                <Card>
                  <Empty title="No agent has registered">
                    Start one with <code>mesos-py agent --master HOST:PORT</code>.
                  </Empty>
                </Card>
              )}
              {data.now.inactive > 0 && <UnhealthyAgents />}
              <Waiting />
              <div class="columns">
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
            </>
          );
        }}
      </Loaded>
    </>
  );
}
