// Search a file for text as it is displayed, ignoring case.
import {
  endOf,
  firstLines,
  lastLines,
  readBefore,
  readFrom,
  slice,
  type Part,
  type Source,
} from "./file";
import { draw } from "./screen";

/** Return the offsets of `term` in `text`. */
export function matchesIn(text: string, term: string): number[] {
  const pattern = new RegExp(term.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "gi");
  return term ? Array.from(text.matchAll(pattern), (match) => match.index) : [];
}

/** Rule out a part without drawing it, which is slow, unless it has unusual sequences. */
function mayMatch(part: Part, term: string): boolean {
  const text = new TextDecoder().decode(part.data).replace(/\x1b\[[\d;]*[mK]/g, "");
  // Spaces on the screen may be tabs in the file.
  return (
    /[\x08\x1b]/.test(text) ||
    term.split(" ").every((word) => !word || matchesIn(text, word).length > 0)
  );
}

/** Find the nearest part with a match after or before `offset`, while `proceed` returns true. */
export async function findPart(
  source: Source,
  offset: number,
  term: string,
  forward: boolean,
  proceed: (offset: number) => boolean,
): Promise<Part | undefined> {
  while (proceed(offset)) {
    let rest = await (forward ? readFrom : readBefore)(source, offset);
    const isLast = forward ? endOf(rest) >= rest.size : !rest.start;
    if (!rest.data.length) return;
    offset = forward ? endOf(rest) : rest.start;
    while (rest.data.length && mayMatch(rest, term)) {
      const part = (forward ? firstLines : lastLines)(rest);
      if (matchesIn((await draw(part.data)).text, term).length) return part;
      rest = forward ? slice(rest, part.data.length) : slice(rest, 0, -part.data.length);
    }
    if (isLast) return;
  }
}
