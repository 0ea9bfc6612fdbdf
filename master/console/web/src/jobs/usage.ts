import type { Column } from "../components/table";
import { bytes, number, period, utilization } from "../format";
import type { Usage } from "./types";

const FIGURES: [title: string, key: keyof Usage, format: (value: number) => string][] = [
  ["CPU time", "cpu_time", (seconds) => (seconds < 60 ? `${number(seconds)}s` : period(seconds))],
  ["Peak memory", "peak_memory", bytes],
  ["GPU use", "gpu_utilization", utilization],
  ["Peak GPU memory", "peak_gpu_memory", bytes],
];

/** Return a column for each figure that is known for at least one of these ended tasks. */
export const usageColumns = (rows: Usage[]): Column<Usage>[] =>
  FIGURES.filter(([, key]) => rows.some((row) => row[key] != null)).map(([title, key, format]) => ({
    title,
    class: "number",
    cell: (row) => (row[key] == null ? "–" : format(row[key])),
  }));
