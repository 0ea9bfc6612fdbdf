// The table of an agent's devices.
import { Badge, Card, NameLink } from "../components/basics";
import { Change } from "../components/change";
import { Field } from "../components/dialog";
import { Table, type Column } from "../components/table";
import { deviceMemory, utilization } from "../format";
import { href } from "../router";
import type { Device, Ref } from "../types";

export interface DeviceRow extends Device {
  state: string;
  problem: string;
  actions: string[];
  revision: string;
  tasks: { framework: string; id: string }[];
}

const COLUMNS: Column<DeviceRow>[] = [
  { title: "Index", cell: (row) => row.index || "–" },
  {
    title: "Device",
    cell: (row) => (
      <>
        <div>{row.model}</div>
        <small>{row.name}</small>
      </>
    ),
  },
  { title: "State", cell: (row) => <Badge state={row.state} /> },
  { title: "Use", class: "number", cell: (row) => utilization(row.utilization) },
  { title: "Memory", class: "number", cell: (row) => deviceMemory(row) || "unknown" },
  {
    title: "Tasks",
    cell: (row) =>
      row.tasks.map((task) => (
        <div>
          <NameLink name={task.id} to={href("task", task)} />
        </div>
      )),
  },
];

function Actions({ agent, row }: { agent: Ref; row: DeviceRow }) {
  const name = `device ${row.index || row.name}`;
  const dialog = (label: string) => ({
    label,
    name: `${label} ${name}`,
    verb: `${label} device`,
    title: `${label} ${name} of ${agent.name}?`,
    params: { id: agent.id, device: row.name, revision: row.revision },
  });
  return (
    <div class="actions">
      {row.actions.includes("return-device") && (
        <Change change="return-device" {...dialog("Return")} />
      )}
      {row.actions.includes("withhold-device") && (
        <Change change="withhold-device" {...dialog("Withhold")}>
          <Field label="Reason, which all users see" name="reason" />
        </Change>
      )}
    </div>
  );
}

export function Devices(props: { agent: Ref; rows: DeviceRow[] }) {
  const actions: Column<DeviceRow> = {
    title: "Actions",
    class: "number",
    cell: (row) => <Actions agent={props.agent} row={row} />,
  };
  const hasActions = props.rows.some((row) => row.actions.length);
  return (
    <Card title="Devices">
      <Table
        rows={props.rows}
        rowKey={(row) => row.name}
        note={(row) => row.problem}
        columns={hasActions ? [...COLUMNS, actions] : COLUMNS}
      />
    </Card>
  );
}
