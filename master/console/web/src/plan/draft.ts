// The draft of a plan, which is its TOML text. The master applies grid edits to it and checks it.
import { useEffect, useRef, useState } from "preact/hooks";
import { asError, post, reloads, type ApiError } from "../api";
import { announce } from "../components/dialog";
import type { Review } from "../types";
import { appliedText, getPlan, keepChecking, READ_ONLY } from "./calls";
import type { Edit, GridData } from "./grid";

interface Draft {
  text: string;
  /** The version that the draft started from. */
  base: number;
}

interface Checked {
  text: string;
  grid: GridData | null;
  review: Review;
}

const DRAFT_KEY = "mesos-py-plan-draft";

const template = () => `schema = 1
consumer = [
  { path = "*", borrow = true },
]

[plan]
name = "main"
timezone = "${Intl.DateTimeFormat().resolvedOptions().timeZone}"
`;

const saved = (): Draft | null => JSON.parse(sessionStorage.getItem(DRAFT_KEY) ?? "null");

/** Keep a draft across page changes and reloads, and keep its check up to date. */
export function useDraft(liveVersion: number) {
  const draft = useRef<Draft | null>(null);
  const queue = useRef<Promise<unknown>>(Promise.resolve());
  const [checked, setChecked] = useState<Checked | null>(null);
  const [checkError, setCheckError] = useState<ApiError | null>(null);
  // Kept apart, so that the next successful check does not hide that an edit was lost.
  const [editError, setEditError] = useState<ApiError | null>(null);
  const [pending, setPending] = useState(0);
  const [, setShown] = useState<Draft | null>(null);

  const show = (next: Draft | null) => setShown((draft.current = next));

  function store(change: Partial<Draft>) {
    show({ ...draft.current!, ...change });
    sessionStorage.setItem(DRAFT_KEY, JSON.stringify(draft.current));
  }

  /**
   * Run steps one after another, so that each edit applies to the result of the previous one.
   * Resolve to the step's error.
   */
  function enqueue(step: () => Promise<void>): Promise<ApiError | null> {
    const outcome = queue.current.then(step).then(() => null, asError);
    queue.current = outcome;
    return outcome;
  }

  async function send(edits: Edit[]) {
    if (!draft.current) return;
    const { text } = draft.current;
    const result = await post<Checked>("edit-plan", { text, edits }, READ_ONLY);
    if (draft.current?.text !== text) return;
    if (edits.length) store({ text: result.text });
    setChecked(result);
    setCheckError(null);
  }

  async function load() {
    const { revision } = await getPlan();
    const live = { text: revision?.text ?? template(), base: revision?.version ?? 0 };
    const own = saved();
    // The draft was applied, but the reply did not arrive.
    if (own && own.text === live.text && own.base < live.base) {
      sessionStorage.removeItem(DRAFT_KEY);
      announce(appliedText(live.base));
    }
    show(saved() ?? live);
    await send([]);
  }

  // Problems also depend on the agents and on role policies, which change without an edit.
  async function check(): Promise<boolean> {
    const error = await enqueue(load);
    setCheckError(error);
    return !error;
  }

  useEffect(() => keepChecking(check), [liveVersion, reloads.use()]);
  return {
    draft: draft.current,
    checked: draft.current && checked,
    checkError,
    editError,
    isChecking: pending > 0 || checked?.text !== draft.current?.text,
    isEdited: saved() !== null,
    type: (text: string) => store({ text }),
    check,
    async edit(edit: Edit) {
      setPending((count) => count + 1);
      setEditError(null);
      const error = await enqueue(() => send([edit]));
      if (error) setEditError(error);
      setPending((count) => count - 1);
    },
    rebase: () => store({ base: liveVersion }),
    discard() {
      sessionStorage.removeItem(DRAFT_KEY);
      show(null);
      setChecked(null);
      setEditError(null);
      void check();
    },
  };
}
