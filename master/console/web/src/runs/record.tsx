// What made a run's results, as in `mesos-py job record`.
import { Card, Facts, Labels, NameLink, Time } from "../components/basics";
import { CopyButton } from "../components/copy";
import { Table } from "../components/table";
import { now, period, plural } from "../format";
import { href, runParams } from "../router";
import type { Attempt, Run, RunRecord } from "./types";

export const RunLink = ({ name }: { name: string }) => (
  <a href={href("run", runParams(name))}>#{name}</a>
);

const SBATCH_OPTIONS = ["array", "chdir", "output", "error", "partition", "comment"];

export function Origin({ run, record }: { run: Run; record?: RunRecord }) {
  const { git, grid } = run;
  const command = record?.command ?? run.command;
  const options = Object.entries(run.details ?? {}).filter(([name]) =>
    SBATCH_OPTIONS.includes(name),
  );
  const env = Object.entries(record?.env ?? {});
  const values = Object.entries(grid ?? {}).map(([name, all]): [string, string] => [
    name,
    all.join(","),
  ]);
  return (
    <Card title="Record" tools={command && <CopyButton text={command} what="command" />}>
      {command && (
        <pre class="log command" tabIndex={0}>
          {command}
        </pre>
      )}
      <Facts
        items={[
          ["Grid", grid && <Labels pairs={values} />],
          [
            "Commit",
            git && git.commit.slice(0, 12) + (git.changed ? " with uncommitted changes" : ""),
          ],
          ["Repeats", run.rerun_of && <RunLink name={run.rerun_of} />],
          ["Starts with the outputs of", run.outputs_from && <RunLink name={run.outputs_from} />],
          ["Declared outputs", record?.outputs?.join(", ")],
          ["Image", [record?.image, record?.image_digest].filter(Boolean).join(" ")],
          ["Python", record?.python],
          ["Options of sbatch", options.length > 0 && <Labels pairs={options} />],
          ["Variables", env.length > 0 && <Labels pairs={env} />],
        ]}
      />
      {record?.packages && (
        <details>
          <summary>{plural(record.packages.length, "installed package")}</summary>
          <pre class="log" tabIndex={0}>
            {record.packages.join("\n")}
          </pre>
        </details>
      )}
    </Card>
  );
}

export const Attempts = ({ attempts }: { attempts: Attempt[] }) => (
  <Card title="Attempts">
    <Table
      rows={attempts}
      rowKey={(row) => row.task_id}
      columns={[
        {
          title: "Task",
          cell: (row) => (
            <NameLink
              name={`Attempt ${attempts.indexOf(row) + 1}`}
              to={href("task", { id: row.task_id })}
            />
          ),
        },
        {
          title: "Hosts",
          cell: (row) =>
            row.hosts
              .map(({ name, gpu_model }) => (gpu_model ? `${name} (${gpu_model})` : name))
              .join(", "),
        },
        { title: "Started", class: "nowrap", cell: (row) => <Time at={row.start_time} /> },
        {
          title: "Run time",
          class: "number",
          cell: (row) => period((row.end_time ?? now()) - row.start_time),
        },
        { title: "Ended by", cell: (row) => row.cause ?? "–" },
      ]}
    />
  </Card>
);
