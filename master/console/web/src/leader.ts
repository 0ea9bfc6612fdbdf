// Move the page to the leading master when this one steps down or stops.
import { useEffect } from "preact/hooks";
import { isThroughCommand, POLL_MS, repeat, type ApiError } from "./api";

const consoleOf = (address: string) => `${location.protocol}//${address}/ui/`;

function moveTo(address: string): void {
  location.replace(consoleOf(address) + location.hash);
}

/** Resolve to the address if its master leads, and reject otherwise. */
async function leads(address: string): Promise<string> {
  const response = await fetch(`${consoleOf(address)}leading`, {
    cache: "no-store",
    signal: AbortSignal.timeout(POLL_MS),
  });
  if (!response.ok) throw new Error(`${address} does not lead`);
  return address;
}

/** During an outage, keep the page and its data until another master leads, and then move there. */
export function useLeader(error: ApiError | undefined, own: string, masters: string[]): void {
  const isDown = error?.status === 0;
  const leader = error?.leader;
  useEffect(() => {
    if (isThroughCommand || (!isDown && !leader)) return;
    // A standby can still name a leader that has died, so try each address first.
    const candidates = leader ? [leader] : masters.filter((each) => each !== own);
    return repeat(async (isCurrent) => {
      const address = await Promise.any(candidates.map(leads)).catch(() => null);
      if (address && isCurrent()) moveTo(address);
    }, POLL_MS);
  }, [isDown, leader]);
}
