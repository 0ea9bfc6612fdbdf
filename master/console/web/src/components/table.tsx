import type { ComponentChildren } from "preact";
import { number } from "../format";
import { href, route, update } from "../router";
import type { Page } from "../types";
import { Empty } from "./basics";

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** The server's sort key, with a leading "-" to sort descending first. */
  sort?: string;
  class?: "number" | "nowrap" | "wide";
}

interface Props<Row> {
  columns: Column<Row>[];
  /** Keeps the keyboard focus on a row when rows move. */
  rowKey?: (row: Row) => string;
  /** A line below a row, such as the reason why it waits. */
  note?: (row: Row) => ComponentChildren;
}

export function Table<Row>(props: Props<Row> & { rows: Row[]; sort?: string }) {
  return (
    <div class="scroll" tabIndex={0}>
      <table>
        <thead>
          <tr>
            {props.columns.map((column) => (
              <Heading column={column} sort={props.sort} />
            ))}
          </tr>
        </thead>
        {props.rows.map((row, index) => {
          const note = props.note?.(row);
          return (
            <tbody key={props.rowKey?.(row) ?? index}>
              <tr>
                {props.columns.map((column) => (
                  <td class={column.class}>{column.cell(row)}</td>
                ))}
              </tr>
              {note && (
                <tr class="note">
                  <td colSpan={props.columns.length}>
                    <div>{note}</div>
                  </td>
                </tr>
              )}
            </tbody>
          );
        })}
      </table>
    </div>
  );
}

function Heading<Row>({ column, sort }: { column: Column<Row>; sort?: string }) {
  if (!column.sort || !sort)
    return (
      <th scope="col" class={column.class}>
        {column.title}
      </th>
    );
  const key = column.sort.replace("-", "");
  const order = sort === key ? "ascending" : sort === `-${key}` ? "descending" : undefined;
  const next = order === "ascending" ? `-${key}` : order ? key : column.sort;
  return (
    <th scope="col" class={column.class} aria-sort={order}>
      <button onClick={() => update({ sort: next, offset: "" })}>{column.title}</button>
    </th>
  );
}

/** One page of a server-side list, with its empty state and its paging links. */
export function PagedTable<Row>(props: Props<Row> & { page: Page<Row>; empty: ComponentChildren }) {
  const { page } = props;
  const { page: name, params } = route.use();
  if (!page.rows.length) {
    if (!params.q && !params.state && !params.cell && !page.offset) return <>{props.empty}</>;
    return (
      <Empty title="Nothing matches">
        <a href={href(name, { ...params, q: "", state: "", cell: "", offset: "" })}>
          Clear the filters
        </a>
      </Empty>
    );
  }
  return (
    <>
      <Table {...props} rows={page.rows} sort={page.sort} />
      <Pager {...page} onMove={(offset) => update({ offset: offset || "" })} />
    </>
  );
}

export function Pager(props: {
  offset: number;
  limit: number;
  total: number;
  depth?: number;
  onMove: (offset: number) => void;
}) {
  const { offset, limit, total, depth = total } = props;
  const end = Math.min(total, offset + limit);
  return (
    <div class="pager">
      <span>
        {number(offset + 1)}–{number(end)} of {number(total)}
        {end >= depth && end < total && "; search or sort to see the rest"}
      </span>
      {total > limit && (
        <>
          <button
            type="button"
            disabled={!offset}
            onClick={() => props.onMove(Math.max(0, offset - limit))}
          >
            Previous
          </button>
          <button
            type="button"
            disabled={end >= Math.min(total, depth)}
            onClick={() => props.onMove(end)}
          >
            Next
          </button>
        </>
      )}
    </div>
  );
}

/** Return the parameters of the current URL that every list takes. */
export function useListParams() {
  const { q, sort, offset } = route.use().params;
  return { q, sort, offset };
}
