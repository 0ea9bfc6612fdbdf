import { useLive } from "../api";
import { Badge, Card, Empty, Loaded, stateOf, Time } from "../components/basics";
import { CopyButton } from "../components/copy";
import { Table } from "../components/table";
import { duration, now, number } from "../format";
import { href, route } from "../router";
import { DownloadResults } from "../runs/download";
import { Repeat, RollBack } from "./actions";
import type { History, Run, Status, Version } from "./types";

const hasRun = (run: Run) => !["missed", "skipped"].includes(run.state);

/** Whether a run has a start time and a run time to show. */
export const hasStarted = (run: Run) =>
  run.has_launched && !["held", "waiting", "starting"].includes(run.run_state ?? "");

function RunLink({ job, run }: { job: Status; run: Run }) {
  if (!hasRun(run)) return <>{run.run ? `Run ${run.run}` : "–"}</>;
  const from = run.state === "running" ? "" : "history";
  return <a href={href("tasks", { from, q: `${job.task_prefix}${run.run}.` })}>Run {run.run}</a>;
}

export const Runs = ({ job }: { job: Status }) => (
  <Card title="Runs">
    {job.runs.length === 0 ? (
      <Empty title="This job has not run yet" />
    ) : (
      <Table
        rows={job.runs}
        rowKey={(row) => `${row.run} ${row.scheduled_time}`}
        note={(row) =>
          [row.failed_indices && `Failed instances: ${row.failed_indices}`, row.message]
            .filter(Boolean)
            .join(" · ")
        }
        columns={[
          { title: "Run", class: "nowrap", cell: (row) => <RunLink job={job} run={row} /> },
          {
            title: "State",
            class: "nowrap",
            cell: (row) => (
              <>
                <Badge state={stateOf(row)} /> {row.times > 1 && `${number(row.times)} times`}
              </>
            ),
          },
          {
            title: "Succeeded",
            class: "nowrap",
            cell: (row) =>
              hasRun(row) ? `${number(row.succeeded)} of ${number(row.instances)}` : "–",
          },
          { title: "Version", cell: (row) => row.version },
          { title: "Cause", cell: (row) => row.cause },
          { title: "Scheduled", class: "nowrap", cell: (row) => <Time at={row.scheduled_time} /> },
          {
            title: "Started",
            class: "nowrap",
            cell: (row) => <Time at={hasStarted(row) ? row.start_time : null} />,
          },
          {
            title: "Run time",
            class: "number",
            cell: (row) =>
              hasStarted(row) && row.start_time
                ? duration((row.end_time ?? now()) - row.start_time)
                : "–",
          },
          {
            title: "Actions",
            class: "number",
            cell: (row) => (
              <div class="actions">
                {row.has_launched && (
                  <DownloadResults
                    params={{ name: job.name, run: row.run! }}
                    name={`Download results of run ${row.run}`}
                  />
                )}
                {job.repeatable.includes(row.run!) && <Repeat job={job} run={row.run!} />}
              </div>
            ),
          },
        ]}
      />
    )}
  </Card>
);

const shown = (value: unknown) => (value === null ? "(unset)" : JSON.stringify(value));

const differences = ({ diff }: Version) =>
  !!diff?.length && (
    <ul class="findings">
      {diff.map((each) => (
        <li>
          <code>{each.field}</code> <del>{shown(each.old)}</del> → <ins>{shown(each.new)}</ins>
        </li>
      ))}
    </ul>
  );

export const Versions = ({ job }: { job: Status }) => (
  <Card>
    <Loaded live={useLive<History>("job-history", { name: job.name })}>
      {({ versions }) => (
        <Table
          rows={versions}
          rowKey={(row) => String(row.version)}
          note={differences}
          columns={[
            {
              title: "Version",
              class: "nowrap",
              cell: ({ version }) => (
                <a href={href("job", { name: job.name, tab: "definition", version })}>
                  Version {version}
                </a>
              ),
            },
            {
              title: "State",
              class: "nowrap",
              cell: (row) => (
                <>
                  {row.version === job.version && <Badge state="current" />}{" "}
                  {row.stable && <Badge state="stable" />}
                </>
              ),
            },
            { title: "Created", class: "nowrap", cell: (row) => <Time at={row.time} /> },
            { title: "Author", cell: (row) => row.author || "–" },
            { title: "Cause", cell: (row) => row.cause },
            {
              title: "Actions",
              class: "number",
              cell: (row) =>
                job.restorable.includes(row.version) && (
                  <RollBack job={job} version={row.version} />
                ),
            },
          ]}
        />
      )}
    </Loaded>
  </Card>
);

export const Events = ({ job }: { job: Status }) => (
  <Card>
    <Loaded live={useLive<History>("job-history", { name: job.name })}>
      {({ events }) =>
        events.length === 0 ? (
          <Empty title="No events" />
        ) : (
          <ol class="events">
            {events.map((each) => (
              <li>
                <Time at={each.time} /> <span>{each.message}</span>
              </li>
            ))}
          </ol>
        )
      }
    </Loaded>
  </Card>
);

export function Definition({ job }: { job: Status }) {
  const version = route.use().params.version ?? job.version;
  // A stored version never changes, so polling only recovers from errors.
  const live = useLive<{ version: number; text: string }>(
    "job-definition",
    { name: job.name, version },
    undefined,
    30_000,
  );
  return (
    <Loaded live={live}>
      {({ version, text }) => (
        <Card title={`Version ${version}`} tools={<CopyButton text={text} what="definition" />}>
          <pre class="log" tabIndex={0}>
            {text}
          </pre>
        </Card>
      )}
    </Loaded>
  );
}
