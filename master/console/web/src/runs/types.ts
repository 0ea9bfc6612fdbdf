// The replies of master/console/pages/runs.py.
import type { Entry } from "../home/types";
import type { Job, Usage, Wait } from "../jobs/types";
import type { Params } from "../router";
import type { Amounts, Page } from "../types";

/** A row of the list: a submission, which has a `number`, or a named `job`. */
export interface Row {
  number?: number;
  /** Set if the search names one index. */
  index?: number | null;
  job?: Job;
  name: string;
  state: string;
  counts?: Record<string, number>;
  /** When the time limit of a run or index expires. A whole sweep has none. */
  limit_time?: number | null;
  owner: string;
  resources: Amounts;
  command?: string;
  submit_time: number;
  end_time: number | null;
  message: string;
}

export interface Index extends Usage {
  index: number;
  run_state: string;
  parameters?: Record<string, string>;
  exit_code?: number;
  signal?: string;
  hosts?: string[];
  task_id?: string;
  start_time?: number;
  end_time?: number;
  limit_time?: number | null;
  restarts?: number;
  message?: string;
  previous_message?: string;
}

export interface Run {
  number: number;
  name: string;
  run_state: string;
  run_counts: Record<string, number>;
  count: number;
  members?: number;
  owner?: string;
  user: string;
  role: string;
  resources: Amounts;
  timeout?: number;
  submit_time: number;
  end_time?: number;
  start_at?: number;
  command?: string;
  grid?: Record<string, string[]>;
  git?: { commit: string; changed: boolean };
  rerun_of?: string;
  outputs_from?: string;
  after?: { number: number; index: number | null; outcome: string }[];
  /** What the submitting program has stored, such as the options of `sbatch`. */
  details?: Record<string, string>;
  message: string;
  warning?: string;
  /** What the run has left, and the command that fetches it. */
  results?: string;
  records: Page<Index>;
  /** Whether the run, or its selected index, has had a task. */
  has_started: boolean;
  task_prefix: string;
  waits: Wait[];
  queued: Entry | null;
  actions: string[];
  extension: Params | null;
}

export interface Attempt {
  task_id: string;
  hosts: { name: string; gpu_model: string | null }[];
  start_time: number;
  end_time: number | null;
  cause: string | null;
}

/** What `mesos-py job record` prints, for one index. */
export interface RunRecord {
  command?: string;
  env?: Record<string, string>;
  image?: string;
  image_digest?: string;
  outputs?: string[];
  python?: string;
  packages?: string[];
  indices: { attempts: Attempt[] }[];
}
