"""Limit the detected CPUs and memory to what the agent's tasks may use."""

from __future__ import annotations

import contextlib
import os
from collections import Counter
from collections.abc import Callable, Iterable

from google.protobuf.message import DecodeError

from agent.core.recovery import Record, agent_record
from agent.core.state.journal import Kind
from agent.flags import AgentFlags
from agent.isolation.cgroups import layout
from agent.isolation.cgroups.files import MOUNTINFO, SELF_CGROUP
from agent.isolation.cgroups.options import Options
from agent.isolation.cgroups.stat_parsing import cpu_list
from agent.resources import detect, offerable
from mesos_py.errors import MesosPyError
from mesos_py.host.capacity import Capacity, capacity, own_cgroups
from mesos_py.resources.vector import MILLI, milli_text
from mesos_py.telemetry import logs
from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent")


def usable_capacity(flags: AgentFlags) -> Capacity:
    """Return the CPUs and memory that tasks can use.

    The CPU affinity mask, the agent's cgroups and `--cgroups-root` can each impose a limit.
    """
    if "cgroups" not in flags.isolation:
        return capacity(own_cgroups())
    options = Options.of(vars(flags), str(flags.work_dir))
    host = MOUNTINFO.read_text(), SELF_CGROUP.read_text()
    try:
        hierarchies = layout.find(options, "agent", *host, privileged=not os.geteuid()).distinct
    except MesosPyError:
        hierarchies = []  # the isolator reports the problem
    parents = [group for each in hierarchies for group in (each.top, *each.chain[:-1])]
    # An absolute --cgroups-root puts tasks outside the agent's own cgroup, so that cgroup's limits
    # do not apply to them.
    own = [] if options.root.startswith("/") else own_cgroups()
    found = capacity([*own, *(each.path for each in parents)])
    cpusets = (cpu_list(each.read_or_none("cpuset.cpus")) for each in parents)
    return found._replace(cpus=min([found.cpus, *(len(each) for each in cpusets if each)]))


def ceilings(flags: AgentFlags, read_checkpoint: Callable[[], list[Record]]) -> dict[str, int]:
    """Return the maximum amount to offer of each resource that cgroups or CPU affinity restrict."""
    host = detect(flags.work_dir).scalars
    usable = offerable(usable_capacity(flags))
    found = {name: milli for name, milli in usable.items() if milli < host.get(name, 0)}
    # Never offer less than the running tasks hold. Otherwise, the agent would refuse to start, and
    # the tasks would be killed.
    held = committed(read_checkpoint()) if found else {}
    for name, milli in found.items():
        log.info("the agent is confined", resource=name, usable=milli_text(milli))
        if held.get(name, 0) > milli:
            found[name] = held[name]
            log.warning(
                "tasks and reservations hold more than is usable; restart the agent after they end",
                resource=name,
                held=milli_text(held[name]),
            )
    return found


def committed(records: list[Record]) -> dict[str, int]:
    """Return the amounts that a checkpoint's reservations, tasks and executors need."""
    running: list[pb.Resource] = []
    reserved: list[pb.Resource] = []
    for each in records:
        # Skip damaged records here, because recovery reports them later.
        data = each.data or b""
        with contextlib.suppress(DecodeError):
            if each.kind is Kind.TASK:
                running += checkpoint_pb2.Task.FromString(data).info.resources
            elif each.kind is Kind.CONTAINER:
                running += checkpoint_pb2.Container.FromString(data).executor.resources
            elif each.kind is Kind.RESERVED:
                reserved += checkpoint_pb2.Reserved.FromString(data).resources
    held = _amounts([*running, *reserved])
    # The sum counts resources twice if a task uses a reservation or borrows another task's CPUs,
    # so cap it at the agent's previous total.
    own = agent_record(records)
    return held if own is None else held & _amounts(own.info.resources)


def _amounts(resources: Iterable[pb.Resource]) -> Counter[str]:
    total: Counter[str] = Counter()
    for each in resources:
        total[each.name] += round(each.scalar.value * MILLI)
    return total
