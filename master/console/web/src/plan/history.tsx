import { useEffect, useState } from "preact/hooks";
import { asError, failed, offline, reloads, type Live } from "../api";
import { Badge, Card, Empty, Loaded, Time } from "../components/basics";
import { announce, Dialog } from "../components/dialog";
import { Table } from "../components/table";
import { useSession } from "../session";
import type { Revision, Versions } from "../types";
import { getPlan } from "./calls";
import { ApplyDialog } from "./review";

export function History({ liveVersion }: { liveVersion: number }) {
  const { may } = useSession();
  const [live, setLive] = useState<Live<Versions>>({});
  const [opened, setOpened] = useState<{ revision: Revision; rollBack: boolean } | null>(null);
  useEffect(() => {
    getPlan().then(
      (data) => setLive({ data }),
      (thrown) => setLive((old) => failed(old, thrown)),
    );
  }, [liveVersion, reloads.use(), offline.use()]);
  function open(version: number, rollBack: boolean) {
    getPlan(version).then(
      ({ revision }) => setOpened({ revision: revision!, rollBack }),
      (thrown) => announce(asError(thrown).message),
    );
  }
  const close = () => setOpened(null);
  const latest = live.data?.history[0]?.version ?? 0;
  const buttons = ({ version }: Revision) => (
    <div class="actions">
      {may.apply_plan && version !== latest && (
        <button aria-label={`Roll back to version ${version}`} onClick={() => open(version, true)}>
          Roll back…
        </button>
      )}
      <button aria-label={`View version ${version}`} onClick={() => open(version, false)}>
        View
      </button>
    </div>
  );
  return (
    <Card>
      <Loaded live={live}>
        {({ history }) =>
          history.length === 0 ? (
            <Empty title="No plan has been applied" />
          ) : (
            <Table
              rows={history}
              rowKey={(row) => String(row.version)}
              columns={[
                {
                  title: "Version",
                  class: "nowrap",
                  cell: (row) => (
                    <>
                      {row.version} {row.version === latest && <Badge state="active" />}
                    </>
                  ),
                },
                { title: "Applied", class: "nowrap", cell: (row) => <Time at={row.time} /> },
                { title: "Author", class: "nowrap", cell: (row) => row.author || "anonymous" },
                { title: "Message", class: "wide", cell: (row) => row.message },
                { title: "Actions", class: "nowrap", cell: buttons },
              ]}
            />
          )
        }
      </Loaded>
      {opened?.rollBack && (
        <ApplyDialog
          title={`Roll back to version ${opened.revision.version}?`}
          text={opened.revision.text}
          base={latest}
          liveVersion={liveVersion}
          message={`Roll back to version ${opened.revision.version}`}
          onClose={close}
        />
      )}
      {opened && !opened.rollBack && (
        <Dialog wide title={`Version ${opened.revision.version}`} onClose={close}>
          <pre class="log" tabIndex={0}>
            {opened.revision.text}
          </pre>
          <form method="dialog" class="actions">
            <button>Close</button>
          </form>
        </Dialog>
      )}
    </Card>
  );
}
