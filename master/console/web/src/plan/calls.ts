// The plan editor's requests to the master.
import { asError, POLL_MS, post, repeat } from "../api";
import type { Review, Versions } from "../types";

// These requests change nothing, so their errors must not say that they may have taken effect.
export const READ_ONLY = { dry_run: "true" };

const call = <T>(type: string, payload: object, params = {}) =>
  post<T>("call", { type, [type.toLowerCase()]: payload }, params);
const read = <T>(type: string, payload: object) => call<T>(type, payload, READ_ONLY);

export const getPlan = (version?: number) => read<Versions>("GET_PLAN", { version });

export const dryRun = (text: string, drop_roles: string[]) =>
  read<Review>("CHECK_PLAN", { text, drop_roles, dry_run: true });

export const appliedText = (version: number) => `The plan was applied as version ${version}.`;

const PAUSE_PER_WORK = 10;

/** Like `repeat`, but pause longer after a slow step, because a large plan loads the master. */
export function keepChecking(step: (isCurrent: () => boolean) => Promise<boolean>): () => void {
  return repeat(async (isCurrent) => {
    const start = performance.now();
    const wasAnswered = await step(isCurrent);
    const extraMs = wasAnswered ? PAUSE_PER_WORK * (performance.now() - start) - POLL_MS : 0;
    await new Promise((resolve) => setTimeout(resolve, extraMs));
  }, POLL_MS);
}

export interface Proposal {
  text: string;
  /** The version that this text replaces. The master refuses if another version is live. */
  base: number;
}

// The last proposal that got no reply. It outlives its dialog, which may be opened again.
let unanswered: Proposal | null = null;

/** Return the version that an earlier request without a reply made of this proposal, or 0. */
export async function appliedVersion({ text, base }: Proposal): Promise<number> {
  const lost = unanswered;
  if (lost?.text !== text) return 0;
  const version = lost.base + 1;
  const { history } = await getPlan();
  // A proposal that starts from a later version is a new decision to return to this text.
  if (base > version || !history.some((each) => each.version === version)) return 0;
  return (await getPlan(version)).revision!.text === text ? version : 0;
}

/** Apply a proposal at most once, however often this is called, and return its version. */
export async function apply(proposal: Proposal, fields: object): Promise<number> {
  const { text, base } = proposal;
  const earlier = await appliedVersion(proposal);
  if (earlier) return earlier;
  try {
    return (await call<Review>("APPLY_PLAN", { text, if_version: base, ...fields })).version;
  } catch (thrown) {
    if (asError(thrown).isOutage) unanswered = proposal;
    throw thrown;
  }
}

/** Forget a request without a reply, once the user has been told its outcome. */
export function forgetUnanswered(): void {
  unanswered = null;
}
