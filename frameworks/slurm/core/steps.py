"""Place the tasks of an srun call on the CPUs, GPUs and memory of its job."""

from __future__ import annotations

from typing import NamedTuple

from frameworks.slurm.core import allocation, environment, ranges, values
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError, invalid
from frameworks.slurm.core.nodes import GPU_OPTIONS
from frameworks.slurm.core.options import Options, items
from frameworks.slurm.core.script import IGNORED

_UNBOUND = {"no", "none", "q", "quiet"}
_BINDINGS = {"v", "verbose", "rank", "rank_ldom", "core", "thread", "socket", "ldom"}


class Task(NamedTuple):
    """The placement of one task of a step.

    Attributes:
        node: The index of the task's node in the job.
        local_id: The task's rank on that node.
        gpus: The indices of the task's GPUs among the node's GPUs, or None for all.
    """

    node: int
    local_id: int
    gpus: list[int] | None


class Placement(NamedTuple):
    """A step's tasks in rank order, and the resources ("slots") that the step holds.

    The slot `0:cpu:3` is CPU 3 on node 0. The slot `0:mem:3:500` is 500 MB on node 0, where 3 is
    one of the step's CPUs and only makes the name unique.
    """

    tasks: list[Task]
    slots: list[str]


class Step:
    """The resource request of one srun call inside a job.

    `job` holds the job's `SLURM_*` variables and `mem`. The constructor raises SlurmError if the
    step would not fit even with no other steps running.
    """

    def __init__(self, options: Options, job: Variables) -> None:
        self._job, self._options = job, dict(options)
        self._hosts = job["SLURM_JOB_NODELIST"].split(",")
        self._sizes = {k: int(job.get(f"SLURM_{k.upper()}S_ON_NODE", 0)) for k in ("cpu", "gpu")}
        named = set(ranges.parse_hosts(options.get("nodelist", ""))) or set(self._hosts)
        if outside := named - set(self._hosts):
            raise self._error(f"node {min(outside)} is not part of the job")
        named -= set(ranges.parse_hosts(options.get("exclude", "")))
        self._allowed = [node for node, host in enumerate(self._hosts) if host in named]
        self._counts = self._task_counts()
        self._cpus = values.count(options, "cpus-per-task")
        if not self._cpus:
            inherited = int(job.get("SLURM_CPUS_PER_TASK", 1))
            self._cpus = inherited if inherited * self._counts[0] <= self._sizes["cpu"] else 1
        if "SLURM_GPUS_PER_TASK" in job and options.keys().isdisjoint(GPU_OPTIONS):
            self._options["gpus-per-task"] = job["SLURM_GPUS_PER_TASK"]
        needs = self._needs(self._counts[0])
        if needs["cpu"] > self._sizes["cpu"]:
            raise self._error("More processors requested than permitted")
        if needs["gpu"] > self._sizes["gpu"]:
            raise self._error("More GPUs requested than the job has")
        if not self._has_memory(needs, 0, set()):
            raise self._error(f"{self._memory(needs)} MB requested, but the job has {job['mem']}")

    def _error(self, reason: str) -> SlurmError:
        return SlurmError(f"Unable to create step for job {self._job['SLURM_JOB_ID']}: {reason}")

    def _task_counts(self) -> list[int]:
        """Return the number of tasks on each node of the step, largest first."""
        options, job, available = self._options, self._job, len(self._allowed)
        low, high = values.node_range(options)
        if max(low, 1) > available:
            raise self._error(f"Only allocated {available} nodes asked for {max(low, 1)}")
        nodes = min(high or available, available)
        tasks = allocation.task_count(options, nodes)
        if not tasks:
            # By default, scale the job's task count by the fraction of its nodes that the step
            # uses.
            tasks = -(-int(job.get("SLURM_NTASKS", len(self._hosts))) * nodes // len(self._hosts))
        nodes = min(nodes, tasks)
        if 0 < values.count(options, "ntasks-per-node") * nodes < tasks:
            raise self._error(f"--ntasks-per-node is too small for {tasks} tasks")
        return [tasks // nodes + (node < tasks % nodes) for node in range(nodes)]

    def _needs(self, tasks: int) -> dict[str, int]:
        gpus = allocation.gpu_count(self._options, len(self._counts), tasks)
        for_gpus = gpus * values.count(self._options, "cpus-per-gpu")
        return {"cpu": max(tasks * self._cpus, for_gpus), "gpu": gpus}

    def _memory(self, needs: dict[str, int]) -> int:
        # A step without a GPU option sees all the GPUs of its node.
        return allocation.memory(self._options, needs["cpu"], needs["gpu"] or self._sizes["gpu"])

    def _has_memory(self, needs: dict[str, int], node: int, taken: set[str]) -> bool:
        if not (wanted := self._memory(needs)):
            return True
        held = sum(int(slot.split(":")[3]) for slot in taken if slot.startswith(f"{node}:mem:"))
        return held + wanted <= float(self._job["mem"])

    def place(self, taken: set[str]) -> Placement | None:
        """Place the step on resources that are not in `taken`, or return None if it must wait."""
        placement, counts = Placement([], []), list(self._counts)
        for node in self._allowed:
            needs = self._needs(counts[0])
            got = {
                kind: [n for n in range(size) if f"{node}:{kind}:{n}" not in taken][: needs[kind]]
                for kind, size in self._sizes.items()
            }
            has_slots = all(len(got[kind]) == needs[kind] for kind in needs)
            if has_slots and self._has_memory(needs, node, taken):
                if memory := self._memory(needs):
                    placement.slots.append(f"{node}:mem:{got['cpu'][0]}:{memory}")
                placement.slots.extend(f"{node}:{kind}:{n}" for kind in got for n in got[kind])
                for local_id in range(counts.pop(0)):
                    placement.tasks.append(Task(node, local_id, self._share(got["gpu"], local_id)))
                if not counts:
                    return placement
        return None

    def _share(self, gpus: list[int], local_id: int) -> list[int] | None:
        if per_task := values.gpus(self._options, "gpus-per-task")[1]:
            return gpus[local_id * per_task :][:per_task]
        if per_gpu := values.count(self._options, "ntasks-per-gpu"):
            return [gpus[local_id // per_gpu]]
        return gpus if self._options.keys() & GPU_OPTIONS else None

    def variables(self, number: int, tasks: list[Task], rank: int) -> Variables:
        """Return the environment variables that the task of `rank` adds to the job's variables."""
        task, nodes = tasks[rank], sorted({each.node for each in tasks})
        layout = ranges.counts_text(self._counts)
        found: dict[str, object] = {
            "PROCID": rank,
            "LOCALID": task.local_id,
            "NODEID": nodes.index(task.node),
            "GTIDS": ",".join(str(n) for n, each in enumerate(tasks) if each.node == task.node),
            "STEP_NODELIST": ",".join(self._hosts[node] for node in nodes),
            **dict.fromkeys(("STEP_ID", "STEPID"), number),
            **dict.fromkeys(("NTASKS", "NPROCS", "STEP_NUM_TASKS"), len(tasks)),
            **dict.fromkeys(("NNODES", "STEP_NUM_NODES"), len(nodes)),
            **dict.fromkeys(("TASKS_PER_NODE", "STEP_TASKS_PER_NODE"), layout),
        }
        if "cpus-per-task" in self._options:
            found["CPUS_PER_TASK"] = self._cpus
        if "job-name" in self._options:
            found["JOB_NAME"] = self._options["job-name"]
        own = {"SLURMD_NODENAME": self._hosts[task.node], environment.IN_STEP: str(number)}
        return environment.prefixed(found) | own


def ineffective(options: Options) -> list[str]:
    """Return the given srun options that are ignored. Raises SlurmError for a bad --cpu-bind."""
    bindings = set(items(options.get("cpu-bind", "").lower())) - _UNBOUND
    if any(each.removesuffix("s") not in _BINDINGS for each in bindings):
        raise invalid("cpu-bind", options["cpu-bind"], "tasks cannot be bound; use none")
    names = (*IGNORED, "cpu-bind") if bindings else IGNORED
    return [f"--{name}={options[name]}" for name in names if name in options]


def visible_gpus(devices: str | None, positions: list[int] | None) -> Variables:
    """Narrow a node's `CUDA_VISIBLE_DEVICES` to a task's GPUs."""
    if positions is None or not devices:
        return {}
    chosen = (name for at, name in enumerate(devices.split(",")) if at in positions)
    return {"CUDA_VISIBLE_DEVICES": ",".join(chosen)}
