import { useLive } from "../api";
import {
  Badge,
  Card,
  Choice,
  Empty,
  Facts,
  FrameworkLink,
  Header,
  Labels,
  Legend,
  Loaded,
  RoleLink,
  Search,
  Share,
  Time,
} from "../components/basics";
import { Copyable } from "../components/copy";
import { Change } from "../components/change";
import { Explanation, waitingNote } from "../components/explanation";
import { PagedTable, Table, useListParams, type Column } from "../components/table";
import { amounts, number } from "../format";
import { route } from "../router";
import type { Amounts, Framework, Page } from "../types";
import { TaskList } from "./tasks";

interface Details extends Framework {
  revision: string;
  actions: string[];
  principal: string;
  hostname: string;
  webui_url: string;
  suppressed: string[];
  offers: number;
  offers_sent: number;
  guaranteed: Amounts;
  labels: [string, string][];
  needs: { name: string; count: number; resources: string }[];
  more_needs: number;
}

const roles = (framework: Framework) =>
  framework.roles.map((name, index) => (
    <>
      {index > 0 && ", "}
      <RoleLink name={name} />
    </>
  ));

export const USAGE_TERMS = {
  Holds: "The resources of its tasks, executors and open offers.",
  Usage: "The largest fraction that it holds of any one resource of the cluster.",
};

export const FRAMEWORK_COLUMNS: Column<Framework>[] = [
  { title: "Framework", sort: "name", cell: (row) => <FrameworkLink to={row} /> },
  { title: "State", sort: "state", cell: (row) => <Badge state={row.state} /> },
  { title: "Roles", cell: roles },
  { title: "User", cell: (row) => row.user },
  { title: "Tasks", sort: "-tasks", class: "number", cell: (row) => number(row.tasks) },
  { title: "Holds", class: "nowrap", cell: (row) => amounts(row.held) },
  { title: "Usage", sort: "-share", cell: (row) => <Share part={row.share} /> },
  {
    title: "Registered",
    sort: "-registered",
    class: "nowrap",
    cell: (row) => <Time at={row.registered} />,
  },
];

export function FrameworkTable({ role }: { role?: string }) {
  const live = useLive<Page<Framework>>("frameworks", {
    ...useListParams(),
    state: route.use().params.state,
    role,
  });
  return (
    <Loaded live={live}>
      {(page) => (
        <PagedTable
          page={page}
          columns={FRAMEWORK_COLUMNS}
          rowKey={(row) => row.id}
          note={(row) => waitingNote(row.waiting)}
          empty={
            <Empty title="No active frameworks">
              Try <code>mesos-py run -- sleep 60</code>.
            </Empty>
          }
        />
      )}
    </Loaded>
  );
}

export const Frameworks = () => (
  <>
    <Header title="Frameworks">
      <Search label="Search frameworks" />
      <Choice
        name="state"
        label="State"
        options={[
          ["active", "Active"],
          ["completed", "Completed"],
          ["all", "All"],
        ]}
      />
    </Header>
    <Card>
      <FrameworkTable />
      <Legend terms={USAGE_TERMS} />
    </Card>
  </>
);

/** Link to a framework's own page. Frameworks choose this text, so other schemes are not links. */
function WebLink({ url }: { url: string }) {
  return /^https?:\/\//i.test(url) ? (
    <a href={url} target="_blank" rel="noopener noreferrer">
      {url}
    </a>
  ) : (
    <>{url}</>
  );
}

export function FrameworkPage() {
  const { id } = route.use().params;
  return (
    <Loaded title="Framework" live={useLive<Details>("framework", { id })}>
      {(framework) => (
        <>
          <Header
            title={framework.name}
            parent={["frameworks", "Frameworks"]}
            state={framework.state}
          >
            {framework.actions.includes("teardown") && (
              <Change
                change="teardown"
                params={{ id, revision: framework.revision }}
                label="Tear down"
                verb="Tear down framework"
                title={`Tear down ${framework.name}?`}
                danger
              />
            )}
          </Header>
          <Card>
            <Facts
              items={[
                ["ID", <Copyable text={framework.id} />],
                ["Roles", roles(framework)],
                ["User", framework.user],
                ["Principal", framework.principal],
                ["Host", framework.hostname],
                ["Registered", <Time at={framework.registered} />],
                ["Holds", amounts(framework.held)],
                ["Guaranteed", amounts(framework.guaranteed)],
                ["Usage", <Share part={framework.share} />],
                [
                  "Offers",
                  `${number(framework.offers)} open, ${number(framework.offers_sent)} sent`,
                ],
                ["Suppressed in", framework.suppressed.join(", ")],
                ["Web UI", framework.webui_url && <WebLink url={framework.webui_url} />],
                ["Labels", framework.labels.length > 0 && <Labels pairs={framework.labels} />],
              ]}
            />
          </Card>
          {framework.state !== "completed" && <Explanation framework={framework.id} />}
          {framework.needs.length > 0 && (
            <Card
              title="Declared needs"
              tools={
                framework.more_needs > 0 && <small>and {number(framework.more_needs)} more</small>
              }
            >
              <Table
                rows={framework.needs}
                columns={[
                  { title: "Name", cell: (row) => row.name || "–" },
                  { title: "Count", class: "number", cell: (row) => number(row.count) },
                  { title: "Resources", cell: (row) => row.resources },
                ]}
              />
            </Card>
          )}
          <TaskList filter={{ framework: framework.id }} />
        </>
      )}
    </Loaded>
  );
}
