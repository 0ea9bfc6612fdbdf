"""Convert Slurm's resource options to a number of equally sized nodes that fit the cluster."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from frameworks.slurm.core import values
from frameworks.slurm.core.errors import SlurmError, invalid
from frameworks.slurm.core.job_options import MEMORY, is_exclusive
from frameworks.slurm.core.nodes import GPU_OPTIONS, Choice, Node, Size
from frameworks.slurm.core.options import Options

_MIN_DEFAULT_MB, _MAX_DEFAULT_MB_PER_CPU = 512, 4096
_MB_PER_CPU_WITHOUT_AGENTS = 1024
# How many agents of each size and partition to sample instead of listing a large cluster.
SAMPLE = 16


class Allocation(NamedTuple):
    """A job's node count and task count, the resources per node, and the eligible agents."""

    nodes: int
    tasks: int
    size: Size
    choice: Choice


def default_mem_per_cpu(nodes: list[Node]) -> int:
    """Return the default MB per CPU: the most that still lets jobs use every CPU of `nodes`."""
    shares = [int(node.room.mem / node.room.cpus) for node in nodes if node.room.cpus >= 1]
    return min(_MAX_DEFAULT_MB_PER_CPU, *shares) if shares else _MB_PER_CPU_WITHOUT_AGENTS


def _default_mem(cpus: float, nodes: list[Node]) -> float:
    # Apply a minimum, because agents that overcommit CPUs have very little memory per CPU.
    least = min([_MIN_DEFAULT_MB, *(node.room.mem for node in nodes)])
    return max(least, cpus * default_mem_per_cpu(nodes))


def task_count(options: Options, nodes: int) -> int:
    """Return the number of tasks that the options ask for, or 0 if it is unspecified."""
    per_node, per_gpu = (values.count(options, f"ntasks-per-{each}") for each in ("node", "gpu"))
    gpus = values.gpus(options, "gpus")[1] or _gpus_per_node(options) * nodes
    per_task = values.gpus(options, "gpus-per-task")[1]
    derived = per_node * nodes or per_gpu * gpus or (per_task and gpus // per_task)
    return values.count(options, "ntasks") or derived


def _gpus_per_node(options: Options) -> int:
    return max(values.gpus(options, name)[1] for name in ("gres", "gpus-per-node"))


def gpu_count(options: Options, nodes: int, tasks_here: int) -> int:
    """Return the number of GPUs for a node that runs `tasks_here` tasks, out of `nodes` nodes."""
    per_gpu = values.count(options, "ntasks-per-gpu")
    return max(
        _gpus_per_node(options),
        -(-values.gpus(options, "gpus")[1] // nodes),
        values.gpus(options, "gpus-per-task")[1] * tasks_here,
        per_gpu and -(-tasks_here // per_gpu),
    )


def _size(options: Options, nodes: int, tasks: int) -> Size:
    """Return the resources for each node. The memory is 0 unless an option sets it."""
    here = -(-tasks // nodes)
    gpus = gpu_count(options, nodes, here)
    for name in ("cpus-per-gpu", "mem-per-gpu"):
        if name in options and not gpus:
            raise invalid(name, options[name], "the job asks for no GPUs")
    cpus = (1 if "overcommit" in options else here) * (values.count(options, "cpus-per-task") or 1)
    cpus = max(cpus, gpus * values.count(options, "cpus-per-gpu"), values.count(options, "mincpus"))
    return Size(cpus, memory(options, cpus, gpus), gpus)


def memory(options: Options, cpus: int, gpus: int) -> int:
    """Return the requested memory in MB for this many CPUs and GPUs, or 0 if no option sets it."""
    _refuse_several(options, MEMORY)
    units = zip(MEMORY, (1, cpus, gpus), strict=True)
    return sum(values.megabytes(name, options[name]) * n for name, n in units if name in options)


def _refuse_several(options: Options, names: tuple[str, ...]) -> None:
    if len(given := [f"--{name}" for name in names if name in options]) > 1:
        raise SlurmError(f"{' and '.join(given)} are mutually exclusive")


def _node_counts(options: Options, choice: Choice) -> list[int]:
    """Return the numbers of nodes to try, best first."""
    (low, high), named = values.node_range(options), len(choice.named)
    tasks, per_node = values.count(options, "ntasks"), values.count(options, "ntasks-per-node")
    if not low:
        low, high = named or 1, named or tasks or values.gpus(options, "gpus")[1] or 1
    if tasks:
        low, high = min(low, tasks), min(high, tasks)
    if tasks and per_node and (low := max(low, -(-tasks // per_node))) > high:
        raise invalid("ntasks", str(tasks), f"exceeds {high} nodes with {per_node} tasks each")
    if 0 < named < low:
        choice.add_to_named(low - named, _size(options, low, _tasks(options, low)))
    elif named:
        choice.require("hostname", choice.named)
    counts = list(range(low, max(low, min(high, len(choice.nodes))) + 1))
    if len(counts) > 1 and "nodes" in options and "use-min-nodes" not in options:
        # Like Slurm, take as many nodes of a range as the job can get at once.
        for nodes in reversed(counts):
            size = _size(options, nodes, _tasks(options, nodes))
            if sum(node.free.holds(size) for node in choice.nodes) >= nodes:
                return [nodes, *counts]
    return counts


def _tasks(options: Options, nodes: int) -> int:
    return max(task_count(options, nodes), nodes)


def allocate(options: Options, cluster: list[Node]) -> Allocation:
    """Choose the number and size of nodes. Raises SlurmError if the job could never start."""
    _refuse_several(options, ("cpus-per-task", "cpus-per-gpu"))
    hint = "see sinfo -N -l"
    takes_gpus = is_exclusive(options) or gpu_count(options, 1, 1)
    if not takes_gpus and any(node.kept_for_gpus.cpus for node in cluster):
        cluster = [node.without_gpus() for node in cluster]
        hint += "; a job without GPUs can use only half of a GPU node"
    choice = Choice(options, cluster)
    for nodes in (counts := _node_counts(options, choice)):
        tasks = _tasks(options, nodes)
        size = _size(options, nodes, tasks)
        fitting = [node for node in choice.nodes if node.room.holds(size)]
        if is_exclusive(options) or (not size.mem and options.keys() & MEMORY):
            if room := _whole_agents(choice, fitting, nodes):
                base = room if is_exclusive(options) else size
                return Allocation(nodes, tasks, base._replace(mem=size.mem or room.mem), choice)
        # A cluster without agents may be starting or scaling up, so queue the job instead of
        # rejecting it.
        elif len(fitting) >= nodes or not cluster:
            mem = size.mem or _default_mem(size.cpus, fitting)
            return Allocation(nodes, tasks, size._replace(mem=mem), choice)
    size = _size(options, counts[0], _tasks(options, counts[0]))
    needs = [f"{n} {unit}" for n, unit in zip(size, ("CPUs", "MB", "GPUs"), strict=True) if n]
    raise SlurmError(
        f"Requested node configuration is not available: {counts[0]} node(s) with "
        f"{', '.join(needs)} ({hint})"
    )


def allocate_from_sample(options: Options, list_nodes: Callable[[int], list[Node]]) -> Allocation:
    """Allocate like `allocate`, but list the whole cluster only if a sample cannot decide.

    `list_nodes(n)` returns n nodes of each size and partition, and `list_nodes(0)` returns all.
    The result's `choice.nodes` may be incomplete.
    """
    if not _needs_every_node(options):
        # If the job does not fit the sample, retry with all nodes before rejecting the job.
        with contextlib.suppress(SlurmError):
            allocation = allocate(options, list_nodes(SAMPLE))
            # Trust the result only up to SAMPLE nodes. Beyond that, the job might fit on fewer
            # nodes by using large agents that the sample omits.
            if allocation.nodes <= SAMPLE:
                return allocation
    return allocate(options, list_nodes(0))


def _needs_every_node(options: Options) -> bool:
    """Return whether a job selects nodes by name or feature, or takes whole nodes."""
    return (
        any(name in options for name in ("nodelist", "exclude", "constraint", "exclusive"))
        or "reserved-hosts" in options
        or "-" in options.get("nodes", "")
        or any(values.gpus(options, name)[0] for name in GPU_OPTIONS)
        or any(not values.megabytes(name, options[name]) for name in MEMORY if name in options)
    )


def _whole_agents(choice: Choice, fitting: list[Node], nodes: int) -> Size | None:
    """Restrict a job that takes whole nodes to agents of the most common size. Return that size.

    One size must be chosen because a task's resources are fixed at submission.
    """
    sizes = Counter(node.room for node in fitting)
    working = Counter(node.room for node in fitting if node.state == "up")
    enough = sorted(size for size, count in sizes.items() if count >= nodes)
    room = max(enough, key=lambda size: working[size], default=None)
    if room and any(other != room and other.cpus >= room.cpus for other in sizes):
        choice.require("hostname", {node.host for node in fitting if node.room == room})
    return room
