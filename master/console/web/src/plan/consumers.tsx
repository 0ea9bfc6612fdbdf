import { useLive } from "../api";
import { Bar, Card, Choice, Empty, Legend, Loaded, Notice, Search } from "../components/basics";
import { PagedTable, useListParams, type Column } from "../components/table";
import { amounts, number, plural } from "../format";
import { href, route } from "../router";
import type { Amounts, Page } from "../types";

type Quantity =
  "owned" | "limit" | "used" | "own" | "share" | "borrow" | "lent" | "target" | "want";

interface Consumer extends Record<Quantity, Amounts> {
  path: string;
  leaf: boolean;
  share_ratio: number;
  wants_all: boolean;
  reason: string;
}

interface Status extends Page<Consumer> {
  group: string;
  /** The consumer that owns the group's hosts, if any, and the first of their names. */
  owner: string;
  hosts: string[];
  groups: { name: string; agents: number; capacity: Amounts }[];
  warnings: string[];
}

const TERMS = {
  Used: "What its tasks, reservations and open offers hold now.",
  Target: "What it should hold at the current demand.",
  Want: "What it holds and asks for; max takes all it can get.",
  Owned: "What the plan sets aside for it.",
  Lent: "What it owns and others are using.",
  Borrowed: "What it uses and others own.",
  Ratio: "Its weight in sharing what nobody owns.",
  Limit: "The most that it may hold.",
};

/** Show a path as its last part, indented by its depth, unless a search hides its parents. */
export function Indented({ path }: { path: string }) {
  const parts = route.use().params.q ? [path] : path.split("/");
  const name = parts.at(-1) === "." ? "(own frameworks)" : parts.at(-1);
  return (
    <span style={{ marginLeft: `${1.1 * (parts.length - 1)}rem` }} title={path}>
      {name}
    </span>
  );
}

/** Draw the resource of which the consumer has the largest part. */
function Holdings({ row, capacity }: { row: Consumer; capacity: Amounts }) {
  const part = (key: Quantity, name: string) => (row[key][name] ?? 0) / (capacity[name] || 1);
  const size = (name: string) => Math.max(part("used", name), part("target", name));
  const [name = ""] = Object.keys(capacity).sort((a, b) => size(b) - size(a));
  const kinds = ["own", "share", "borrow"] as const;
  return (
    <div title={kinds.map((kind) => `${kind}: ${amounts(row[kind])}`).join("; ")}>
      <Bar parts={kinds.map((kind) => [kind, part(kind, name)])} mark={part("target", name)} />
    </div>
  );
}

function columns(capacity: Amounts): Column<Consumer>[] {
  const quantity = (title: string, key: Quantity): Column<Consumer> => ({
    title,
    class: "number",
    cell: (row) =>
      key === "want" && row.wants_all
        ? "max"
        : amounts(row[key])
            .split(", ")
            .map((each) => <div>{each}</div>),
  });
  return [
    {
      title: "Consumer",
      class: "nowrap",
      cell: ({ path }) =>
        path.startsWith("(") ? (
          path
        ) : (
          <a href={href("role", { name: path.replace(/\/\.$/, "") })}>
            <Indented path={path} />
          </a>
        ),
    },
    { title: "Holdings", class: "wide", cell: (row) => <Holdings row={row} capacity={capacity} /> },
    quantity("Used", "used"),
    quantity("Target", "target"),
    quantity("Want", "want"),
    quantity("Owned", "owned"),
    quantity("Lent", "lent"),
    quantity("Borrowed", "borrow"),
    { title: "Ratio", class: "number", cell: (row) => number(row.share_ratio) },
    quantity("Limit", "limit"),
  ];
}

export function Consumers() {
  const live = useLive<Status>("plan", { ...useListParams(), group: route.use().params.group });
  return (
    <Loaded live={live}>
      {(status) => {
        const { capacity, agents } = status.groups.find((each) => each.name === status.group)!;
        const size =
          capacity.slots === undefined ? amounts(capacity) : plural(capacity.slots, "slot");
        const tools = (
          <div class="actions">
            <Search label="Search consumers" />
            {status.groups.length > 1 && (
              <Choice
                name="group"
                label="Group"
                options={status.groups.map((each) => [each.name, each.name])}
              />
            )}
          </div>
        );
        return (
          <>
            {status.warnings.map((each) => (
              <Notice>{each}</Notice>
            ))}
            <Card
              title={`Group ${status.group}: ${size} on ${plural(agents, "agent")}`}
              tools={tools}
            >
              {status.owner && (
                <p class="quiet">
                  Hosts owned by {status.owner}: {status.hosts.join(", ")}
                  {agents > status.hosts.length && ` and ${agents - status.hosts.length} more`}
                </p>
              )}
              <PagedTable
                page={status}
                columns={columns(capacity)}
                rowKey={(row) => row.path}
                note={(row) => row.reason && `Why not more: ${row.reason}`}
                empty={<Empty title="The plan has no consumers" />}
              />
              <div class="legend">
                <i class="own" /> owned <i class="share" /> shared <i class="borrow" /> borrowed{" "}
                <i class="mark" /> target
              </div>
              <Legend terms={TERMS} />
            </Card>
          </>
        );
      }}
    </Loaded>
  );
}
