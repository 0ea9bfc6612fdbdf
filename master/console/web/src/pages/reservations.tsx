import {
  AgentLink,
  Badge,
  Empty,
  FrameworkLink,
  Header,
  Labels,
  RoleLink,
  Search,
} from "../components/basics";
import { Copyable } from "../components/copy";
import type { Column } from "../components/table";
import type { Ref } from "../types";
import { List } from "./activity";

interface Reservation {
  agent: Ref;
  agent_state: string;
  role: string;
  kind: string;
  principal: string | null;
  labels: [string, string][];
  resources: string;
  allocated: string;
  frameworks: Ref[];
}

interface Volume extends Reservation {
  volume: {
    volume_id: string;
    container_path: string;
    principal: string | null;
    read_only: boolean;
  };
}

const OWNER: Column<Reservation>[] = [
  { title: "Role", sort: "role", cell: (row) => <RoleLink name={row.role} /> },
  {
    title: "Agent",
    sort: "agent",
    cell: (row) => (
      <>
        <AgentLink to={row.agent} />{" "}
        {row.agent_state !== "active" && <Badge state={row.agent_state} />}
      </>
    ),
  },
];

const USED_BY: Column<Reservation> = {
  title: "Used by",
  cell: (row) =>
    row.frameworks.length
      ? row.frameworks.map((each) => (
          <div>
            <FrameworkLink to={each} />
          </div>
        ))
      : row.allocated
        ? "(hidden)"
        : "–",
};

export const Reservations = () => (
  <>
    <Header title="Reservations">
      <Search label="Search reservations" />
    </Header>
    <List<Reservation>
      name="reservations"
      note={(row) => row.labels.length > 0 && <Labels pairs={row.labels} />}
      columns={[
        ...OWNER,
        { title: "Type", cell: (row) => row.kind },
        { title: "Reserved", cell: (row) => row.resources },
        { title: "Allocated", cell: (row) => row.allocated || "–" },
        USED_BY,
        { title: "Reserved by", cell: (row) => row.principal ?? "–" },
      ]}
    >
      <Empty title="No reservations">
        Set resources aside for a role with <code>mesos-py reserve</code>.
      </Empty>
    </List>
  </>
);

export const Volumes = () => (
  <>
    <Header title="Volumes">
      <Search label="Search volumes" />
    </Header>
    <List<Volume>
      name="volumes"
      columns={[
        { title: "Volume", cell: (row) => <Copyable text={row.volume.volume_id} /> },
        ...OWNER,
        { title: "Size", class: "nowrap", cell: (row) => row.resources },
        {
          title: "Path",
          cell: ({ volume }) => volume.container_path + (volume.read_only ? " (read-only)" : ""),
        },
        USED_BY,
        { title: "Created by", cell: (row) => row.volume.principal ?? "–" },
      ]}
    >
      <Empty title="No persistent volumes">
        Create one on reserved disk with <code>mesos-py volume create</code>.
      </Empty>
    </List>
  </>
);
