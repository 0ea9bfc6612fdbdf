// Read a sandbox file in parts that are small enough to draw.
import { get } from "../api";
import { query } from "../router";

export type Where = { framework: string; task: string; launched?: string };
export type Source = Where & { path: string };

export interface Part {
  start: number;
  data: Uint8Array;
  /** The size of the whole file. */
  size: number;
}

export const MAX_LINES = 2000;
const READ_BYTES = 256 * 1024;
// A longer line may be split between two parts.
const MAX_ALIGN_BYTES = 16 * 1024;
const [LF, CR, ESC] = [10, 13, 27];

export const endOf = (part: Part) => part.start + part.data.length;

export function slice(part: Part, from: number, to?: number): Part {
  return { ...part, start: part.start + from, data: part.data.subarray(from, to) };
}

export async function read(source: Source, offset: number, length = READ_BYTES): Promise<Part> {
  const part = await get<{ start: number; size: number; data: string }>("file", {
    ...source,
    offset,
    length,
  });
  const text = atob(part.data);
  return { ...part, data: new Uint8Array(text.length).map((_, index) => text.charCodeAt(index)) };
}

function alignStart(part: Part): Part {
  if (!part.start || part.data.length < READ_BYTES) return part;
  const head = part.data.subarray(0, MAX_ALIGN_BYTES);
  return slice(part, head.indexOf(LF) + 1 || head.indexOf(CR) + 1);
}

/** Read whole lines from `offset`, or from the oldest output that rotation has kept. */
export async function readFrom(source: Source, offset: number): Promise<Part> {
  const part = await read(source, offset);
  if (endOf(part) >= part.size) return part;
  const cut = [LF, CR]
    .map((byte) => part.data.lastIndexOf(byte) + 1)
    .find((at) => at > READ_BYTES - MAX_ALIGN_BYTES);
  return slice(part, 0, cut);
}

/** Read whole lines up to `end`. The part is empty if rotation has discarded them. */
export async function readBefore(source: Source, end: number): Promise<Part> {
  const part = await read(source, Math.max(0, end - READ_BYTES));
  return alignStart(slice(part, 0, Math.max(0, end - part.start)));
}

export function firstLines(part: Part): Part {
  let lines = 0;
  const last = part.data.findIndex((byte) => byte === LF && ++lines === MAX_LINES);
  return last < 0 ? part : slice(part, 0, last + 1);
}

export function lastLines(part: Part): Part {
  let lines = 0;
  return slice(part, part.data.findLastIndex((byte) => byte === LF && ++lines > MAX_LINES) + 1);
}

/** Return the end of the file, reading only what is new if `shown` was its end before. */
export async function readTail(source: Source, shown?: Part): Promise<Part> {
  if (shown?.data.length) {
    // Read the last byte again, to notice a file that was truncated or replaced.
    const more = await read(source, endOf(shown) - 1);
    const continues = more.start === endOf(shown) - 1 && more.data[0] === shown.data.at(-1);
    if (continues && more.data.length === 1 && more.size === endOf(shown)) return shown;
    if (continues && more.data.length > 1 && more.data.length < READ_BYTES) {
      const data = new Uint8Array(endOf(more) - shown.start);
      data.set(shown.data);
      data.set(more.data, shown.data.length - 1);
      const joined = { start: shown.start, size: more.size, data };
      return lastLines(alignStart(slice(joined, Math.max(0, data.length - READ_BYTES))));
    }
  }
  return lastLines(alignStart(await read(source, -READ_BYTES)));
}

/** Guess whether data is binary. A few stray bytes must not hide a log. */
export function isBinary(data: Uint8Array): boolean {
  let odd = 0;
  for (const char of new TextDecoder().decode(data)) {
    const code = char.charCodeAt(0);
    if (code < 7 || (code > 15 && code < 32 && code !== ESC)) odd += 4;
    // Text in a legacy encoding also has invalid UTF-8, so that counts for less.
    else if (code === 0xfffd) odd += 1;
  }
  return odd > 0.3 * data.length;
}

/** Let the browser stream the content of a download ticket to a file. */
export function save(ticket: string, name: string): void {
  const href = `download${query({ ticket })}`;
  Object.assign(document.createElement("a"), { href, download: name }).click();
}

/** Let the browser stream the file to disk. Return the number of bytes lost to rotation. */
export async function download(source: Source): Promise<number> {
  const { start } = await read(source, 0, 1);
  const { ticket } = await get<{ ticket: string }>("download", source);
  save(ticket, source.path.split("/").at(-1) + (start ? ".partial" : ""));
  return start;
}
