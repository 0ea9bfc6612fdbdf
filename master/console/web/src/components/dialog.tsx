import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { asError, reload } from "../api";
import { Store } from "../store";
import { Notice } from "./basics";

const toast = new Store("");
let toastTimer = 0;

export function announce(text: string): void {
  toast.set(text);
  clearTimeout(toastTimer);
  toastTimer = window.setTimeout(() => toast.set(""), 5000 + 40 * text.length);
}

export function Toast() {
  const text = toast.use();
  return (
    <div class="toast" role="status">
      {text}
    </div>
  );
}

export function Dialog(props: {
  title: string;
  wide?: boolean;
  onClose: () => void;
  children: ComponentChildren;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog
      ref={dialog}
      class={props.wide ? "wide" : ""}
      aria-label={props.title}
      onClose={props.onClose}
    >
      <h2>{props.title}</h2>
      {props.children}
    </dialog>
  );
}

export type Fields = Record<string, string>;

const fieldsOf = (form: HTMLFormElement) => Object.fromEntries(new FormData(form)) as Fields;

export interface ConfirmProps {
  title: string;
  /** The text of the button that confirms. */
  verb: string;
  /** The text of the button that closes the dialog, if "Cancel" would be ambiguous. */
  dismiss?: string;
  danger?: boolean;
  wide?: boolean;
  blocked?: boolean;
  /** Perform the action with the values of the form's fields, and return a message to show. */
  run: (fields: Fields) => Promise<string>;
  /** Called with the values of the form's fields, at first and after each edit. */
  onFields?: (fields: Fields) => void;
  children?: ComponentChildren;
}

/** A dialog that asks before an action, and stays open to show its error. */
export function Confirm(props: ConfirmProps & { onClose: () => void }) {
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState("");
  const form = useRef<HTMLFormElement>(null);
  const report = () => props.onFields?.(fieldsOf(form.current!));
  useLayoutEffect(report, []);
  async function submit(form: HTMLFormElement) {
    setBusy(true);
    try {
      announce(await props.run(fieldsOf(form)));
      form.closest("dialog")?.close();
      reload();
    } catch (thrown) {
      setError(thrown instanceof Error ? thrown.message : asError(thrown).message);
    }
    setBusy(false);
  }
  return (
    <Dialog title={props.title} wide={props.wide} onClose={props.onClose}>
      <form
        ref={form}
        onInput={report}
        onSubmit={(event) => {
          event.preventDefault();
          void submit(event.currentTarget);
        }}
      >
        {props.children}
        {error && <Notice tone="bad">{error}</Notice>}
        <div class="actions">
          <button type="button" onClick={(event) => event.currentTarget.closest("dialog")?.close()}>
            {props.dismiss ?? "Cancel"}
          </button>
          <button class={props.danger ? "danger" : "primary"} disabled={busy || props.blocked}>
            {props.verb}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

/** A button that asks before an action that stays in the page, such as an edit of a draft. */
export function Action(props: ConfirmProps & { label: string }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <button class={props.danger ? "caution" : ""} onClick={() => setOpen(true)}>
        {props.label}
      </button>
      {isOpen && <Confirm {...props} onClose={() => setOpen(false)} />}
    </>
  );
}

export function Field(props: {
  label: string;
  name: string;
  initial?: string;
  hint?: string;
  type?: "text" | "password";
  required?: boolean;
}) {
  // Live updates must not overwrite what is being typed.
  const [value, setValue] = useState(props.initial ?? "");
  return (
    <label class="field">
      <span>{props.label}</span>
      <input
        name={props.name}
        type={props.type as "text"}
        value={value}
        required={props.required}
        placeholder={props.hint}
        onInput={(event) => setValue(event.currentTarget.value)}
      />
    </label>
  );
}
