// The results of a submission's indices, which remain after its job has been deleted.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useLive } from "../api";
import { Badge, Card, Facts, Header, Labels, Loaded, Notice, Time } from "../components/basics";
import { Pager, Table, type Column } from "../components/table";
import { amounts, number, period } from "../format";
import { href } from "../router";
import type { Page } from "../types";
import type { Origin, Submission, Usage } from "./types";
import { usageColumns } from "./usage";

interface Result extends Usage {
  index: number;
  run_state: string;
  exit_code?: number;
  signal?: string;
  hosts?: string[];
  task_id?: string;
  start_time?: number;
  end_time?: number;
  message?: string;
  parameters?: Record<string, string>;
}

type Details = Submission & { records: Page<Result>; covered: number };

function IndexLink({ row, framework }: { row: Result; framework?: string }) {
  const id = row.task_id;
  if (!id) return <>Index {row.index}</>;
  const to = framework
    ? href("task", { framework, id })
    : href("tasks", { from: "history", q: id });
  return <a href={to}>Index {row.index}</a>;
}

const PARAMETERS: Column<Result> = {
  title: "Parameters",
  cell: (row) => <Labels pairs={Object.entries(row.parameters ?? {})} />,
};

/** The facts that say what a submission runs. */
export const originFacts = ({ command, git, rerun_of }: Origin): [string, ComponentChildren][] => [
  ["Command", command && <code>{command}</code>],
  ["Commit", git && git.commit.slice(0, 12) + (git.changed ? " with uncommitted changes" : "")],
  ["Repeats", rerun_of],
];

export function Results(props: { number: number; framework?: string }) {
  const [offset, setOffset] = useState(0);
  return (
    <Loaded live={useLive<Details>("submission", { number: props.number, offset })}>
      {({ records, covered, count, grid }) =>
        records.total > 0 && (
          <Card title={grid ? "Grid" : "Results"}>
            {covered < count && (
              <Notice>
                This table covers the first {number(covered)} of {number(count)} indices.
              </Notice>
            )}
            <Table<Result>
              rows={records.rows}
              rowKey={(row) => String(row.index)}
              note={(row) => row.run_state !== "succeeded" && row.message}
              columns={[
                {
                  title: "Task",
                  class: "nowrap",
                  cell: (row) => <IndexLink row={row} framework={props.framework} />,
                },
                ...(grid ? [PARAMETERS] : []),
                { title: "State", cell: (row) => <Badge state={row.run_state} /> },
                { title: "Exit code", cell: (row) => row.exit_code ?? row.signal ?? "–" },
                { title: "Host", cell: (row) => row.hosts?.join(", ") ?? "–" },
                {
                  title: "Run time",
                  class: "number",
                  cell: (row) =>
                    row.start_time && row.end_time ? period(row.end_time - row.start_time) : "–",
                },
                ...usageColumns(records.rows),
              ]}
            />
            <Pager {...records} total={Math.max(records.total, offset + 1)} onMove={setOffset} />
          </Card>
        )
      }
    </Loaded>
  );
}

/** The page of a submission whose job has been deleted or replaced. */
export const PastSubmission = (props: { number: string }) => (
  <Loaded title="Job" live={useLive<Details>("submission", { number: props.number, limit: 1 })}>
    {(found) => (
      <>
        <Header
          title={found.name}
          parent={["submissions", "Submissions"]}
          state={found.run_state}
        />
        <Card>
          <Facts
            items={[
              ["Number", found.number],
              ...originFacts(found),
              ["Resources of each task", amounts(found.resources)],
              ["Owner", found.owner ?? found.user],
              ["Ended", <Time at={found.end_time ?? null} />],
            ]}
          />
          {found.end_time && (
            <p class="progress">
              Its job has been deleted. To repeat it, run{" "}
              <code>mesos-py job rerun {found.number}</code>.
            </p>
          )}
        </Card>
        <Results number={found.number} />
      </>
    )}
  </Loaded>
);
