// All view state is in the URL fragment, so that links work on any master and behind a proxy.
import { Store } from "./store";

export type Params = Record<string, string | number | undefined>;

export interface Route {
  page: string;
  params: Record<string, string | undefined>;
}

export function query(params: Params): string {
  const given = Object.entries(params).filter(([, value]) => value !== undefined && value !== "");
  const text = new URLSearchParams(given.map(([key, value]) => [key, String(value)])).toString();
  return text && `?${text}`;
}

export const href = (page: string, params: Params = {}) => `#/${page}${query(params)}`;

/** Return the parameters of the page of a run such as "41", or of an index such as "41_7". */
export function runParams(text: string): Params {
  const [number, index] = text.split("_");
  return { number, index };
}

function current(): Route {
  const [page = "", ...rest] = location.hash.replace(/^#\/?/, "").split("?");
  const params = Object.fromEntries(new URLSearchParams(rest.join("?")));
  return { page, params };
}

export const route = new Store(current());
addEventListener("hashchange", () => route.set(current()));

/** Change parameters of the current page. `replace` keeps the change out of the history. */
export function update(params: Params, replace = false): void {
  const target = href(route.value.page, { ...route.value.params, ...params });
  if (replace) location.replace(target);
  else location.hash = target;
}
