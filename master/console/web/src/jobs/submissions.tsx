// Lists of submissions. Unlike the job list, they include unnamed work that has ended.
import { useLive } from "../api";
import { Badge, Card, Empty, Header, Loaded, NameLink, Search, Time } from "../components/basics";
import { PagedTable, Table, useListParams, type Column } from "../components/table";
import { amounts, stateCounts } from "../format";
import { href, type Params } from "../router";
import type { Page } from "../types";
import type { Submission } from "./types";

type Row = Submission & { run_counts: Record<string, number> };

// The job scheduler builds the whole list for each request.
const POLL_MS = 6000;

export const SUBMISSION_COLUMNS: Column<Row>[] = [
  {
    title: "Job",
    sort: "-number",
    cell: ({ number, name, job }) => (
      <NameLink name={`#${number} ${name}`} to={href("job", { name: job, number })} />
    ),
  },
  { title: "State", cell: (row) => <Badge state={row.run_state} /> },
  {
    title: "Ended",
    sort: "-ended",
    class: "nowrap",
    cell: (row) => <Time at={row.end_time ?? null} />,
  },
  {
    title: "Indices",
    cell: (row) => stateCounts(row.run_counts),
  },
  {
    title: "Command",
    cell: ({ command }) => (
      <code class="name" title={command}>
        {command}
      </code>
    ),
  },
  { title: "Resources of each", class: "nowrap", cell: (row) => amounts(row.resources) },
  { title: "Owner", cell: (row) => row.owner ?? row.user },
];

const useSubmissions = (params: Params) =>
  useLive<Page<Row>>("submissions", params, undefined, POLL_MS);

export const Submissions = () => (
  <>
    <Header title="Submissions">
      <Search label="Search submissions" />
    </Header>
    <Card>
      <Loaded live={useSubmissions(useListParams())}>
        {(page) => (
          <PagedTable
            page={page}
            columns={SUBMISSION_COLUMNS}
            rowKey={(row) => String(row.number)}
            empty={<Empty title="No submissions in the last 7 days" />}
          />
        )}
      </Loaded>
    </Card>
  </>
);

export function RecentlyEnded({ owner }: { owner: string | null }) {
  const { data } = useSubmissions({
    owner: owner ?? "",
    active: "false",
    sort: "-ended",
    limit: 3,
  });
  if (!data?.total) return null;
  return (
    <>
      <div class="card-header subsection">
        <h3>Recently ended</h3>
        <a href={href("submissions", { q: owner ?? "" })}>All submissions</a>
      </div>
      <Table
        rows={data.rows}
        columns={SUBMISSION_COLUMNS.filter(
          ({ title }) => !["Command", owner && "Owner"].includes(title),
        )}
      />
    </>
  );
}
