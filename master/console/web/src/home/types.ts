// The messages of queue.proto, as master/console/pages/home.py passes them on. Protobuf writes
// 64-bit integers as strings.
import type { Controls } from "../pages/agent-actions";
import type { Amounts, Device, Ref } from "../types";

export interface Entry {
  run_state: string;
  number?: string;
  user: string;
  name: string;
  tasks: number;
  resources: Amounts;
  end_time?: number;
  first_end_time?: number;
  time_limit?: number;
  start_time?: number;
  start_is_certain: boolean;
  reason: string;
  framework_id?: string;
  job?: string;
  gpu_utilization?: number;
  idle_gpus: number;
}

export interface Entries {
  rows: Entry[];
  total: number;
}

export interface Gpu {
  device: Device;
  state: string;
  reason: string;
  holder?: Entry;
  idle?: { since_time: number; reclaim_time?: number };
}

export interface Outage extends Controls {
  host: string;
  agent_id?: string;
  state: string;
  reason: string;
  resources: Amounts;
  entries: Entry[];
  unlisted_entries: number;
  remedies: { action: string; description: string; command: string; allowed: boolean }[];
}

export interface Outages {
  rows: Outage[];
  unlisted: number;
}

export interface HomeData {
  /** Null if jobs need no login. */
  me: string | null;
  free: Amounts;
  total: Amounts;
  restricted: boolean;
  gaps: string[];
  outages: Outages;
  gpu_states: Record<string, number>;
  unlisted_gpus: number;
  hosts: { rows: (Ref & { gpus: Gpu[] })[]; total: number; offset: number; limit: number };
  mine: Entries;
  others: Entries;
  waiting: Entries;
}
