// A task's command and usage, which come from its agent.
import { useLive } from "../api";
import { Card, Loaded } from "../components/basics";
import { Chart } from "../components/chart";
import { CopyButton } from "../components/copy";
import { amount, number, utilization } from "../format";
import type { Where } from "../logs/file";
import type { Task as WholeTask } from "../types";

type Task = Pick<WholeTask, "active" | "started" | "resources">;

/** A null sample is unknown. */
type Samples = (number | null)[];

/** Each part is null if the ACLs hide it. */
interface Details {
  command: { text: string; of_executor: boolean; truncated: boolean } | null;
  usage: {
    time: number[];
    cpus: number[];
    mem: number[];
    cpu_seconds: number;
    gpu: Samples;
    gpu_mem: Samples;
  } | null;
}

const Missing = ({ title, why }: { title: string; why: string }) => (
  <Card title={title}>
    <p class="quiet">{why}</p>
  </Card>
);

function Command({ command }: Pick<Details, "command">) {
  if (!command) return <Missing title="Command" why="You need the view_executors permission." />;
  const title = command.of_executor ? "Command of its executor" : "Command";
  if (!command.text) return <Missing title={title} why="It runs its image's default command." />;
  return (
    <Card
      title={title}
      tools={
        command.truncated ? (
          <small>Only the beginning is kept.</small>
        ) : (
          <CopyButton text={command.text} what="command" />
        )
      }
    >
      <pre class="log command" tabIndex={0}>
        {command.text}
      </pre>
    </Card>
  );
}

function Usage({ usage, task, shared }: Pick<Details, "usage"> & { task: Task; shared: boolean }) {
  if (!usage) return <Missing title="Usage" why="You need the view_containers permission." />;
  if (!usage.time.length)
    return (
      <Missing
        title="Usage"
        why={
          task.active
            ? "Its agent has not taken a sample yet."
            : "It ended before its agent took a sample."
        }
      />
    );
  const chart = (name: "cpus" | "mem", title: string, summary: string) => (
    <Card
      title={shared ? `${title} of its whole executor` : title}
      tools={<small>{summary}</small>}
    >
      <Chart
        label={`${title} over time`}
        times={usage.time}
        since={task.started ?? undefined}
        fractional
        format={(value) => amount(name, value)}
        series={[
          {
            label: shared ? "Allocated to the task" : "Allocated",
            color: "muted",
            style: "dashed",
            values: usage.time.map(() => task.resources[name] ?? 0),
          },
          { label: "Used", color: "second", style: "area", values: usage[name] },
        ]}
      />
    </Card>
  );
  const gpuChart = (
    title: string,
    label: string,
    values: Samples,
    format: (value: number) => string,
    top?: number,
  ) => {
    const known = values.filter((each) => each !== null);
    if (!known.length)
      return (
        !!task.resources.gpus && <Missing title={title} why="Unknown: its agent has no readings." />
      );
    return (
      <Card title={title} tools={<small>Highest sample: {format(Math.max(...known))}</small>}>
        <Chart
          label={`${title} over time`}
          times={usage.time}
          since={task.started ?? undefined}
          top={top}
          format={format}
          series={[{ label, color: "second", style: "area", values }]}
        />
      </Card>
    );
  };
  return (
    <div class="columns">
      {gpuChart("GPU use", "Mean of its GPUs", usage.gpu, utilization, 100)}
      {gpuChart("GPU memory", "Fullest GPU", usage.gpu_mem, (value) => amount("mem", value))}
      {chart("cpus", "CPUs", `${number(usage.cpu_seconds)} s of CPU time`)}
      {chart("mem", "Memory", `Highest sample: ${amount("mem", Math.max(...usage.mem))}`)}
    </div>
  );
}

export function TaskDetails(props: {
  where: Where;
  task: Task;
  shared: boolean;
  usageOnly?: boolean;
}) {
  const live = useLive<Details>("task-details", props.where);
  if (live.error && !live.data)
    return (
      <Missing
        title={props.usageOnly ? "Usage" : "Command and usage"}
        why={`Not available: ${live.error.message}`}
      />
    );
  return (
    <Loaded live={live}>
      {({ command, usage }) => (
        <>
          {!props.usageOnly && <Command command={command} />}
          <Usage usage={usage} task={props.task} shared={props.shared} />
        </>
      )}
    </Loaded>
  );
}
