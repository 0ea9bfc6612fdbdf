// Requests to the master, and a hook that keeps their results current.
import { useLayoutEffect, useState } from "preact/hooks";
import { query, type Params } from "./router";
import { Store } from "./store";

export const POLL_MS = 2000;
const TIMEOUT_MS = 15000;
const LOGIN_KEY = "mesos-py-login";

export class ApiError extends Error {
  constructor(
    /** The HTTP status, or 0 if the master did not answer. */
    readonly status: number,
    message: string,
    /** Set if this master does not lead: the leader's address, or "" if there is none. */
    readonly leader: string | null = null,
  ) {
    super(message);
  }

  /** Whether the error is about the connection rather than the request. */
  get isOutage(): boolean {
    return this.status === 0 || this.leader !== null;
  }
}

/** Incremented to make every view reload at once. */
export const reloads = new Store(0);
export const reload = () => reloads.set(reloads.value + 1);

/** Keep the Authorization value for this tab, or forget it. */
export function setLogin(authorization: string | null): void {
  if (authorization === null) sessionStorage.removeItem(LOGIN_KEY);
  else sessionStorage.setItem(LOGIN_KEY, authorization);
}

export const hasLogin = () => sessionStorage.getItem(LOGIN_KEY) !== null;

export async function request(
  name: string,
  params: Params,
  init: RequestInit = {},
): Promise<Response> {
  const headers = new Headers({ "X-Requested-With": "mesos-py-console" });
  const login = sessionStorage.getItem(LOGIN_KEY);
  if (login) headers.set("Authorization", login);
  if (init.body) headers.set("Content-Type", "application/json");
  let response: Response;
  try {
    response = await fetch(`api/${name}${query(params)}`, { ...init, headers });
  } catch {
    const outcome = init.body ? " The request may or may not have taken effect." : "";
    throw new ApiError(0, `The master is not responding.${outcome}`);
  }
  if (response.ok) return response;
  const message = (await response.text()).trim() || response.statusText;
  throw new ApiError(response.status, message, response.headers.get("X-Mesos-Leader"));
}

export async function get<T>(
  name: string,
  params: Params = {},
  timeoutMs = TIMEOUT_MS,
): Promise<T> {
  return (await request(name, params, { signal: AbortSignal.timeout(timeoutMs) })).json();
}

export async function post<T>(name: string, body: object): Promise<T> {
  return (await request(name, {}, { method: "POST", body: JSON.stringify(body) })).json();
}

/** Make an operator call, such as `call("TEARDOWN", { framework_id })`. */
export function call<T>(type: string, payload: object): Promise<T> {
  return post("call", { type, [type.toLowerCase()]: payload });
}

export function asError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError(0, String(error));
}

/** Run `step` now and then after each pause, while the tab is visible. Return a stop function. */
export function repeat(
  step: (isCurrent: () => boolean) => Promise<void>,
  pauseMs: number,
): () => void {
  let stopped = false;
  let timer = 0;
  const run = async (first = false) => {
    if (first || !document.hidden) await step(() => !stopped);
    if (!stopped) timer = window.setTimeout(run, pauseMs);
  };
  void run(true);
  return () => {
    stopped = true;
    clearTimeout(timer);
  };
}

export interface Live<T> {
  /** The last result. It stays during an outage and while a changed query loads. */
  data?: T;
  error?: ApiError;
}

/** Poll a page of the console API. */
export function useLive<T>(
  name: string,
  params: Params = {},
  timeoutMs?: number,
  pollMs = POLL_MS,
): Live<T> {
  const [state, setState] = useState<Live<T>>({});
  // A layout effect sends the first request without waiting for the page to be painted.
  useLayoutEffect(
    () =>
      repeat(async (isCurrent) => {
        try {
          const data = await get<T>(name, params, timeoutMs);
          if (isCurrent()) setState({ data });
        } catch (thrown) {
          const error = asError(thrown);
          if (isCurrent())
            setState((old) => ({ data: error.isOutage ? old.data : undefined, error }));
        }
      }, pollMs),
    [name, query(params), reloads.use()],
  );
  return state;
}
