import { useState } from "preact/hooks";
import { asError, get } from "../api";
import { announce } from "../components/dialog";
import { save } from "../logs/file";
import type { Params } from "../router";

// Finding the tasks of a large sweep takes seconds.
const TIMEOUT_MS = 60_000;

/** A button that saves what `mesos-py cp` would copy, as a ZIP file. */
export function DownloadResults({ params, name }: { params: Params; name?: string }) {
  const [busy, setBusy] = useState(false);
  async function download() {
    setBusy(true);
    try {
      const found = await get<{ ticket: string; name: string }>(
        "download-results",
        params,
        TIMEOUT_MS,
      );
      save(found.ticket, found.name);
      announce(`Downloading ${found.name}. If anything is missing, its INCOMPLETE.txt says why.`);
    } catch (thrown) {
      announce(`The download failed: ${asError(thrown).message}`);
    }
    setBusy(false);
  }
  return (
    <button aria-label={name} disabled={busy} onClick={download}>
      Download results
    </button>
  );
}
