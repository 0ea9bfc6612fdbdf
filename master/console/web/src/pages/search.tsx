import { useLive } from "../api";
import { Card, Empty, Header, Loaded, Search } from "../components/basics";
import { Table, type Column } from "../components/table";
import { number } from "../format";
import { href, route, type Params } from "../router";
import { RUN_COLUMNS } from "../runs/list";
import type { Page, Session } from "../types";
import { agentColumns } from "./agents";
import { FRAMEWORK_COLUMNS } from "./frameworks";
import { ROLE_COLUMNS } from "./roles";
import { HistoryTable, TASK_COLUMNS } from "./tasks";

function Results<Row>(props: { title: string; columns: Column<Row>[]; params: Params }) {
  const name = props.title.toLowerCase();
  const live = useLive<Page<Row>>(name, { ...props.params, limit: 5 });
  const total = live.data?.total ?? 0;
  return (
    <Card
      title={props.title}
      tools={total > 5 && <a href={href(name, props.params)}>All {number(total)}</a>}
    >
      <Loaded live={live}>
        {(page) =>
          total ? (
            <Table rows={page.rows} columns={props.columns} />
          ) : (
            <p class="quiet">No {name} match.</p>
          )
        }
      </Loaded>
    </Card>
  );
}

export function SearchPage({ session }: { session: Session }) {
  const { q } = route.use().params;
  return (
    <>
      <Header title="Search">
        <Search label="Search text" />
      </Header>
      {q ? (
        <>
          {session.jobs && <Results title="Runs" columns={RUN_COLUMNS} params={{ q }} />}
          <Results title="Tasks" columns={TASK_COLUMNS} params={{ q }} />
          <Results title="Frameworks" columns={FRAMEWORK_COLUMNS} params={{ q, state: "all" }} />
          <Results title="Agents" columns={agentColumns(session)} params={{ q }} />
          <Results title="Roles" columns={ROLE_COLUMNS} params={{ q }} />
          <Card title="Task history">
            <HistoryTable key={q} filter={{ q, limit: 5 }} />
          </Card>
        </>
      ) : (
        <Card>
          <Empty title="Type part of a name or an ID" />
        </Card>
      )}
    </>
  );
}
