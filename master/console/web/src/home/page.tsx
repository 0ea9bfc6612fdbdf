import { useLive } from "../api";
import { Card, Empty, Header, Loaded, Notice } from "../components/basics";
import { PagedTable, useListParams } from "../components/table";
import { amount } from "../format";
import { RecentlyEnded } from "../runs/list";
import { agentColumns, agentNote } from "../pages/agents";
import { route } from "../router";
import type { Agent, Page, Session } from "../types";
import { Gpus } from "./gpus";
import { OutageList } from "./outages";
import type { HomeData } from "./types";
import { WorkTable } from "./work";

const Cpus = ({ session }: { session: Session }) => (
  <Card title="CPUs">
    <Loaded live={useLive<Page<Agent>>("agents", { ...useListParams(), limit: 10 })}>
      {(page) => (
        <PagedTable
          page={page}
          columns={agentColumns(session).filter((each) => each.title !== "Registered")}
          rowKey={(row) => row.id}
          note={agentNote}
          empty={
            <Empty title="No agent is registered">
              Start the agent of a server that you have set up, or add one with{" "}
              <code>mesos-py agent --master HOST:PORT</code>.
            </Empty>
          }
        />
      )}
    </Loaded>
  </Card>
);

const MyWork = ({ data }: { data: HomeData }) => (
  <Card title="My work" tools={!data.me && <small>Without logins, this is all work.</small>}>
    {data.mine.total ? (
      <WorkTable entries={data.mine} own={!!data.me} />
    ) : (
      <p class="quiet">
        You have no running or waiting work. Try <code>mesos-py run -- echo hello</code>.
      </p>
    )}
    <RecentlyEnded owner={data.me} />
  </Card>
);

const freeText = ({ free, total }: HomeData) =>
  Object.entries({ gpus: "GPUs", cpus: "CPUs", mem: "memory" })
    .filter(([name]) => total[name])
    .map(
      ([name, noun]) => `${amount(name, free[name] ?? 0)} of ${amount(name, total[name]!)} ${noun}`,
    )
    .join(" · ");

export const Home = ({ session }: { session: Session }) => (
  <Loaded title="Home" live={useLive<HomeData>("home", { offset: route.use().params.offset })}>
    {(data) => (
      <>
        <Header title="Home">
          {freeText(data) && <span class="quiet">Free: {freeText(data)}</span>}
        </Header>
        {data.gaps.map((text) => (
          <Notice>This page is incomplete: {text}.</Notice>
        ))}
        {data.outages.rows.length > 0 && <OutageList outages={data.outages} />}
        {data.hosts.total ? <Gpus data={data} /> : <Cpus session={session} />}
        <MyWork data={data} />
        <Card
          title="Queue"
          tools={data.restricted && <small>This shows only the work that you may view.</small>}
        >
          {data.waiting.total ? (
            <WorkTable entries={data.waiting} />
          ) : (
            <p class="quiet">Nothing is waiting.</p>
          )}
        </Card>
        {data.others.total > 0 && (
          <Card title="Running work of other users">
            <WorkTable entries={data.others} />
          </Card>
        )}
      </>
    )}
  </Loaded>
);
