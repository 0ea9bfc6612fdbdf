// Requests to the master, and a hook that keeps their results current.
import { useLayoutEffect, useState } from "preact/hooks";
import { query, type Params } from "./router";
import { Store } from "./store";

export const POLL_MS = 2000;
const TIMEOUT_MS = 15000;
// Checking a large plan takes seconds.
const POST_TIMEOUT_MS = 60000;
const LOGIN_KEY = "mesos-py-login";

/** Whether `mesos-py console` serves this page. It holds the login and follows the leader. */
export const isThroughCommand = /^\/[0-9a-f]{32}\/ui\/$/.test(location.pathname);

export class ApiError extends Error {
  constructor(
    /** The HTTP status, or 0 if the master did not answer. */
    readonly status: number,
    message: string,
    /** Set if this master does not lead: the leader's address, or "" if there is none. */
    readonly leader: string | null = null,
    /** Whether the response came from something in front of the console, such as a proxy. */
    readonly isForeign = false,
  ) {
    super(message);
  }

  /** Whether the error is about the connection rather than the request. */
  get isOutage(): boolean {
    return this.status === 0 || this.status >= 500 || this.isForeign;
  }
}

/** Whether the page's banner already reports an outage. */
export const offline = new Store(false);

/** Incremented to make every view reload at once. */
export const reloads = new Store(0);
export const reload = () => reloads.set(reloads.value + 1);

/** Keep the Authorization value for this tab, or forget it. */
export function setLogin(authorization: string | null): void {
  if (authorization === null) sessionStorage.removeItem(LOGIN_KEY);
  else sessionStorage.setItem(LOGIN_KEY, authorization);
}

export const hasLogin = () => sessionStorage.getItem(LOGIN_KEY) !== null;

async function request<T>(
  name: string,
  params: Params,
  timeoutMs: number,
  body?: string,
): Promise<T> {
  const headers = new Headers({ "X-Requested-With": "mesos-py-console" });
  const login = sessionStorage.getItem(LOGIN_KEY);
  if (login) headers.set("Authorization", login);
  if (body) headers.set("Content-Type", "application/json");
  const init = {
    method: body ? "POST" : "GET",
    body,
    headers,
    signal: AbortSignal.timeout(timeoutMs),
  };
  const outcome = body && !params.dry_run ? " The request may or may not have taken effect." : "";
  let response: Response, text: string, isOwn: boolean;
  try {
    response = await fetch(`api/${name}${query(params)}`, init);
    isOwn = response.headers.has("X-Mesos-Console");
    if (response.ok && isOwn) return await response.json();
    text = (await response.text()).trim();
  } catch {
    // The command answers by itself if the master is down, so only a timeout is the master's.
    const isCommand = isThroughCommand && !init.signal.aborted;
    const who = isCommand ? "The command mesos-py console" : "The master";
    throw new ApiError(0, `${who} is not responding.${outcome}`);
  }
  const { status } = response;
  const isPlain = response.headers.get("Content-Type")?.startsWith("text/plain");
  // The master checks logins before a request reaches the console.
  if (isOwn || (isPlain && [401, 403].includes(status)))
    throw new ApiError(status, text, response.headers.get("X-Mesos-Leader"));
  const detail = isPlain && /^[^<\n]{1,100}$/.test(text) ? `: ${text}` : "";
  throw new ApiError(
    status,
    `The master is not responding (HTTP ${status}${detail}).${outcome}`,
    null,
    true,
  );
}

export function get<T>(name: string, params: Params = {}, timeoutMs = TIMEOUT_MS): Promise<T> {
  return request(name, params, timeoutMs);
}

export function post<T>(name: string, body: object, params: Params = {}): Promise<T> {
  return request(name, params, POST_TIMEOUT_MS, JSON.stringify(body));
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

/** Return the state after a failed request. */
export function failed<T>(old: Live<T>, thrown: unknown): Live<T> {
  const error = asError(thrown);
  return { data: error.isOutage ? old.data : undefined, error };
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
          if (isCurrent()) setState((old) => failed(old, thrown));
        }
      }, pollMs),
    [name, query(params), reloads.use()],
  );
  return state;
}
