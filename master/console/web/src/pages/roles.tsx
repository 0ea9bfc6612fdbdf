import { useLive } from "../api";
import {
  Card,
  Empty,
  Facts,
  Header,
  Legend,
  Loaded,
  RoleLink,
  Search,
  Share,
} from "../components/basics";
import { Change } from "../components/change";
import { Field } from "../components/dialog";
import { Explanation, waitingNote } from "../components/explanation";
import { PagedTable, Table, useListParams, type Column } from "../components/table";
import { amounts, duration, number } from "../format";
import { href, route } from "../router";
import { useSession } from "../session";
import type { Amounts, Page } from "../types";
import { FrameworkTable, USAGE_TERMS } from "./frameworks";

/** A field of every policy. The master lists them, so that the page cannot omit one. */
interface PolicyField {
  name: string;
  label: string;
  example: string;
  meaning: string;
  default: string;
}

/** One role's value of a field. `text` is what the role itself sets, as it would be typed. */
interface Setting {
  value: string;
  inherited_from: string | null;
  /** The limits of ancestors, which cover this role too. */
  shared: [role: string, limit: string][];
  planned: boolean;
  text: string;
}

type RolesPage = Page<Role> & { fields: PolicyField[] };

export interface Role {
  name: string;
  revision: string;
  may_change: boolean;
  weight: number;
  policy: Record<string, Setting>;
  guarantee: Amounts;
  limit: Amounts;
  held: Amounts;
  share: number;
  /** Null without `--usage-half-life`. Only the page of one role has `users`. */
  past: { half_life: number; mean: Amounts; users: { name: string; mean: Amounts }[] } | null;
  frameworks: number;
  waiting: string[] | null;
}

const NO_POLICY = "none";

function EditPolicy({ role, fields }: { role?: Role; fields: PolicyField[] }) {
  const { may } = useSession();
  if (!(role ? role.may_change : may.add_policy)) return null;
  const editable = fields.filter((field) => !role?.policy[field.name]!.planned);
  return (
    <Change
      change="set-policy"
      params={{ role: role?.name, revision: role?.revision ?? NO_POLICY }}
      label={role ? "Edit policy" : "Add policy"}
      verb="Save policy"
      title={role ? `Policy of ${role.name}` : "New role policy"}
    >
      <p class="quiet">
        An empty field has its default or inherited value.
        {editable.length < fields.length && " The plan sets the fields that are not shown."}
      </p>
      <div class="policy-fields">
        {!role && <Field label="Role" name="role" required />}
        {editable.map((field) => (
          <Field
            label={field.label}
            name={field.name}
            initial={role?.policy[field.name]!.text ?? field.default}
            hint={`e.g. ${field.example}`}
          />
        ))}
      </div>
      <label>
        <input type="checkbox" name="force" /> Force: allow guarantees above the cluster's capacity,
        and names that look misspelt
      </label>
    </Change>
  );
}

function Policy({ role, fields }: { role: Role; fields: PolicyField[] }) {
  const { may } = useSession();
  const plan = href("plan", { tab: may.check_plan ? "edit" : "", q: role.name });
  return (
    <Card title="Policy">
      <dl class="facts policy">
        {fields.map((field) => {
          const { value, inherited_from, shared, planned } = role.policy[field.name]!;
          return (
            <div>
              <dt>{field.label}</dt>
              <dd>
                <span class={value === "none" ? "quiet" : "set"}>{value}</span>
                {inherited_from && (
                  <>
                    , from <RoleLink name={inherited_from} />
                  </>
                )}
                {shared.map(([name, limit]) => (
                  <>
                    ; all of <RoleLink name={name} />: {limit}
                  </>
                ))}
                {planned && (
                  <>
                    , <a href={plan}>set by the plan</a>
                  </>
                )}
                <small>{field.meaning}</small>
              </dd>
            </div>
          );
        })}
      </dl>
    </Card>
  );
}

export const ROLE_COLUMNS: Column<Role>[] = [
  { title: "Role", sort: "name", cell: (row) => <RoleLink name={row.name} /> },
  { title: "Weight", sort: "-weight", class: "number", cell: (row) => number(row.weight) },
  {
    title: "Frameworks",
    sort: "-frameworks",
    class: "number",
    cell: (row) => number(row.frameworks),
  },
  { title: "Usage", sort: "-share", cell: (row) => <Share part={row.share} /> },
  { title: "Holds", class: "nowrap", cell: (row) => amounts(row.held) },
  { title: "Guarantee", class: "nowrap", cell: (row) => amounts(row.guarantee) },
  { title: "Limit", class: "nowrap", cell: (row) => amounts(row.limit) },
];

export function Roles() {
  const live = useLive<RolesPage>("roles", useListParams());
  const fields = live.data?.fields ?? [];
  const columns: Column<Role>[] = [
    ...ROLE_COLUMNS,
    { title: "Policy", class: "nowrap", cell: (row) => <EditPolicy role={row} fields={fields} /> },
  ];
  return (
    <>
      <Header title="Roles">
        <Search label="Search roles" />
        {live.data && <EditPolicy fields={fields} />}
      </Header>
      <Card>
        <Loaded live={live}>
          {(page) => (
            <PagedTable
              page={page}
              columns={columns}
              rowKey={(row) => row.name}
              note={(row) => waitingNote(row.waiting)}
              empty={
                <Empty title="No roles">A role appears once it has a framework or a policy.</Empty>
              }
            />
          )}
        </Loaded>
        <Legend
          terms={{
            Weight: "The size of its share, relative to its siblings.",
            ...USAGE_TERMS,
            Guarantee: "Its minimum share, for which other tasks are preempted at once.",
            Limit: "The most that it may hold.",
          }}
        />
      </Card>
    </>
  );
}

const PastUsage = ({ past }: { past: NonNullable<Role["past"]> }) => (
  <Card title="Past usage">
    <Facts
      items={[
        ["Mean with subroles", amounts(past.mean)],
        ["Half-life", duration(past.half_life)],
      ]}
    />
    {past.users.length > 0 && (
      <Table
        rows={past.users}
        columns={[
          { title: "User", cell: (row) => row.name || "–" },
          { title: "Mean", cell: (row) => amounts(row.mean) },
        ]}
      />
    )}
  </Card>
);

export function RolePage() {
  const { name = "" } = route.use().params;
  return (
    <Loaded title="Role" live={useLive<RolesPage>("roles", { name })}>
      {({ rows: [role], fields }) => (
        <>
          <Header title={name} parent={["roles", "Roles"]}>
            {role && <EditPolicy role={role} fields={fields} />}
          </Header>
          {!role ? (
            <Card>
              <Empty title="You may not view this role" />
            </Card>
          ) : (
            <>
              <Card>
                <Facts
                  items={[
                    ["Frameworks", number(role.frameworks)],
                    ["Usage", <Share part={role.share} />],
                    ["Holds", amounts(role.held)],
                  ]}
                />
              </Card>
              <Policy role={role} fields={fields} />
              {role.past && <PastUsage past={role.past} />}
              <Explanation role={name} />
              <Card title="Frameworks">
                <FrameworkTable role={name} />
              </Card>
            </>
          )}
        </>
      )}
    </Loaded>
  );
}
