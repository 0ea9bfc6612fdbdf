// The sandbox browser, and a view that follows a file as it grows.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { asError, get, repeat, request, useLive, type ApiError } from "../api";
import { Card, Empty, Failure, Loaded, Notice, Search, Time } from "../components/basics";
import { announce } from "../components/dialog";
import { PagedTable, useListParams } from "../components/table";
import { bytes } from "../format";
import { href, route } from "../router";
import type { Page } from "../types";

type Where = { framework: string; task: string; launched?: string };

interface Entry {
  name: string;
  kind: "directory" | "file" | "other";
  mode: string;
  owner: string;
  size: number;
  modified: number;
}

/** The bytes of a file from `start` to `end`. */
interface Part {
  start: number;
  end: number;
  data: Uint8Array;
}

const READ_BYTES = 256 * 1024;
const MAX_SHOWN_BYTES = 4 * READ_BYTES;
const FOLLOW_MS = 1000;
// Terminal colour and cursor codes.
const ESCAPES = /\x1b\[[0-9;?]*[A-Za-z]/g;

async function read(
  where: Where,
  path: string,
  offset: number,
  length = READ_BYTES,
): Promise<Part> {
  const part = await get<{ start: number; end: number; data: string }>("file", {
    ...where,
    path,
    offset,
    length,
  });
  return { ...part, data: Uint8Array.from(atob(part.data), (char) => char.charCodeAt(0)) };
}

function join(first: Part, second: Part): Part {
  const data = new Uint8Array(first.data.length + second.data.length);
  data.set(first.data);
  data.set(second.data, first.data.length);
  return { start: first.start, end: second.end, data };
}

/** Return what to show next: the shown part and what follows it, or else the end of the file. */
async function follow(where: Where, path: string, shown?: Part): Promise<Part> {
  if (!shown?.data.length) return read(where, path, -READ_BYTES);
  // Read the last byte again, to notice a file that was truncated or rotated.
  const more = await read(where, path, shown.end - 1);
  const continues = more.start === shown.end - 1 && more.data[0] === shown.data.at(-1);
  if (!continues || more.data.length === READ_BYTES) return read(where, path, -READ_BYTES);
  if (more.data.length === 1) return shown;
  const joined = join(shown, { ...more, data: more.data.subarray(1) });
  const extra = Math.max(0, joined.data.length - MAX_SHOWN_BYTES);
  return { ...joined, start: joined.start + extra, data: joined.data.subarray(extra) };
}

async function download(where: Where, path: string): Promise<void> {
  try {
    const url = URL.createObjectURL(await (await request("download", { ...where, path })).blob());
    Object.assign(document.createElement("a"), {
      href: url,
      download: path.split("/").at(-1),
    }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
  } catch (thrown) {
    announce(`The download failed: ${asError(thrown).message}`);
  }
}

export function FileView({ where, path }: { where: Where; path: string }) {
  const [part, setPart] = useState<Part | undefined>(undefined);
  const [error, setError] = useState<ApiError | undefined>(undefined);
  const [following, setFollowing] = useState(true);
  const view = useRef<HTMLPreElement>(null);
  const atEnd = useRef(true);
  useEffect(() => {
    if (!following) return;
    let shown: Part | undefined;
    atEnd.current = true;
    return repeat(async (isCurrent) => {
      try {
        shown = await follow(where, path, shown);
        if (isCurrent()) setPart(shown);
        setError(undefined);
      } catch (thrown) {
        setError(asError(thrown));
      }
    }, FOLLOW_MS);
  }, [following]);
  useLayoutEffect(() => {
    if (view.current && following && atEnd.current)
      view.current.scrollTop = view.current.scrollHeight;
  }, [part]);
  function showFrom(offset: number) {
    setFollowing(false);
    read(where, path, Math.max(0, offset)).then(
      (found) => found.data.length && setPart(found),
      (thrown) => setError(asError(thrown)),
    );
  }
  const tools = (
    <div class="actions">
      {part && part.start > 0 && (
        <button onClick={() => showFrom(part.start - READ_BYTES)}>Earlier</button>
      )}
      {part && !following && <button onClick={() => showFrom(part.end)}>Later</button>}
      <label>
        <input type="checkbox" checked={following} onChange={() => setFollowing(!following)} />{" "}
        Follow
      </label>
      <button onClick={() => download(where, path)}>Download</button>
    </div>
  );
  return (
    <Card title={path} tools={tools}>
      {error && (part ? <Notice tone="bad">{error.message}</Notice> : <Failure error={error} />)}
      {part?.data.length === 0 && <Empty title="The file is empty" />}
      {!!part?.data.length && (
        <>
          <pre
            ref={view}
            class="log"
            tabIndex={0}
            onScroll={({ currentTarget: pre }) =>
              (atEnd.current = pre.scrollHeight - pre.scrollTop - pre.clientHeight < 30)
            }
          >
            {new TextDecoder().decode(part.data).replace(ESCAPES, "")}
          </pre>
          {(part.start > 0 || !following) && (
            <div class="pager">
              {bytes(part.data.length)} from offset {bytes(part.start)}
            </div>
          )}
        </>
      )}
    </Card>
  );
}

function Directory({
  where,
  path,
  link,
}: {
  where: Where;
  path: string;
  link: (path: string, file?: string) => string;
}) {
  const live = useLive<Page<Entry> & { truncated: boolean }>("files", {
    ...where,
    ...useListParams(),
    path,
  });
  const name = (row: Entry) => {
    if (row.kind === "directory")
      return <a href={link(path ? `${path}/${row.name}` : row.name)}>{row.name}/</a>;
    return row.kind === "file" ? <a href={link(path, row.name)}>{row.name}</a> : row.name;
  };
  return (
    <Card title="Files" tools={<Search label="Search files" />}>
      {live.data?.truncated && (
        <Notice>The directory is too large; only its first entries by name are listed.</Notice>
      )}
      <Loaded live={live}>
        {(page) => (
          <PagedTable
            page={page}
            rowKey={(row) => row.name}
            empty={<Empty title="The directory is empty" />}
            columns={[
              { title: "Name", sort: "name", class: "wide", cell: name },
              { title: "Mode", class: "nowrap", cell: (row) => <code>{row.mode}</code> },
              { title: "Owner", class: "nowrap", cell: (row) => row.owner },
              {
                title: "Size",
                sort: "-size",
                class: "number",
                cell: (row) => (row.kind === "file" ? bytes(row.size) : ""),
              },
              {
                title: "Modified",
                sort: "-modified",
                class: "nowrap",
                cell: (row) => <Time at={row.modified} />,
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

export function Sandbox({ where }: { where: Where }) {
  const { path = "", file } = route.use().params;
  const link = (path: string, file?: string) =>
    href("task", {
      framework: where.framework,
      id: where.task,
      launched: where.launched,
      tab: "sandbox",
      path,
      file,
    });
  const parts = path ? path.split("/") : [];
  const full = [...parts, file].join("/");
  return (
    <>
      <nav class="path" aria-label="Directory">
        <a href={link("")}>sandbox</a>
        {parts.map((part, index) => (
          <>
            {" "}
            / <a href={link(parts.slice(0, index + 1).join("/"))}>{part}</a>
          </>
        ))}
      </nav>
      {file ? (
        <FileView key={full} where={where} path={full} />
      ) : (
        <Directory key={path} where={where} path={path} link={link} />
      )}
    </>
  );
}
