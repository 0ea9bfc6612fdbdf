"""Place the tasks of an srun call on the CPUs, GPUs and memory of its job."""

from __future__ import annotations

from typing import NamedTuple

from frameworks.slurm.core import allocation, environment, ranges, step_options, values
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.nodes import GPU_OPTIONS
from frameworks.slurm.core.options import Options

# The job's variables that a step gets if srun runs outside of the job, with `--jobid`. As in Slurm,
# the other variables of a step come from the environment of srun.
_ALWAYS = "JOB_ID JOBID JOB_NODELIST NODELIST JOB_PARTITION JOB_USER JOB_UID JOB_GID"
_SIZES = "CPUS_ON_NODE GPUS_ON_NODE"


class Task(NamedTuple):
    """The placement of one task of a step.

    Attributes:
        node: The index of the task's node in the job.
        local_id: The task's rank on that node.
        gpus: The indices of the task's GPUs among the node's GPUs, or None if neither the step nor
            its job has asked for GPUs.
        step_gpus: The same for all tasks of the step on that node.
    """

    node: int
    local_id: int
    gpus: list[int] | None
    step_gpus: list[int]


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
        names = {"distribution": "SLURM_DISTRIBUTION", "overcommit": "SLURM_OVERCOMMIT"}
        if options.keys().isdisjoint(GPU_OPTIONS):
            names |= {"gpus-per-task": "SLURM_GPUS_PER_TASK", "gpu-bind": "SLURM_GPU_BIND"}
            if "SLURM_NTASKS_PER_GPU" in job and "ntasks-per-gpu" not in options:
                job = {"SLURM_GPU_BIND": f"single:{job['SLURM_NTASKS_PER_GPU']}"} | job
        self._job = job
        self._options = {name: job[key] for name, key in names.items() if key in job} | options
        self._hosts = job["SLURM_JOB_NODELIST"].split(",")
        self._sizes = {k: int(job.get(f"SLURM_{k.upper()}S_ON_NODE", 0)) for k in ("cpu", "gpu")}
        # Open MPI drops the domain from host names.
        full = {h.partition(".")[0]: h for h in self._hosts} | {h: h for h in self._hosts}
        given = ranges.parse_hosts(options.get("nodelist", "")) or self._hosts
        named = {full.get(name, name) for name in given}
        if outside := named - set(self._hosts):
            raise self._error(f"node {min(outside)} is not part of the job")
        named -= set(ranges.parse_hosts(options.get("exclude", "")))
        self._allowed = [node for node, host in enumerate(self._hosts) if host in named]
        self._allowed = self._allowed[values.number(options, "relative") :]
        self._counts = self._task_counts()
        self._cpus = values.count(options, "cpus-per-task")
        if not self._cpus:
            cpus = int(job.get("SLURM_CPUS_PER_TASK", 1))
            self._cpus = cpus if cpus * self._counts[0] <= self._sizes["cpu"] else 1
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
        for_tasks = (1 if "overcommit" in self._options else tasks) * self._cpus
        return {"cpu": max(for_tasks, for_gpus), "gpu": gpus}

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
                    placement.tasks.append(self._task(node, local_id, got["gpu"]))
                if not counts:
                    if size := step_options.plane_size(self._options):
                        placement.tasks.sort(key=lambda task: task.local_id // size)
                    return placement
        return None

    def _task(self, node: int, local_id: int, gpus: list[int]) -> Task:
        if not gpus and self._options.keys().isdisjoint(GPU_OPTIONS):
            gpus = list(range(int(self._job.get("step-gpus", self._sizes["gpu"]))))
            if not gpus:
                return Task(node, local_id, None, [])
        if gpus and (bind := step_options.gpu_binding(self._options)):
            return Task(node, local_id, [gpus[at % len(gpus)] for at in bind(local_id)], gpus)
        return Task(node, local_id, gpus, gpus)

    def variables(self, number: int, tasks: list[Task], rank: int) -> Variables:
        """Return the environment variables that the task of `rank` adds to the job's variables."""
        task, nodes = tasks[rank], sorted({each.node for each in tasks})
        layout = ranges.counts_text(self._counts)
        found: dict[str, object] = {
            "CPUS_ON_NODE": self._sizes["cpu"],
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
        if self._options.keys() & {"cpus-per-task", "exact", "exclusive"}:
            found["CPUS_ON_NODE"] = self._needs(self._counts[nodes.index(task.node)])["cpu"]
        for name in self._options.keys() & {"job-name", "ntasks-per-node"}:
            found[name.upper().replace("-", "_")] = self._options[name]
        if "preserve-env" in self._options:
            del found["NTASKS"], found["NPROCS"], found["NNODES"]
        own = {"SLURMD_NODENAME": self._hosts[task.node], environment.IN_STEP: str(number)}
        return environment.prefixed(found) | own


def seen_from_outside(job: Variables) -> Variables:
    """Return the part of a job's description that applies to a step with `--jobid`."""
    kept = {f"SLURM_{name}" for name in f"{_ALWAYS} {_SIZES}".split()}
    return {k: v for k, v in job.items() if k in kept or not k.startswith("SLURM_")}
