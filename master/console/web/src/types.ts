// The shapes that master/console/pages returns. Times are Unix seconds, and memory is in MB.

export type Amounts = Record<string, number>;

export interface Ref {
  id: string;
  name: string;
}

export interface Page<Row> {
  rows: Row[];
  total: number;
  offset: number;
  limit: number;
  /** How many rows can be reached by paging. */
  depth: number;
  sort: string;
  counts?: Record<string, number>;
}

export interface Session {
  cluster: string;
  principal: string | null;
  login: string;
  may: Record<"deactivate" | "add_policy" | "check_plan" | "apply_plan", boolean>;
  has_gpus: boolean;
  version: string;
  leader: string;
  elected: number;
  masters: string[];
  /** False with `--jobs off`. */
  jobs: boolean;
  /** Empty unless the registry is suspect. */
  registry_warning: string;
  follows_plans: boolean;
  plan: {
    name: string;
    version: number;
    timezone: string;
    interval: string;
    until: number | null;
  } | null;
  time: number;
}

export interface Agent extends Ref {
  state: string;
  /** Why the agent is out of service, or "". */
  reason: string;
  problems: [check: string, message: string][];
  /** Null if the agent has never reported to this master. */
  tasks: number | null;
  total: Amounts;
  allocated: Amounts;
  used: Amounts | null;
  /** The mean utilization of the measured GPUs, from 0 to 1. */
  gpu_use: number | null;
  withheld_gpus: number;
  registered: number | null;
}

/** A measurement that is absent or null is unknown. */
export interface Device {
  name: string;
  index: string;
  model: string;
  utilization?: number | null;
  memory_used_bytes?: number | string | null;
  memory_total_bytes?: number | string | null;
}

export interface Framework extends Ref {
  state: string;
  roles: string[];
  user: string;
  tasks: number;
  held: Amounts;
  share: number;
  registered: number;
  /** Null unless it waits; empty while the explanation is being computed. */
  waiting: string[] | null;
}

export interface Task extends Ref {
  /** NUMBER_INDEX, for a task of a submission. */
  number: string | null;
  framework: Ref;
  agent: Ref;
  role: string;
  state: string;
  run_state: string | null;
  started: number | null;
  ended: number | null;
  active: boolean;
  resources: Amounts;
  note: string;
}

export interface Problem {
  code: string;
  message: string;
  consumer: string;
  key: string;
  interval: string;
  group: string;
}

export interface Balance {
  group: string;
  default_group: boolean;
  interval: string;
  total: Amounts;
  balance: Amounts;
}

export interface Review {
  version: number;
  problems: Problem[];
  changes: { where: string; key: string; before: string; after: string }[];
  balances: Balance[];
  return_times: { consumer: string; seconds: number; detail: string }[];
  targets: { group: string; consumer: string; used: Amounts; before: Amounts; after: Amounts }[];
  victims: {
    framework_id: string;
    task_id: string;
    role: string;
    hostname: string;
    grace_seconds: number;
    reason: string;
  }[];
}

export interface Revision {
  version: number;
  text: string;
  message: string;
  author: string;
  time: number;
}

export interface Versions {
  revision?: Revision;
  history: Revision[];
}
