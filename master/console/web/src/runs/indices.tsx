// The table of a sweep's indices.
import { Badge, Bar, Card, Choice, Empty, Labels, Search, TimeLeft } from "../components/basics";
import { PagedTable, type Column } from "../components/table";
import { now, number, period } from "../format";
import { usageColumns } from "../jobs/usage";
import { href, route } from "../router";
import type { Index, Run } from "./types";

/** Show how long an index has run, and how much time it has left. */
export function RunTime({ row }: { row: Index }) {
  if (!row.start_time || row.run_state === "starting") return <>–</>;
  return (
    <>
      {period((row.end_time ?? now()) - row.start_time)}
      {row.limit_time && (
        <>
          , <TimeLeft until={row.limit_time} />
        </>
      )}
    </>
  );
}

export const noteOf = (row: Index) =>
  (row.run_state !== "succeeded" && row.message) ||
  (row.previous_message && `Its last attempt ended: ${row.previous_message}`);

/** Name an index. In a Slurm array, "41_7" would mean the task ID 7, which may be another index. */
export const indexName = (run: Run, index: number) =>
  run.details?.array ? `${run.number}, index ${index}` : `${run.number}_${index}`;

export const exitText = (row: Index) => row.exit_code ?? (row.signal && `signal ${row.signal}`);

const PARAMETERS: Column<Index> = {
  title: "Parameters",
  cell: (row) => <Labels pairs={Object.entries(row.parameters ?? {})} />,
};

export function Indices({ run }: { run: Run }) {
  const { state } = route.use().params;
  const link = (row: Index, tab?: string) =>
    href("run", { number: run.number, index: row.index, tab });
  const nameOf = (row: Index) => indexName(run, row.index);
  // Keep the selected state as a choice when its last index has moved on.
  const counts = { ...(state ? { [state]: 0 } : {}), ...run.run_counts };
  const share = (name: string) => (run.run_counts[name] ?? 0) / run.count;
  return (
    <Card
      title="Indices"
      tools={
        <div class="actions">
          <Search label="Search indices" />
          <Choice
            name="state"
            label="State"
            options={[
              ["", `All ${number(run.count)}`],
              ...Object.entries(counts).map(([name, count]): [string, string] => [
                name,
                `${number(count)} ${name}`,
              ]),
            ]}
          />
        </div>
      }
    >
      <Bar
        parts={[
          ["allocated", share("succeeded")],
          ["failed", share("failed")],
        ]}
      />
      <PagedTable<Index>
        page={run.records}
        rowKey={(row) => String(row.index)}
        note={noteOf}
        empty={<Empty title="No indices" />}
        columns={[
          { title: "Index", class: "nowrap", cell: (row) => <a href={link(row)}>{nameOf(row)}</a> },
          ...(run.grid ? [PARAMETERS] : []),
          { title: "State", cell: (row) => <Badge state={row.run_state} /> },
          {
            title: "Logs",
            cell: (row) =>
              (row.task_id || row.restarts) && (
                <div class="links">
                  {["stdout", "stderr"].map((tab) => (
                    <a href={link(row, tab)} aria-label={`${tab} of ${nameOf(row)}`}>
                      {tab}
                    </a>
                  ))}
                </div>
              ),
          },
          { title: "Exit code", cell: (row) => exitText(row) ?? "–" },
          { title: "Host", cell: (row) => row.hosts?.join(", ") ?? "–" },
          { title: "Run time", class: "nowrap", cell: (row) => <RunTime row={row} /> },
          ...usageColumns(run.records.rows),
        ]}
      />
    </Card>
  );
}
