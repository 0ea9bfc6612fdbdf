import type { ComponentChildren } from "preact";
import { useLive } from "../api";
import {
  AgentLink,
  Badge,
  Card,
  Choice,
  Counts,
  Empty,
  FrameworkLink,
  Header,
  Loaded,
  RoleLink,
  Search,
  Time,
} from "../components/basics";
import { PagedTable, useListParams, type Column } from "../components/table";
import { amounts, duration, number } from "../format";
import { OutageList } from "../home/outages";
import type { Outages } from "../home/types";
import { href, route } from "../router";
import type { Amounts, Page, Ref } from "../types";

interface Offer {
  id: string;
  framework: Ref;
  agent: Ref;
  role: string;
  resources: Amounts;
  time: number;
}

interface Conflict {
  id: string;
  time: number;
  framework: Ref;
  agent: Ref | null;
  reason: string;
  message: string;
  rejected: number;
  launched: number;
}

interface Reclaim {
  id: string;
  state: string;
  framework: Ref;
  agent: Ref;
  claimant: Ref | null;
  tasks: string[];
  resources: Amounts;
  reason: string;
  started: number;
  deadline: number;
  ended: number | null;
}

interface Machine {
  id: string;
  state: string;
  start: number;
  duration: number | null;
  responses: { framework: Ref; answer: string }[];
}

export function List<Row>(props: {
  name: string;
  title?: string;
  columns: Column<Row>[];
  note?: (row: Row) => ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <Loaded live={useLive<Page<Row>>(props.name, useListParams())}>
      {(page) => (
        <>
          {page.counts && (
            <Card title="Since this master became leader">
              <Counts counts={page.counts} />
            </Card>
          )}
          <Card title={props.title}>
            <PagedTable
              page={page}
              columns={props.columns}
              note={props.note}
              empty={props.children}
            />
          </Card>
        </>
      )}
    </Loaded>
  );
}

const OpenOffers = () => (
  <List<Offer>
    name="offers"
    columns={[
      { title: "Framework", cell: (row) => <FrameworkLink to={row.framework} /> },
      { title: "Role", cell: (row) => <RoleLink name={row.role} /> },
      { title: "Agent", cell: (row) => <AgentLink to={row.agent} /> },
      { title: "Resources", cell: (row) => amounts(row.resources) },
      { title: "Sent", sort: "time", class: "nowrap", cell: (row) => <Time at={row.time} /> },
    ]}
  >
    <Empty title="No open offers">Frameworks usually answer an offer within milliseconds.</Empty>
  </List>
);

const Conflicts = () => (
  <List<Conflict>
    name="conflicts"
    note={(row) => row.message}
    columns={[
      { title: "Framework", cell: (row) => <FrameworkLink to={row.framework} /> },
      { title: "Transaction", cell: (row) => row.id },
      { title: "Agent", cell: (row) => row.agent && <AgentLink to={row.agent} /> },
      { title: "Reason", cell: (row) => <Badge state={row.reason} /> },
      {
        title: "Rejected",
        class: "number",
        cell: (row) => (row.rejected ? number(row.rejected) : "all"),
      },
      { title: "Launched", class: "number", cell: (row) => number(row.launched) },
      { title: "Time", sort: "-time", class: "nowrap", cell: (row) => <Time at={row.time} /> },
    ]}
  >
    <Empty title="No conflicts">
      Claims of shared-state schedulers that the master rejects appear here.
    </Empty>
  </List>
);

export const Offers = () => (
  <>
    <Header title="Offers and transactions">
      <Search label="Search by framework or agent" />
    </Header>
    <Choice
      tabs
      name="tab"
      label="Views"
      reset={["offset", "sort"]}
      options={[
        ["", "Open offers"],
        ["conflicts", "Transaction conflicts"],
      ]}
    />
    {route.use().params.tab === "conflicts" ? <Conflicts /> : <OpenOffers />}
  </>
);

function victims(row: Reclaim) {
  const links = row.tasks.slice(0, 3).map((id, index) => (
    <>
      {index > 0 && ", "}
      <a href={href("task", { framework: row.framework.id, id })}>{id}</a>
    </>
  ));
  return (
    <>
      {links}
      {row.tasks.length > 3 && ` and ${row.tasks.length - 3} more`}
    </>
  );
}

export const Reclaims = () => (
  <>
    <Header title="Reclaims">
      <Search label="Search reclaims" />
    </Header>
    <List<Reclaim>
      name="reclaims"
      note={(row) => row.reason}
      columns={[
        { title: "Tasks", cell: victims },
        { title: "State", cell: (row) => <Badge state={row.state} /> },
        { title: "From", cell: (row) => <FrameworkLink to={row.framework} /> },
        { title: "For", cell: (row) => (row.claimant ? <FrameworkLink to={row.claimant} /> : "–") },
        { title: "Agent", cell: (row) => <AgentLink to={row.agent} /> },
        { title: "Resources", cell: (row) => amounts(row.resources) },
        { title: "Notice", class: "nowrap", cell: (row) => <Time at={row.started} /> },
        {
          title: "Deadline",
          class: "nowrap",
          cell: (row) =>
            row.ended ? (
              `ended after ${duration(row.ended - row.started)}`
            ) : (
              <Time at={row.deadline} />
            ),
        },
      ]}
    >
      <Empty title="No reclaimed tasks to show">
        Tasks appear here when they must make room for an owner, a guarantee or a higher precedence.
      </Empty>
    </List>
  </>
);

const OutOfService = () => (
  <Loaded live={useLive<Outages>("outages")}>{(data) => <OutageList outages={data} />}</Loaded>
);

export const Maintenance = () => (
  <>
    <Header title="Maintenance">
      <Search label="Search machines" />
    </Header>
    <List<Machine>
      name="maintenance"
      title="Schedule"
      columns={[
        {
          title: "Machine",
          sort: "name",
          cell: (row) => <a href={href("agents", { q: row.id.split(" ")[0] })}>{row.id}</a>,
        },
        { title: "State", cell: (row) => <Badge state={row.state} /> },
        { title: "Start", sort: "start", class: "nowrap", cell: (row) => <Time at={row.start} /> },
        {
          title: "Duration",
          cell: (row) => (row.duration === null ? "open-ended" : duration(row.duration)),
        },
        {
          title: "Frameworks",
          cell: (row) =>
            row.responses.map((each) => (
              <div>
                <FrameworkLink to={each.framework} /> <Badge state={each.answer} />
              </div>
            )),
        },
      ]}
    >
      <Empty title="No maintenance is scheduled">
        Add a window with <code>mesos-py maintenance schedule</code>.
      </Empty>
    </List>
    <OutOfService />
  </>
);
