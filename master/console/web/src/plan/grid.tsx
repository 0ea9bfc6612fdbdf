// Consumers by intervals, with the values as the file has them.
import { useState } from "preact/hooks";
import { Empty } from "../components/basics";
import { Pager } from "../components/table";
import { amounts } from "../format";
import { route, update } from "../router";
import type { Balance, Problem } from "../types";
import { Indented } from "./consumers";
import { isError } from "./review";

export interface GridData {
  consumers: string[];
  intervals: { name: string; when: string }[];
  groups: string[];
  cells: [consumer: string, interval: string, group: string, values: Record<string, string>][];
}

export type Edit = Record<string, string>;

const PAGE_SIZE = 25;
const SWITCHES = ["lend", "borrow"];
const DEFAULTS: Record<string, string> = {
  owned: "0",
  share_ratio: "1",
  lend: "false",
  borrow: "false",
};

/** The settings that each choice of columns shows, with their headings. */
export const COLUMN_SETS: Record<string, Record<string, string>> = {
  shares: { owned: "Owned", share_ratio: "Ratio", lend: "Lend", borrow: "Borrow" },
  hosts: { owned_hosts: "Owned hosts", lend: "Lend", borrow: "Borrow" },
  limits: {
    limit: "Limit",
    share_limit: "Share limit",
    lend_limit: "Lend limit",
    borrow_limit: "Borrow limit",
  },
  reclaim: { rank: "Rank", reclaim_grace: "Grace", min_run: "Min run", share_priority: "Priority" },
};

interface CellProps {
  label: string;
  setting: string;
  value: string;
  /** What applies if the cell is empty. */
  inherited: string;
  problem?: Problem;
  /** Resolves when the edit is in the draft, or has failed. */
  onChange: (value: string) => Promise<void>;
}

function Cell({ label, setting, value, inherited, problem, onChange }: CellProps) {
  // The cell differs from the draft only while the user types, and until the master has answered.
  const [typed, setTyped] = useState<string | null>(null);
  const text = typed ?? value;
  const common = {
    "aria-label": label,
    "aria-invalid": problem && isError(problem),
    title: problem?.message,
  };
  const release = (given: string) => setTyped((latest) => (latest === given ? null : latest));
  const commit = (given: string) => {
    setTyped(given);
    void onChange(given).then(() => release(given));
  };
  if (SWITCHES.includes(setting)) {
    return (
      <select
        {...common}
        class={text ? "" : "unset"}
        value={text}
        onChange={(event) => commit(event.currentTarget.value)}
      >
        <option value="">({inherited === "true" ? "yes" : "no"})</option>
        <option value="true">yes</option>
        <option value="false">no</option>
      </select>
    );
  }
  return (
    <input
      {...common}
      value={text}
      placeholder={inherited}
      onInput={(event) => setTyped(event.currentTarget.value)}
      onBlur={() => release(value)}
      onChange={(event) => commit(event.currentTarget.value)}
    />
  );
}

const SUMS = [
  ["total", "Total", "What the top-level consumers own"],
  ["balance", "Balance", "What is still unowned"],
] as const;

export function Grid({
  data,
  problems,
  balances,
  onEdit,
}: {
  data: GridData;
  problems: Problem[];
  balances: Balance[];
  onEdit: (edit: Edit) => Promise<void>;
}) {
  const { params } = route.use();
  const group = params.group ?? "";
  const columns = Object.entries(
    new Map(Object.entries(COLUMN_SETS)).get(params.columns ?? "") ?? COLUMN_SETS.shares!,
  );
  const periods = [{ name: "", when: "outside the intervals" }, ...data.intervals];
  const cells = new Map(
    data.cells.map(([path, interval, group, values]) => [
      JSON.stringify([path, interval, group]),
      values,
    ]),
  );
  const written = (path: string, interval: string, group: string, key: string) =>
    cells.get(JSON.stringify([path, interval, group]))?.[key] ?? "";
  function inherited(path: string, interval: string, key: string): string {
    // Ownership without a group applies only to the default group, which the grid does not track.
    const general = group && !["owned", "lend_limit"].includes(key);
    const found = [
      interval && general && written(path, interval, "", key),
      interval && written(path, "", group, key),
      general && written(path, "", "", key),
    ];
    return found.find(Boolean) || (group && !general ? "" : (DEFAULTS[key] ?? ""));
  }
  const sums = balances.filter((each) => (group ? each.group === group : each.default_group));
  const search = (params.q ?? "").toLowerCase();
  const matching = inTreeOrder(data.consumers).filter((path) =>
    path.toLowerCase().includes(search),
  );
  const offset = Number(params.offset) < matching.length ? Math.max(0, Number(params.offset)) : 0;
  if (!matching.length)
    return <Empty title={search ? "Nothing matches" : "The plan has no consumers"} />;
  return (
    <>
      <div class="scroll">
        <table class="grid">
          <thead>
            <tr>
              <th rowSpan={2} scope="col">
                Consumer
              </th>
              {periods.map(({ name, when }) => (
                <th colSpan={columns.length} scope="colgroup" class="period">
                  {name || "Base values"} <small>{when}</small>
                  {name && (
                    <button
                      class="remove"
                      aria-label={`Remove interval ${name}`}
                      onClick={() => onEdit({ action: "remove-interval", interval: name })}
                    >
                      ×
                    </button>
                  )}
                </th>
              ))}
            </tr>
            <tr>
              {periods.map(() =>
                columns.map(([, title], index) => (
                  <th scope="col" class={index ? "" : "period"}>
                    {title}
                  </th>
                )),
              )}
            </tr>
          </thead>
          {matching.slice(offset, offset + PAGE_SIZE).map((path) => {
            const own = problems.filter((each) => each.consumer === path);
            const isBranch = data.consumers.some((each) => each.startsWith(`${path}/`));
            return (
              <tbody key={path}>
                <tr>
                  <th scope="row">
                    <Indented path={path} />
                    <button
                      class="remove"
                      aria-label={`Remove ${path}`}
                      onClick={() => onEdit({ action: "remove-consumer", path })}
                    >
                      ×
                    </button>
                  </th>
                  {periods.map(({ name: interval }) =>
                    columns.map(([key, title], index) => {
                      const value = written(path, interval, group, key);
                      const isForLeaves = /^(lend|borrow)/.test(key);
                      const isForAllGroups = key === "owned_hosts";
                      const applies =
                        value || !((isBranch && isForLeaves) || (group && isForAllGroups));
                      return (
                        <td class={index ? "" : "period"} key={`${interval} ${group} ${key}`}>
                          {applies && (
                            <Cell
                              label={`${title} of ${path}, ${interval || "base values"}`}
                              setting={key}
                              value={value}
                              inherited={inherited(path, interval, key)}
                              problem={own.find(
                                (each) =>
                                  each.key === key &&
                                  each.interval === interval &&
                                  each.group === group,
                              )}
                              onChange={(value) =>
                                onEdit({ action: "set", path, interval, group, key, value })
                              }
                            />
                          )}
                        </td>
                      );
                    }),
                  )}
                </tr>
                {own.map((each) => (
                  <tr class={`note ${isError(each) ? "bad" : ""}`}>
                    <td colSpan={1 + periods.length * columns.length}>{each.message}</td>
                  </tr>
                ))}
              </tbody>
            );
          })}
          {sums.length > 0 && columns.some(([key]) => key === "owned") && (
            <tfoot>
              {SUMS.map(([field, title, hint]) => (
                <tr>
                  <th scope="row" title={`${hint} in group ${sums[0]!.group}`}>
                    {title}
                  </th>
                  {periods.map(({ name }) => {
                    const sum = sums.find((each) => each.interval === name);
                    return (
                      <td class="period" colSpan={columns.length}>
                        {sum && amounts(sum[field])}
                      </td>
                    );
                  })}
                </tr>
              ))}
            </tfoot>
          )}
        </table>
      </div>
      {matching.length > PAGE_SIZE && (
        <Pager
          offset={offset}
          limit={PAGE_SIZE}
          total={matching.length}
          onMove={(offset) => update({ offset })}
        />
      )}
    </>
  );
}

/** Put children after their parents, and keep siblings in file order. */
function inTreeOrder(paths: string[]): string[] {
  const position = new Map(paths.map((path, index) => [path, String(index).padStart(6, "0")]));
  const key = (path: string) =>
    path
      .split("/")
      .map((_, depth, parts) => position.get(parts.slice(0, depth + 1).join("/")) ?? "~")
      .join("");
  return paths
    .map((path) => [key(path), path] as const)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([, path]) => path);
}
