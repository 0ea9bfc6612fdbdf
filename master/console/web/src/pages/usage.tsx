// The usage report. The master computes every figure with the code of `mesos-py usage`.
import { useLayoutEffect, useState } from "preact/hooks";
import { asError, get, reload, reloads, type Live } from "../api";
import { Bar, Card, Choice, Empty, Header, Legend, Loaded, Notice } from "../components/basics";
import { Field } from "../components/dialog";
import { Pager, Table, type Column } from "../components/table";
import { number, percent } from "../format";
import { href, query, route, update, type Params } from "../router";

/** A row of `mesos-py usage --json`. */
interface Row {
  user?: string;
  role?: string;
  tasks: number;
  cpu_hours: number;
  mem_gb_hours: number;
  gpu_hours: number;
  lost_cpu_hours: number;
  lost_gpu_hours: number;
  /** Null if none of the row's GPU time was measured. */
  busy_gpu_hours: number | null;
  idle_gpu_hours: number | null;
  unmeasured_gpu_hours: number;
  outside_gpu_hours: number;
}

interface Period {
  /** The period's first day, as YYYY-MM-DD. */
  name: string;
  rows: Row[];
}

interface Report {
  by: "user" | "role";
  per: "day" | "week" | "month";
  since: number;
  until: number;
  /** Empty if the master does not know the browser's time zone, and has used its own. */
  zone: string;
  has_gpus: boolean;
  gaps: string[];
  notes: string[];
  rows: Row[];
  periods: Period[];
}

type Hours = Extract<keyof Row, `${string}_hours`>;

/** One colour of the charts. The parts of a row do not overlap, so they can be stacked. */
interface Part {
  key: Hours;
  label: string;
  kind: string;
}

const GPU_PARTS: Part[] = [
  { key: "busy_gpu_hours", label: "Busy", kind: "usage-busy" },
  { key: "idle_gpu_hours", label: "Idle", kind: "usage-idle" },
  { key: "unmeasured_gpu_hours", label: "Not measured", kind: "usage-unmeasured" },
  { key: "outside_gpu_hours", label: "Outside", kind: "usage-outside" },
];
const CPU_PARTS: Part[] = [{ key: "cpu_hours", label: "CPU hours", kind: "usage-busy" }];

const GPU_TERMS = {
  "GPU hours": "GPUs allocated to running and ended tasks, multiplied by time.",
  "Busy, Idle":
    "The measured time in which the GPUs did and did not compute. A task's mean applies to all of its periods.",
  "Not measured": "GPU hours without a reading, which are neither busy nor idle.",
  Outside: "Use of GPUs outside the cluster, as over SSH. It is not part of the GPU hours.",
  Lost: "The GPU hours of tasks that were preempted, and whose work must be repeated.",
};
const CPU_TERMS = {
  "CPU hours": "CPUs allocated to running and ended tasks, multiplied by time.",
  Lost: "The CPU hours of tasks that were preempted, and whose work must be repeated.",
};

// A year of a large history can take a minute.
const TIMEOUT_MS = 90000;
const PAGE_SIZE = 50;
const AXIS_LABELS = 4;

const nameOf = (row: Row) => row.user ?? row.role ?? "";
const partsOf = (report: Report) => (report.has_gpus ? GPU_PARTS : CPU_PARTS);
const unitOf = (report: Report) => (report.has_gpus ? "GPU hours" : "CPU hours");
const sum = (rows: Row[], parts: Part[]) =>
  rows.reduce((total, row) => parts.reduce((n, part) => n + (row[part.key] ?? 0), total), 0);

const tenths = new Intl.NumberFormat("en", { minimumFractionDigits: 1, maximumFractionDigits: 1 });

function hours(value: number | null): string {
  if (value === null) return "–";
  return value === 0 ? "0" : value < 0.05 ? "<0.1" : tenths.format(value);
}

/** Load a report once. Polling would keep the master reading its whole history. */
function useReport(params: Params): Live<Report> {
  const [state, setState] = useState<Live<Report>>({});
  useLayoutEffect(() => {
    let isCurrent = true;
    setState({});
    get<Report>("usage", params, TIMEOUT_MS).then(
      (data) => isCurrent && setState({ data }),
      (thrown) => isCurrent && setState({ error: asError(thrown) }),
    );
    return () => void (isCurrent = false);
  }, [query(params), reloads.use()]);
  return state;
}

function Window() {
  const { since = "", until = "" } = route.use().params;
  return (
    <form
      class="usage-window"
      key={query({ since, until })}
      onSubmit={(event) => {
        event.preventDefault();
        const given = Object.fromEntries(new FormData(event.currentTarget)) as Params;
        if (given.since === since && given.until === until) reload();
        else update(given);
      }}
    >
      <Field label="Since" name="since" initial={since} hint="30d, or a date" />
      <Field label="Until" name="until" initial={until} hint="now" />
      <button>Update</button>
    </form>
  );
}

function figureColumns(report: Report): Column<Row>[] {
  const column = (title: string, key: Hours): Column<Row> => ({
    title,
    class: "number",
    cell: (row) => hours(row[key]),
  });
  const tasks: Column<Row> = { title: "Tasks", class: "number", cell: (row) => number(row.tasks) };
  const cpus = column("CPU hours", "cpu_hours");
  if (!report.has_gpus)
    return [cpus, column("Lost", "lost_cpu_hours"), column("GB hours", "mem_gb_hours"), tasks];
  return [
    column("GPU hours", "gpu_hours"),
    column("Idle", "idle_gpu_hours"),
    column("Busy", "busy_gpu_hours"),
    column("Not measured", "unmeasured_gpu_hours"),
    column("Outside", "outside_gpu_hours"),
    column("Lost", "lost_gpu_hours"),
    cpus,
    tasks,
  ];
}

function Paged<T>({ rows, columns }: { rows: T[]; columns: Column<T>[] }) {
  const [offset, setOffset] = useState(0);
  return (
    <>
      <Table rows={rows.slice(offset, offset + PAGE_SIZE)} columns={columns} />
      {rows.length > PAGE_SIZE && (
        <Pager offset={offset} limit={PAGE_SIZE} total={rows.length} onMove={setOffset} />
      )}
    </>
  );
}

/** Stacked columns, one for each period. The table of periods has the same figures as text. */
function Columns({ label, periods, parts }: { label: string; periods: Period[]; parts: Part[] }) {
  const highest = Math.max(...periods.map((period) => sum(period.rows, parts)));
  const step = 10 ** Math.floor(Math.log10(highest || 1));
  const top = Math.ceil((highest || 1) / step) * step;
  const every = Math.ceil(periods.length / AXIS_LABELS);
  const describe = (period: Period) =>
    parts.map((part) => `${part.label}: ${hours(sum(period.rows, [part]))}`).join("\n");
  return (
    <>
      <div class="usage-chart" role="img" aria-label={label}>
        <div class="usage-scale">
          {[top, top / 2, 0].map((value) => (
            <span>{value.toLocaleString("en", { maximumSignificantDigits: 3 })}</span>
          ))}
        </div>
        <div class="usage-columns">
          {periods.map((period, index) => (
            <div title={`${period.name}\n${describe(period)}`}>
              {parts.map((part) => (
                <span
                  class={part.kind}
                  style={{ height: `${(100 * sum(period.rows, [part])) / top}%` }}
                />
              ))}
              {index % every === 0 && index + every / 2 <= periods.length && (
                <small>{period.name}</small>
              )}
            </div>
          ))}
        </div>
      </div>
      <ul class="usage-key">
        {parts.map((part) => (
          <li>
            <i class={part.kind} /> {part.label}
          </li>
        ))}
      </ul>
    </>
  );
}

function Totals({ report }: { report: Report }) {
  const { params } = route.use();
  const parts = partsOf(report);
  const rows = [...report.rows].sort((a, b) => sum([b], parts) - sum([a], parts));
  const most = sum(rows.slice(0, 1), parts);
  const columns: Column<Row>[] = [
    {
      title: report.by === "user" ? "User" : "Role",
      cell: (row) => (
        <a class="name" href={href("usage", { ...params, only: nameOf(row) })}>
          {nameOf(row) || "–"}
        </a>
      ),
    },
    ...figureColumns(report),
    {
      title: "Compared",
      class: "wide",
      cell: (row) => <Bar parts={parts.map((part) => [part.kind, sum([row], [part]) / most])} />,
    },
  ];
  return (
    <Card title={`Total for each ${report.by}`}>
      <Paged rows={rows} columns={columns} />
    </Card>
  );
}

function Summary({ report, rows }: { report: Report; rows: Row[] }) {
  const total = (key: Hours) => rows.reduce((n, row) => n + (row[key] ?? 0), 0);
  if (!report.has_gpus) return <small>{hours(total("cpu_hours"))} CPU hours</small>;
  const idle = total("idle_gpu_hours");
  const measured = idle + total("busy_gpu_hours");
  return (
    <small>
      {hours(total("gpu_hours"))} GPU hours
      {measured > 0 && `, ${hours(idle)} idle (${percent(idle / measured)} of the measured time)`}
    </small>
  );
}

function Figures({ report }: { report: Report }) {
  const { params } = route.use();
  const { only } = params;
  const selected = (rows: Row[]) => rows.filter((row) => !only || nameOf(row) === only);
  const periods = report.periods.map((period) => ({ ...period, rows: selected(period.rows) }));
  const title = `${unitOf(report)} per ${report.per}${only ? ` of ${only}` : ""}`;
  const latestFirst = [...periods]
    .reverse()
    .flatMap((period) => period.rows.map((row) => ({ ...row, period: period.name })));
  const columns: Column<Row & { period: string }>[] = [
    {
      title: { day: "Day", week: "Week of", month: "Month of" }[report.per],
      class: "nowrap",
      cell: (row) => row.period,
    },
    { title: report.by === "user" ? "User" : "Role", cell: (row) => nameOf(row) || "–" },
    ...figureColumns(report),
  ];
  return (
    <>
      <Card title={title} tools={<Summary report={report} rows={selected(report.rows)} />}>
        <Columns label={title} periods={periods} parts={partsOf(report)} />
        {only && <a href={href("usage", { ...params, only: "" })}>Show every {report.by}</a>}
      </Card>
      <Totals report={report} />
      <Card title={`Each ${report.per}${only ? ` of ${only}` : ""}`}>
        <Paged key={only} rows={latestFirst} columns={columns} />
      </Card>
      <Legend terms={report.has_gpus ? GPU_TERMS : CPU_TERMS} />
    </>
  );
}

function Coverage({ report }: { report: Report }) {
  const time = (at: number) =>
    new Date(at * 1000).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });
  return (
    <>
      {report.gaps.length > 0 && (
        <Notice>This report is incomplete. {report.gaps.join(" ")}</Notice>
      )}
      <p class="quiet">
        From {time(report.since)} to {time(report.until)}. Periods begin at midnight in{" "}
        {report.zone || "the master's time zone"}. {report.notes.join(" ")}
      </p>
    </>
  );
}

export function Usage() {
  const { by, per, since, until } = route.use().params;
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const live = useReport({ by, per, since, until, zone });
  return (
    <>
      <Header title="Usage">
        <Choice
          name="by"
          label="Group by"
          reset={["only"]}
          options={[
            ["user", "Users"],
            ["role", "Roles"],
          ]}
        />
        <Choice
          name="per"
          label="Period"
          options={[
            ["day", "Days"],
            ["week", "Weeks"],
            ["month", "Months"],
          ]}
        />
      </Header>
      <Window />
      <Loaded live={live}>
        {(report) => (
          <>
            <Coverage report={report} />
            {report.rows.length ? (
              <Figures report={report} />
            ) : (
              <Card>
                <Empty title="No allocations in this window" />
              </Card>
            )}
          </>
        )}
      </Loaded>
    </>
  );
}
