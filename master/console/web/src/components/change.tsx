// The dialog for every change to the cluster or its work. The master parses the fields, describes
// the change before it is made, and reports it afterwards, so the dialog has no rules of its own.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { asError, POLL_MS, post, repeat } from "../api";
import type { Params } from "../router";
import { Notice } from "./basics";
import { Confirm, type Fields } from "./dialog";

const TYPING_MS = 250;

interface Props {
  /** A key of CHANGES in master/console/changes. */
  change: string;
  /** What to change. The master refuses if the `revision` among them is no longer the latest. */
  params: Params;
  label: string;
  /** The button's accessible name, if several buttons have the same label. */
  name?: string;
  title: string;
  verb: string;
  dismiss?: string;
  danger?: boolean;
  onDone?: () => void;
  /** The dialog's fields. */
  children?: ComponentChildren;
}

// The IDs of the requests that got no reply. Sending such a request again, even from a dialog that
// was opened again, reuses its ID, by which the master recognizes it.
const unanswered = new Map<string, string>();

const keyOf = ({ change, params }: Props, fields: Fields) =>
  JSON.stringify([change, { ...params, revision: "" }, fields]);

async function send(props: Props, fields: Fields, extra: Params): Promise<string[]> {
  const params = { ...props.params, change: props.change, ...extra };
  return (await post<{ lines: string[] }>("change", fields, params)).lines;
}

async function perform(props: Props, fields: Fields): Promise<string> {
  const key = keyOf(props, fields);
  // Browsers offer crypto.randomUUID only over HTTPS and on localhost.
  const id = unanswered.get(key) ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
  unanswered.set(key, id);
  try {
    const lines = await send(props, fields, { request_id: id });
    unanswered.delete(key);
    props.onDone?.();
    return lines.join(" ");
  } catch (thrown) {
    if (!asError(thrown).isOutage) unanswered.delete(key);
    throw thrown;
  }
}

interface Preview {
  /** The fields that the dry run was made for. */
  fields: Fields;
  lines?: string[];
  error?: string;
}

/** Keep the dry run for the current fields up to date. Return null until it has arrived. */
function usePreview(props: Props, fields: Fields | null): Preview | null {
  const [preview, setPreview] = useState<Preview | null>(null);
  useLayoutEffect(() => {
    if (!fields) return;
    let stop = () => {};
    async function step(isCurrent: () => boolean) {
      const request_id = unanswered.get(keyOf(props, fields!));
      const result = await send(props, fields!, { dry_run: "true", request_id }).then(
        (lines) => ({ lines }),
        (thrown) => ({ error: asError(thrown).message }),
      );
      if (isCurrent()) setPreview({ fields: fields!, ...result });
    }
    const timer = setTimeout(() => (stop = repeat(step, POLL_MS)), preview ? TYPING_MS : 0);
    return () => {
      clearTimeout(timer);
      stop();
    };
  }, [fields]);
  return preview?.fields === fields ? preview : null;
}

function ChangeDialog(props: Props & { onClose: () => void }) {
  const [fields, setFields] = useState<Fields | null>(null);
  const preview = usePreview(props, fields);
  return (
    <Confirm
      {...props}
      blocked={!preview?.lines}
      onFields={setFields}
      run={(given) => perform(props, given)}
    >
      {props.children}
      <section class="preview" aria-label="Dry run" aria-live="polite" aria-busy={!preview}>
        {!preview && <p class="quiet">Checking what this would do…</p>}
        {preview?.error && <Notice>{preview.error}</Notice>}
        {preview?.lines && (
          <ul class="findings">
            {preview.lines.map((line) => (
              <li>{line}</li>
            ))}
          </ul>
        )}
      </section>
    </Confirm>
  );
}

/** A button that opens the dialog of a change. */
export function Change(props: Props) {
  // The change applies to what the page showed at the click, whatever is polled later.
  const [opened, setOpened] = useState<Props | null>(null);
  return (
    <>
      <button
        class={props.danger ? "caution" : ""}
        aria-label={props.name}
        onClick={() => setOpened(props)}
      >
        {props.label}
      </button>
      {opened && <ChangeDialog {...opened} onClose={() => setOpened(null)} />}
    </>
  );
}
