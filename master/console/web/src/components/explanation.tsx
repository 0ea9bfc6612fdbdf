// The answers of `mesos-py explain`.
import { useLive } from "../api";
import { number } from "../format";
import { href } from "../router";
import type { Framework } from "../types";
import { Card, FrameworkLink, Loaded, Time } from "./basics";
import { Table } from "./table";

interface Answer {
  findings: string[];
  refusals: { code: string; message: string; count: number; time: number }[];
  time: number;
}

export function Explanation(props: { framework?: string; role?: string }) {
  const live = useLive<Answer>("explain", props);
  // A role that nobody has used has nothing to explain.
  if (props.role && live.error?.status === 404) return null;
  return (
    <Card
      title="Explanation"
      tools={
        live.data && (
          <small>
            computed <Time at={live.data.time} />
          </small>
        )
      }
    >
      <Loaded live={live}>
        {(answer) => (
          <>
            <ul class="findings">
              {answer.findings.map((each) => (
                <li>{each}</li>
              ))}
            </ul>
            {answer.refusals.length > 0 && (
              <details>
                <summary>Recent refusals</summary>
                <Table
                  rows={answer.refusals}
                  columns={[
                    { title: "Reason", cell: (row) => row.code, class: "nowrap" },
                    { title: "Count", cell: (row) => number(row.count), class: "number" },
                    { title: "Last", cell: (row) => <Time at={row.time} />, class: "nowrap" },
                    { title: "Message", cell: (row) => row.message },
                  ]}
                />
              </details>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

/** Return the note for a row that waits, or nothing. */
export function waitingNote(findings: string[] | null) {
  if (!findings) return null;
  return (
    <>
      <span class="badge warn">waiting</span>{" "}
      {findings.slice(0, 2).join(" ") || "The explanation is being computed."}
    </>
  );
}

/** List the frameworks that wait for resources. Renders nothing if there are none. */
export function Waiting() {
  const { data } = useLive<{ total: number; rows: Framework[] }>("waiting");
  if (!data?.rows.length) return null;
  const more = data.total > data.rows.length && (
    <a href={href("frameworks")}>{number(data.total)} in total</a>
  );
  return (
    <Card title="Waiting for resources" tools={more}>
      <Table
        rows={data.rows}
        note={(row) => waitingNote(row.waiting)}
        rowKey={(row) => row.id}
        columns={[
          { title: "Framework", cell: (row) => <FrameworkLink to={row} /> },
          { title: "Roles", cell: (row) => row.roles.join(", ") },
        ]}
      />
    </Card>
  );
}
