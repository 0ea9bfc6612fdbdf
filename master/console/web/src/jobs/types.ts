// The objects of docs/reference/jobs-api.md, as master/console/pages/jobs.py passes them on.
import type { Params } from "../router";
import type { Amounts, Page, Ref } from "../types";

export interface Update {
  version: number;
  state: string;
  message: string | null;
  updated: number;
  failures: number;
  start_time: number;
  end_time: number | null;
}

export interface Run {
  run: number | null;
  version: number;
  state: string;
  run_state: string | null;
  has_launched: boolean;
  cause: string;
  scheduled_time: number | null;
  start_time: number | null;
  end_time: number | null;
  instances: number;
  succeeded: number;
  failed: number;
  failed_indices: string | null;
  message: string | null;
  times: number;
}

export interface Job {
  name: string;
  type: "service" | "system" | "batch";
  submission: number | null;
  resources: Amounts;
  timeout: number | null;
  limit_time: number | null;
  on_hold: boolean;
  owner: string | null;
  role: string;
  user: string;
  labels: Record<string, string>;
  version: number;
  stable_version: number | null;
  state: string;
  run_state: string | null;
  run_counts: Record<string, number>;
  instances: number;
  running: number;
  ready: number;
  waiting: number;
  update: Update | null;
  last_run: Run | null;
  after: string[];
  schedule: string | null;
  next_run_time: number | null;
  last_success_time: number | null;
  failures: number;
  failed_runs: number;
  missed_runs: number;
  skipped_runs: number;
}

export interface TaskRef {
  task_id: string;
  framework_id: string;
  agent: Ref;
}

/** What an ended task has used. Memory is in bytes. */
export interface Usage {
  cpu_time?: number;
  peak_memory?: number;
  gpu_utilization?: number;
  peak_gpu_memory?: number;
}

export interface Instance extends TaskRef, Usage {
  host: string;
  index: number;
  run: number;
  version: number;
  state: string;
  run_state: string | null;
  start_time: number | null;
  message: string | null;
  canary?: boolean;
  limit_time?: number | null;
  tcp_ports?: Record<string, number>;
  ports?: Record<string, number>;
  end_time?: number;
  exit_code?: number | null;
}

export interface Wait {
  run: number | null;
  count: number;
  indices: string;
  reason: string;
}

export interface Status extends Job {
  tasks: Page<Instance>;
  task_count: number;
  task_limit: number;
  task_prefix: string;
  addresses: Record<string, string>;
  framework_ids: string[];
  /** Set if the job is only a submission, which has a page of its own. */
  is_submission?: boolean;
  actions: string[];
  extension: Params | null;
  /** The runs that can be repeated, and the versions that can be restored. */
  repeatable: number[];
  restorable: number[];
  ended: Instance[];
  runs: Run[];
  waits: Wait[];
}

export interface Version {
  version: number;
  time: number;
  author: string | null;
  cause: string;
  stable: boolean;
  diff: { field: string; old: unknown; new: unknown }[] | null;
}

export interface History {
  versions: Version[];
  runs: Run[];
  events: { time: number; message: string }[];
}
