import { render, type ComponentType } from "preact";
import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import { hasLogin, offline, setLogin, useLive } from "./api";
import { clusterName, Empty, Header, Notice } from "./components/basics";
import { Dialog, Toast } from "./components/dialog";
import { setMasterTime } from "./format";
import { Home } from "./home/page";
import { JobPage } from "./jobs/page";
import { MENU, OPERATOR_MENU, USER_MENU, useShortcuts } from "./keyboard";
import { useLeader } from "./leader";
import { Maintenance, Offers, Reclaims } from "./pages/activity";
import { AgentPage, Agents } from "./pages/agents";
import { Calendar } from "./pages/calendar";
import { FrameworkPage, Frameworks } from "./pages/frameworks";
import { Login } from "./pages/login";
import { Overview } from "./pages/overview";
import { Reservations, Volumes } from "./pages/reservations";
import { RolePage, Roles } from "./pages/roles";
import { SearchPage } from "./pages/search";
import { TaskPage, Tasks } from "./pages/tasks";
import { Usage } from "./pages/usage";
import { PlanPage } from "./plan/page";
import { href, route } from "./router";
import { Runs } from "./runs/list";
import { RunPage } from "./runs/page";
import { SessionContext } from "./session";
import "./style.css";
import { theme, toggleTheme } from "./theme";
import type { Session } from "./types";

const SESSION_TIMEOUT_MS = 8000;

const PAGES = new Map<string, ComponentType<{ session: Session }>>([
  ["", Home],
  ["overview", Overview],
  ["runs", Runs],
  ["run", RunPage],
  ["agents", Agents],
  ["agent", AgentPage],
  ["frameworks", Frameworks],
  ["framework", FrameworkPage],
  ["job", JobPage],
  ["tasks", Tasks],
  ["task", TaskPage],
  ["roles", Roles],
  ["role", RolePage],
  ["plan", PlanPage],
  ["reclaims", Reclaims],
  ["offers", Offers],
  ["reservations", Reservations],
  ["volumes", Volumes],
  ["maintenance", Maintenance],
  ["calendar", Calendar],
  ["usage", Usage],
  ["search", SearchPage],
]);

function Content({ session }: { session: Session }) {
  const [error] = useErrorBoundary();
  const Page = PAGES.get(route.use().page);
  if (error) return <Empty title="This page could not be displayed">{String(error)}</Empty>;
  if (Page)
    return (
      <SessionContext.Provider value={session}>
        <Page session={session} />
      </SessionContext.Provider>
    );
  return (
    <>
      <Header title="Page not found" />
      <Empty title="The console has no such page">
        <a href={href("")}>Go to the home page</a>
      </Empty>
    </>
  );
}

function Help({ onClose }: { onClose: () => void }) {
  const keys = [
    ["/", "Search"],
    ["j, k", "Next or previous row; Enter opens it"],
    ...MENU.map((item) => [`g ${item.key}`, item.label]),
    ["Esc", "Close a dialog"],
  ];
  return (
    <Dialog title="Keyboard shortcuts" onClose={onClose}>
      <dl class="shortcuts">
        {keys.map(([key, text]) => (
          <>
            <dt>
              <kbd>{key}</kbd>
            </dt>
            <dd>{text}</dd>
          </>
        ))}
      </dl>
      <form method="dialog" class="actions">
        <button>Close</button>
      </form>
    </Dialog>
  );
}

function Sidebar({ session, onHelp }: { session?: Session; onHelp: () => void }) {
  const { page } = route.use();
  const [open, setOpen] = useState(false);
  useEffect(() => setOpen(false), [route.value]);
  const list = page === "job" ? "runs" : `${page}s`;
  const isCurrent = (item: { page: string }) => [page, list].includes(item.page);
  const link = (item: { page: string; label: string }) => (
    <a href={href(item.page)} aria-current={isCurrent(item) ? "page" : undefined}>
      {item.label}
    </a>
  );
  const signOut = () => {
    setLogin(null);
    location.reload();
  };
  return (
    <aside class={`sidebar ${open ? "open" : ""}`}>
      <a class="brand" href={href("")}>
        <img src="icon.svg" alt="" />{" "}
        <span title={session?.cluster}>{session?.cluster || "mesos-py"}</span>
      </a>
      <button class="menu" aria-expanded={open} onClick={() => setOpen(!open)}>
        Menu
      </button>
      <form
        role="search"
        onSubmit={(event) => {
          event.preventDefault();
          location.hash = href("search", { q: String(new FormData(event.currentTarget).get("q")) });
          event.currentTarget.reset();
        }}
      >
        <input
          type="search"
          name="q"
          maxLength={256}
          aria-label="Search everything"
          placeholder="Search everything"
        />
      </form>
      <nav aria-label="Main">
        {USER_MENU.map(link)}
        <details
          open={session?.may.deactivate || session?.may.add_policy || OPERATOR_MENU.some(isCurrent)}
        >
          <summary>Operator</summary>
          {OPERATOR_MENU.map(link)}
        </details>
      </nav>
      <footer>
        {session?.principal && <span>Signed in as {session.principal}</span>}
        {session && hasLogin() && <button onClick={signOut}>Sign out</button>}
        <button onClick={toggleTheme}>
          {theme.use() === "dark" ? "Light theme" : "Dark theme"}
        </button>
        <button onClick={onHelp}>Shortcuts ( ? )</button>
        {session && <span>mesos-py {session.version}</span>}
      </footer>
    </aside>
  );
}

function App() {
  const { data: session, error } = useLive<Session>("session", {}, SESSION_TIMEOUT_MS);
  const { page, params } = route.use();
  const [help, setHelp] = useState(false);
  const main = useRef<HTMLElement>(null);
  const key = [
    page,
    params.id,
    params.framework,
    params.name,
    params.number,
    params.index,
    params.launched,
  ].join(" ");
  useShortcuts(() => setHelp(true));
  useLeader(error, session?.leader ?? "", session?.masters ?? []);
  useEffect(() => session && setMasterTime(session.time), [session]);
  useEffect(() => clusterName.set(session?.cluster || "mesos-py"), [session?.cluster]);
  useEffect(() => offline.set(!!error), [error]);
  useEffect(() => {
    scrollTo(0, 0);
    main.current?.focus({ preventScroll: true });
  }, [key]);
  if (error?.status === 401 && !error.isForeign) return <Login reason={error.message} />;
  const reason = error?.leader === "" ? "No leader is elected." : error?.message;
  return (
    <div class="layout">
      <Sidebar session={session} onHelp={() => setHelp(true)} />
      <main ref={main} tabIndex={-1}>
        {error && (
          <Notice tone="bad">
            {reason} {session && "The data below may be out of date. "}Retrying…
          </Notice>
        )}
        {session?.registry_warning && (
          <Notice tone="bad">Warning: {session.registry_warning}.</Notice>
        )}
        {session && <Content key={key} session={session} />}
      </main>
      {help && <Help onClose={() => setHelp(false)} />}
      <Toast />
    </div>
  );
}

render(<App />, document.getElementById("app")!);
