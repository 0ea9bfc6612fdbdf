// Links go straight to the agent. If the console relayed a task's pages, their scripts could read
// the user's login.
import { CopyButton } from "../components/copy";
import type { Instance, Status } from "./types";

function urlOf(host: string, port: number): string | null {
  const url = `http://${host.includes(":") ? `[${host}]` : host}:${port}`;
  return /^[\w.:-]+$/.test(host) && url !== location.origin ? `${url}/` : null;
}

export const PortLinks = ({ row }: { row: Instance }) => (
  <div class="links">
    {Object.entries(row.ports ?? {}).map(([name, port]) => {
      const url = row.tcp_ports?.[name] && urlOf(row.host, port);
      return url ? (
        <a href={url} target="_blank" rel="noopener noreferrer">
          {name}={port}
        </a>
      ) : (
        <span>
          {name}={port}
        </span>
      );
    })}
  </div>
);

/** Show the command that forwards the TCP ports of the first listed instance that has any. */
export function ForwardHint({ job }: { job: Status }) {
  const row = job.tasks.rows.find((each) => Object.keys(each.tcp_ports ?? {}).length);
  if (!row) return null;
  const index = job.instances > 1 ? ["--index", row.index] : [];
  const ports = Object.values(row.tcp_ports!);
  const command = ["mesos-py forward", job.name, ...index, ...ports].join(" ");
  return (
    <p class="progress">
      If your computer cannot reach the agent, run <code>{command}</code>{" "}
      <CopyButton text={command} what="forward command" />
    </p>
  );
}
