import type { Amounts, Device } from "./types";

const numbers = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });
const exact = new Intl.NumberFormat("en", { maximumFractionDigits: 3 });

export const number = (value: number) => numbers.format(value);
export const percent = (part: number) => `${Math.round(100 * part)}%`;
export const plural = (count: number, noun: string) =>
  `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

export function bytes(size: number): string {
  const units = ["B", "KB", "MB", "GB", "TB", "PB"];
  const step = size < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(size) / 10));
  return `${Number((size / 1024 ** step).toPrecision(4).replace(/(\.\d)\d+/, "$1"))} ${units[step]}`;
}

/** Format a GPU's utilization, which is in percent. */
export const utilization = (value?: number | null) =>
  value == null ? "unknown" : percent(value / 100);

/** Format a device's memory as "61.5 of 80 GB", or return "" if it is unknown. */
export function deviceMemory({
  memory_used_bytes: used,
  memory_total_bytes: total,
}: Device): string {
  const gb = (size: number | string) => Number((Number(size) / 2 ** 30).toFixed(1));
  return used == null || total == null ? "" : `${gb(used)} of ${gb(total)} GB`;
}

const isSize = (name: string) => name === "mem" || name === "disk";

export function amount(name: string, value: number): string {
  return isSize(name) ? bytes(value * 2 ** 20) : (value < 1 ? exact : numbers).format(value);
}

/** Format resources as "2 cpus, 512 MB mem", or slots as a plain number. */
export function amounts(values: Amounts): string {
  if (values.slots !== undefined) return number(values.slots);
  const parts = Object.entries(values).sort(
    ([a], [b]) => Number(b === "cpus") - Number(a === "cpus") || a.localeCompare(b),
  );
  return parts.map(([name, value]) => `${amount(name, value)} ${name}`).join(", ") || "–";
}

export function duration(seconds: number): string {
  const whole = Math.max(0, Math.round(seconds));
  for (const [unit, size] of [
    ["d", 86400],
    ["h", 3600],
    ["m", 60],
  ] as const) {
    if (whole >= 2 * size) return `${Math.floor(whole / size)}${unit}`;
  }
  return `${whole}s`;
}

/** Format seconds with two units, such as "2h 59m", where "2h" would mislead. */
export function period(seconds: number): string {
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return duration(seconds);
  const hours = Math.floor(minutes / 60);
  if (hours < 48) return minutes % 60 ? `${hours}h ${minutes % 60}m` : `${hours}h`;
  return `${Math.floor(hours / 24)}d${hours % 24 ? ` ${hours % 24}h` : ""}`;
}

let skew = 0;

/** Measure ages against the master's clock, which may differ from the browser's. */
export const setMasterTime = (time: number) => void (skew = time - Date.now() / 1000);
export const now = () => Date.now() / 1000 + skew;

/** Format the number of indices in each state, as in "2 running, 8 waiting". */
export const stateCounts = (counts: Record<string, number>) =>
  Object.entries(counts)
    .map(([state, count]) => `${number(count)} ${state}`)
    .join(", ");
