"""Conversion between Mesos offers, roles and tasks and the engine's node model."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final, Protocol

from frameworks.torque.backend import Daemon
from frameworks.torque.core.planning import Capacity
from frameworks.torque.core.records import Size
from frameworks.torque.state_file import NodeEntry
from mesos_py import (
    Need,
    Offer,
    Resources,
    Room,
    TaskInfo,
    command_task,
    resources_of,
)
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import InvalidResources
from mesos_py.model import open_loopback
from mesos_py.resources.usable import usable
from mesos_py.v1.types_pb2 import Role

_KILL_GRACE_S: Final = 5.0
# Time deducted from a time-limited offer for starting and stopping the node.
LIFETIME_MARGIN_S: Final = 20.0
NO_LIMIT: Final = 2**31
# Maximum length of the host name part of a node name.
_MAX_HOST_CHARS: Final = 30


class Cluster(Protocol):
    """The subset of `SchedulerDriver` that the engine uses."""

    def launch_tasks(self, offers: Offer, tasks: Sequence[TaskInfo]) -> None: ...

    def decline_offers(self, offers: Iterable[Offer], filters: float | None = None) -> None: ...

    def kill_task(self, task: str, agent: str | None = None) -> None: ...

    def set_needs_offers(self, needs: bool) -> None: ...

    def request_resources(self, needs: Iterable[Need]) -> None: ...

    def state_waiting(self, waiting: Iterable[Need]) -> None: ...

    def reconcile_tasks(
        self, tasks: Iterable[tuple[str, str]] = (), *, until_answered: bool = False
    ) -> None: ...

    def guaranteed_share(self) -> Resources: ...


def offer_capacity(offer: Offer, now_s: float) -> Capacity | None:
    """Return an offer's usable capacity, or None if it is invalid or has less than one CPU.

    `now_s` is wall-clock time, for comparison with maintenance windows. Any time limit is reduced
    by `LIFETIME_MARGIN_S`.
    """
    try:
        resources = resources_of(offer)
    except InvalidResources:
        return None
    limits: list[float] = []
    if offer.HasField("max_task_duration"):
        limits.append(offer.max_task_duration.nanoseconds / 1e9)
    if offer.HasField("unavailability"):
        limits.append(max(0.0, offer.unavailability.start.nanoseconds / 1e9 - now_s))
    size = to_size(usable(resources))
    if size.cpus < 1:
        return None
    max_lifetime_s = max(0.0, min(limits) - LIFETIME_MARGIN_S) if limits else None
    ids = offer.id.value, offer.agent_id.value
    return Capacity(*ids, offer.hostname, size, max_lifetime_s, reserved_size(resources))


def reserved_size(resources: Resources) -> Size:
    """Return the size of the usable reserved resources."""
    return to_size(usable(resources)) - to_size(resources.unreserved)


def to_size(resources: Resources) -> Size:
    """Round resources down to whole CPUs and megabytes."""
    return Size(int(resources.scalar("cpus")), int(resources.scalar("mem")))


def role_limit(role: str, roles: Iterable[Role]) -> Size | None:
    """Return the tightest limit of a role and its ancestors, or None if there is none."""
    limit = Size(NO_LIMIT, NO_LIMIT)
    for each in roles:
        if role == each.name or role.startswith(f"{each.name}/"):
            limits = each.policy.limits
            cpus = int(limits["cpus"].value) if "cpus" in limits else NO_LIMIT
            mem_mb = int(limits["mem"].value) if "mem" in limits else NO_LIMIT
            limit = Size(min(limit.cpus, cpus), min(limit.mem_mb, mem_mb))
    return limit if limit != Size(NO_LIMIT, NO_LIMIT) else None


def resources_for(size: Size, overhead_mb: int) -> Resources:
    """Return the task resources for a node of this size, including the daemon's overhead."""
    return Resources.of(cpus=size.cpus, mem=size.mem_mb + overhead_mb)


def node_name(hostname: str, number: int) -> str:
    """Build a unique node name from the first label of the host name and the node number."""
    hostname = agent_name(hostname)
    word = hostname.partition(".")[0].lower() if not hostname[:1].isdigit() else "host"
    word = re.sub(r"[^a-z0-9]+", "-", word).strip("-")[:_MAX_HOST_CHARS].strip("-") or "host"
    # "-n" keeps a trailing digit of the host out of host list ranges such as "n[1-12]".
    return f"{word}-n{number}"


def build_task(entry: NodeEntry, room: Room, daemon: Daemon, overhead_mb: int) -> TaskInfo:
    """Build the task that runs a batch node, using the offer's reserved resources first."""
    needs = room.take_any(resources_for(entry.size, overhead_mb))
    assert needs is not None, "the plan exceeds the offer"
    if daemon.port is not None:
        # Claim the port if the agent offers it, so that no other task gets it.
        needs += room.take_any(Resources.of(ports=[(daemon.port, daemon.port)])) or Resources()
    return command_task(
        f"node {entry.name}",
        entry.name,
        room.offer,
        daemon.command,
        resources=needs,
        # The jobs of all accounts call the node's daemon, which authenticates them itself.
        env={**daemon.environment, open_loopback.VARIABLE: "1"},
        kill_grace_s=_KILL_GRACE_S,
    )
