// Small building blocks. Cluster data is only ever rendered as text nodes.
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { offline, reload, type ApiError, type Live } from "../api";
import { amount, duration, now, number, percent, period } from "../format";
import { href, route, update, type Params } from "../router";
import { Store } from "../store";
import type { Ref } from "../types";

type Children = { children?: ComponentChildren };

export const clusterName = new Store("mesos-py");

export function Header(
  props: Children & {
    title: string;
    parent?: [page: string, label: string, params?: Params];
    state?: string;
  },
) {
  const title = `${props.title} · ${clusterName.use()}`;
  useEffect(() => void (document.title = title), [title]);
  return (
    <header class="page-header">
      <div>
        {props.parent && (
          <a class="crumb" href={href(props.parent[0], props.parent[2])}>
            {props.parent[1]}
          </a>
        )}
        <h1>{props.title}</h1>
      </div>
      {props.state && <Badge state={props.state} />}
      <div class="actions">{props.children}</div>
    </header>
  );
}

export function Card(props: Children & { title?: string; tools?: ComponentChildren }) {
  return (
    <section class="card" aria-label={props.title}>
      {(props.title || props.tools) && (
        <div class="card-header">
          {props.title && <h2>{props.title}</h2>}
          {props.tools}
        </div>
      )}
      {props.children}
    </section>
  );
}

export const Empty = (props: Children & { title: string }) => (
  <div class="empty">
    <strong>{props.title}</strong>
    {props.children && <p>{props.children}</p>}
  </div>
);

export const Notice = (props: Children & { tone?: "bad" | "warn" | "good" }) => (
  <div class={`notice ${props.tone ?? "warn"}`} role={props.tone === "bad" ? "alert" : "status"}>
    {props.children}
  </div>
);

export function Failure({ error }: { error: ApiError }) {
  const titles: Record<number, string> = {
    400: "Invalid request",
    403: "Not authorized",
    404: "Not found",
  };
  return (
    <div class="empty" role="alert">
      <strong>{(!error.isForeign && titles[error.status]) || "Could not load this"}</strong>
      <p>{error.message}</p>
      {error.status === 400 ? (
        <a href={href(route.value.page)}>Reset the filters</a>
      ) : (
        <button onClick={reload}>Retry</button>
      )}
    </div>
  );
}

/** Render live data, or its loading or error state, under `title` if it is the whole page. */
export function Loaded<T>(props: {
  live: Live<T>;
  title?: string;
  children: (data: T) => ComponentChildren;
}) {
  const { data, error } = props.live;
  const isReported = offline.use();
  if (data !== undefined)
    return (
      <>
        {error && !isReported && <Notice>This may be out of date: {error.message}</Notice>}
        {props.children(data)}
      </>
    );
  return (
    <>
      {props.title && <Header title={props.title} />}
      {error ? (
        <Failure error={error} />
      ) : (
        <div class="empty" aria-busy="true">
          Loading…
        </div>
      )}
    </>
  );
}

const TONES = {
  good: "active connected running released accepted healthy ready succeeded complete stable",
  warn: "staging starting killing killed draining drained deactivated disconnected expected notified declined updating stopping deleting waiting canary awaiting_promotion rolling rolling_back skipped paused lending held",
  bad: "failed error lost dropped gone gone_by_operator unreachable down unhealthy degraded rolled_back halted missed missing withheld short out_of_contact",
};

export function Badge({ state }: { state: string }) {
  const name = state.toLowerCase().replaceAll(" ", "_");
  const tone = Object.entries(TONES).find(([, states]) => states.split(" ").includes(name));
  return <span class={`badge ${tone?.[0] ?? ""}`}>{name.replaceAll("_", " ")}</span>;
}

/** Return the server's state of a run or of a run's task, or else the row's own state. */
export const stateOf = (row: { state: string; run_state?: string | null }) =>
  row.run_state ?? row.state;

export function Time({ at }: { at: number | null }) {
  if (!at) return <>–</>;
  const date = new Date(at * 1000);
  if (Number.isNaN(date.getTime())) return <>–</>;
  const age = now() - at;
  return (
    <time dateTime={date.toISOString()} title={`${date.toLocaleString()} (${date.toISOString()})`}>
      {age < -1 ? `in ${duration(-age)}` : `${duration(age)} ago`}
    </time>
  );
}

/** Show the time until a time limit, with the end time as a tooltip. */
export function TimeLeft({ until }: { until?: number | null }) {
  if (!until) return <>no time limit</>;
  const date = new Date(until * 1000);
  return (
    <time dateTime={date.toISOString()} title={`Until ${date.toLocaleString()}`}>
      {period(until - now())} left
    </time>
  );
}

export function Bar({ parts, mark }: { parts: [kind: string, part: number][]; mark?: number }) {
  const width = (part: number) => `${Math.min(100, 100 * (part || 0))}%`;
  return (
    <div class="bar" aria-hidden="true">
      {parts.map(([kind, part]) => (
        <span class={kind} style={{ width: width(part) }} />
      ))}
      {mark !== undefined && <i style={{ left: width(mark) }} />}
    </div>
  );
}

export const Share = ({ part }: { part: number }) => (
  <div class="meter">
    <Bar parts={[["allocated", part]]} />
    <small>{percent(part)}</small>
  </div>
);

/** Show the allocated part of a resource as a bar, with a mark at its usage. */
export function Meter(props: {
  name: string;
  total?: number;
  allocated?: number;
  used?: number | null;
  note?: string;
}) {
  const { name, total = 0, allocated = 0, used = null } = props;
  return (
    <div class="meter">
      <Bar
        parts={[["allocated", allocated / total]]}
        mark={used === null ? undefined : used / total}
      />
      <small>
        {amount(name, allocated)} of {amount(name, total)}
        {used !== null && ` · ${amount(name, used)} used`}
        {props.note && ` · ${props.note}`}
      </small>
    </div>
  );
}

export function Facts({ items }: { items: [string, ComponentChildren][] }) {
  return (
    <dl class="facts">
      {items
        .filter(([, value]) => value || value === 0)
        .map(([name, value]) => (
          <div>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

export const Counts = ({ counts }: { counts?: Record<string, number> }) => (
  <Facts
    items={Object.entries(counts ?? {}).map(([name, count]) => [
      name[0]!.toUpperCase() + name.slice(1),
      number(count),
    ])}
  />
);

export const Labels = ({ pairs }: { pairs: [string, string][] }) => (
  <>
    {pairs.map(([key, value]) => (
      <code class="label">
        {key}={value}
      </code>
    ))}
  </>
);

/** A link that tables shorten to one line. */
export const NameLink = ({ name, to }: { name: string; to: string }) => (
  <a class="name" href={to} title={name}>
    {name}
  </a>
);
export const AgentLink = ({ to }: { to: Ref }) => (
  <NameLink name={to.name} to={href("agent", { id: to.id })} />
);
export const FrameworkLink = ({ to }: { to: Ref }) => (
  <NameLink name={to.name} to={href("framework", { id: to.id })} />
);
export const JobLink = ({ name }: { name: string }) => (
  <NameLink name={name} to={href("job", { name })} />
);
export const RoleLink = ({ name }: { name: string }) => (
  <NameLink name={name} to={href("role", { name })} />
);

/** Define the terms of a table or chart. */
export const Legend = ({ terms }: { terms: Record<string, string> }) => (
  <dl class="terms">
    {Object.entries(terms).map(([term, meaning]) => (
      <div>
        <dt>{term}</dt> <dd>{meaning}</dd>
      </div>
    ))}
  </dl>
);

/** A search box for the `q` parameter. */
export function Search({ label }: { label: string }) {
  const given = route.use().params.q ?? "";
  const [text, setText] = useState(given);
  useEffect(() => setText(given), [given]);
  useEffect(() => {
    if (text === given) return;
    const timer = setTimeout(() => update({ q: text, offset: "" }, true), 200);
    return () => clearTimeout(timer);
  }, [text]);
  return (
    <input
      type="search"
      class="search"
      aria-label={label}
      placeholder={`${label}  ( / )`}
      maxLength={256}
      value={text}
      onInput={(event) => setText(event.currentTarget.value)}
    />
  );
}

/** Links that set one parameter. The first option is the default. `reset` lists parameters to clear. */
export function Choice(props: {
  name: string;
  label: string;
  options: [value: string, label: string][];
  reset?: string[];
  tabs?: boolean;
}) {
  const { page, params } = route.use();
  const selected = params[props.name] || props.options[0]?.[0];
  const cleared = Object.fromEntries((props.reset ?? ["offset"]).map((name) => [name, ""]));
  return (
    <nav class={props.tabs ? "tabs" : "choice"} aria-label={props.label}>
      {props.options.map(([value, label], index) => (
        <a
          href={href(page, { ...params, ...cleared, [props.name]: index ? value : "" })}
          aria-current={value === selected ? "true" : undefined}
        >
          {label}
        </a>
      ))}
    </nav>
  );
}
