// The sandbox browser.
import { useLive } from "../api";
import { Card, Empty, Loaded, Notice, Search, Time } from "../components/basics";
import { PagedTable, useListParams } from "../components/table";
import { bytes } from "../format";
import type { Where } from "../logs/file";
import { FileView } from "../logs/view";
import { href, route } from "../router";
import type { Page } from "../types";

interface Entry {
  name: string;
  kind: "directory" | "file" | "other";
  mode: string;
  owner: string;
  size: number;
  modified: number;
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
  const { page, params } = route.use();
  const { path = "", file } = params;
  const link = (path: string, file?: string) =>
    href(page, { ...params, q: "", sort: "", offset: "", path, file });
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
        <FileView key={full} source={{ ...where, path: full }} />
      ) : (
        <Directory key={path} where={where} path={path} link={link} />
      )}
    </>
  );
}
