import { useLive } from "../api";
import {
  Badge,
  Card,
  Choice,
  Empty,
  Header,
  Loaded,
  RoleLink,
  Search,
  Time,
} from "../components/basics";
import { PagedTable, Table, useListParams } from "../components/table";
import { amounts, duration, number, plural } from "../format";
import { href, route } from "../router";
import type { Amounts, Page } from "../types";

interface Reservation {
  id: string;
  role: string;
  state: string;
  start: number;
  end: number | null;
  count: number;
  /** One bundle, or null if whole hosts are booked. */
  resources: Amounts | null;
  hosts: string[];
  missing: number;
  problems: string[];
  obstacle_count: number;
  obstacles: { framework: string; id: string; executor: boolean }[];
}

/** A reservation on one host, or maintenance if it has no name. */
interface Span {
  name: string;
  role: string;
  start: number;
  end: number | null;
  resources: Amounts | null;
}

interface Host {
  id: string;
  spans: Span[];
}

type Period = { from: number; until: number };

const MAX_HOSTS_SHOWN = 4;
const MAX_RESERVATIONS_SHOWN = 200;
const TICKS = [0, 0.25, 0.5, 0.75];

const moment = (time: number) =>
  new Date(time * 1000).toLocaleString([], {
    month: "short",
    day: "numeric",
    hour: "numeric",
    minute: "2-digit",
  });

function describe(span: Span): string {
  const what = span.name
    ? `${span.name}: ${span.resources ? amounts(span.resources) : "whole host"} for ${span.role}`
    : "Maintenance";
  return `${what}, ${moment(span.start)} to ${span.end === null ? "an open end" : moment(span.end)}`;
}

/** Put each span in the first lane that is free at its start. `spans` are ordered by start. */
function lanes(spans: Span[]): Span[][] {
  const found: Span[][] = [];
  for (const span of spans) {
    const lane = found.find((each) => (each.at(-1)!.end ?? Infinity) <= span.start);
    if (lane) lane.push(span);
    else found.push([span]);
  }
  return found;
}

function Track({ spans, period }: { spans: Span[]; period: Period }) {
  const at = (time: number) =>
    Math.max(0, Math.min(100, (100 * (time - period.from)) / (period.until - period.from)));
  return (
    <>
      {lanes(spans).map((lane) => (
        <div class="lane">
          {lane.map((span) => (
            <span
              class={span.name ? "booked" : "maintained"}
              role="img"
              aria-label={describe(span)}
              title={describe(span)}
              style={{
                left: `${at(span.start)}%`,
                width: `${at(span.end ?? Infinity) - at(span.start)}%`,
              }}
            >
              {span.name || "Maintenance"}
            </span>
          ))}
        </div>
      ))}
    </>
  );
}

function Timeline() {
  const { range } = route.use().params;
  const live = useLive<Page<Host> & Period>("timeline", { ...useListParams(), range });
  const ranges = (
    <Choice
      name="range"
      label="Period"
      options={[
        ["7d", "7 days"],
        ["6h", "6 hours"],
        ["1d", "1 day"],
        ["30d", "30 days"],
      ]}
    />
  );
  return (
    <Card title="Timeline" tools={ranges}>
      <Loaded live={live}>
        {(page) => (
          <div class="timeline">
            {page.total > 0 && (
              <div class="axis">
                {TICKS.map((part) => (
                  <span>{part ? moment(page.from + part * (page.until - page.from)) : "Now"}</span>
                ))}
              </div>
            )}
            <PagedTable
              page={page}
              columns={[
                {
                  title: "Host",
                  sort: "name",
                  cell: (row) => <a href={href("agents", { q: row.id })}>{row.id}</a>,
                },
                {
                  title: "Reservations and maintenance",
                  cell: (row) => <Track spans={row.spans} period={page} />,
                },
              ]}
              empty={<Empty title="Nothing is booked in this period" />}
            />
          </div>
        )}
      </Loaded>
    </Card>
  );
}

function note(row: Reservation) {
  if (!row.missing && !row.obstacle_count) return null;
  const unlisted = row.obstacle_count - row.obstacles.length;
  return (
    <>
      {row.missing > 0 &&
        `Short by ${number(row.missing)} of ${number(row.count)}: ${row.problems.join("; ")}. `}
      {row.obstacle_count > 0 && "In the way: "}
      {row.obstacles.map(({ framework, id, executor }, index) => (
        <>
          {index > 0 && ", "}
          {executor ? (
            `executor ${id}`
          ) : (
            <a class="in-text" href={href("task", { framework, id })}>
              {id}
            </a>
          )}
        </>
      ))}
      {unlisted > 0 &&
        (row.obstacles.length ? ` and ${number(unlisted)} more` : plural(unlisted, "task"))}
    </>
  );
}

function hosts({ hosts }: Reservation): string {
  const more = hosts.length - MAX_HOSTS_SHOWN;
  return hosts.slice(0, MAX_HOSTS_SHOWN).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

function AdvanceReservations() {
  const live = useLive<Page<Reservation>>("advance-reservations", {
    q: route.use().params.q,
    limit: MAX_RESERVATIONS_SHOWN,
  });
  return (
    <Card title="Advance reservations">
      <Loaded live={live}>
        {(page) =>
          page.total ? (
            <>
              <Table
                rows={page.rows}
                note={note}
                columns={[
                  { title: "Name", cell: (row) => row.id },
                  { title: "Role", cell: (row) => <RoleLink name={row.role} /> },
                  {
                    title: "State",
                    class: "nowrap",
                    cell: (row) => (
                      <>
                        <Badge state={row.state} /> {row.missing > 0 && <Badge state="short" />}
                      </>
                    ),
                  },
                  { title: "Start", class: "nowrap", cell: (row) => <Time at={row.start} /> },
                  {
                    title: "Duration",
                    cell: (row) => (row.end === null ? "no end" : duration(row.end - row.start)),
                  },
                  {
                    title: "Booked",
                    cell: (row) =>
                      row.resources
                        ? `${number(row.count)} × ${amounts(row.resources)}`
                        : plural(row.count, "host"),
                  },
                  { title: "Hosts", cell: hosts },
                ]}
              />
              {page.total > page.rows.length && (
                <Empty title={`${number(page.total - page.rows.length)} later ones are not shown`}>
                  Search to find them.
                </Empty>
              )}
            </>
          ) : (
            <Empty title="No advance reservations">
              Book hosts or resources with <code>mesos-py calendar create</code>.
            </Empty>
          )
        }
      </Loaded>
    </Card>
  );
}

export const Calendar = () => (
  <>
    <Header title="Calendar">
      <Search label="Search the calendar" />
    </Header>
    <Timeline />
    <AdvanceReservations />
  </>
);
