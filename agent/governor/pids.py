"""Keep one tenant from using up the process IDs of the host, or of a cgroup above the tasks."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path

from agent.governor.members import Member
from agent.governor.rules import PidRationing, Pool
from agent.isolation.base import Limitation
from agent.isolation.cgroups.files import CgroupError, Group
from agent.isolation.cgroups.stat_parsing import number
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import types_pb2 as pb


def tightest_pool(ancestors: Iterable[Group]) -> Pool:
    """Return the process limit with the fewest free PIDs, among the host and `ancestors`."""
    size = min(int(Path("/proc/sys/kernel", n).read_text()) for n in ("pid_max", "threads-max"))
    # The fourth field of /proc/loadavg is RUNNABLE/TOTAL, and counts threads.
    used = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    pools = [Pool(size, max(size - used, 0))]
    for group in ancestors:
        if (limit := number(group.read_or_none("pids.max"))) is not None:
            pools.append(Pool(limit, max(limit - _count(group), 0)))
    return min(pools, key=lambda each: each.free)


class ProcessShares:
    """Lowers and restores the process limits of containers. Its methods do blocking I/O."""

    def __init__(self) -> None:
        self._rationing = PidRationing()
        self._restricted: dict[str, Member] = {}
        self._notified: set[str] = set()
        self._victims: list[str] = []

    def __len__(self) -> int:
        return len(self._restricted)

    def adjust(self, members: Sequence[Member]) -> dict[str, Limitation]:
        """Update the containers' process limits.

        Returns a `Limitation` by container ID for each container that must be killed, or that has
        come close to its lowered limit for the first time.
        """
        known = {each.container_id: each for each in members if each.cgroups("pids")}
        by_parent = {each.cgroups("pids")[1]: each for each in known.values()}
        pool = tightest_pool(g for each in by_parent.values() for g in each.cgroups("pids")[1:])
        counts: dict[str, dict[str, int]] = defaultdict(dict)
        for name, each in known.items() if pool.is_scarce else ():
            counts[each.tenant][name] = _count(each.cgroups("pids")[0])
        limits, victims = self._rationing.restrict(pool, counts)
        # Kill no more containers until the containers killed earlier have released their PIDs.
        if any(own.get(name) for own in counts.values() for name in self._victims):
            victims = []
        self._victims = victims or self._victims
        for name in self._restricted.keys() - limits.keys():
            lift(self._restricted.pop(name))
        self._notified &= known.keys()
        reports = {}
        for name, limit in limits.items():
            member = self._restricted[name] = known[name]
            with contextlib.suppress(CgroupError):
                member.cgroups("pids")[0].write("pids.max", min(limit, member.pids_limit or limit))
            own = counts[member.tenant]
            is_large = own[name] >= limit / 2
            if name in victims or (is_large and name not in self._notified):
                self._notified.add(name)
                reports[name] = _limitation(member, own, pool, fatal=name in victims)
        return reports


def lift(member: Member) -> None:
    """Restore a container's `pids.max` to its configured value."""
    for group in member.cgroups("pids")[:1]:
        current = number(group.read_or_none("pids.max"))
        if current is not None and not 0 < member.pids_limit <= current:
            with contextlib.suppress(CgroupError):
                group.write("pids.max", member.pids_limit or "max")


def _count(group: Group) -> int:
    return number(group.read_or_none("pids.current")) or 0


def _limitation(member: Member, counts: dict[str, int], pool: Pool, *, fatal: bool) -> Limitation:
    outcome = "was killed" if fatal else "can start only a few more"
    message = (
        f"The agent is short of process IDs: user {member.tenant!r} has {sum(counts.values())} "
        f"processes and threads, and {pool.free} of {pool.size} are free. This task has "
        f"{counts[member.container_id]} and {outcome}"
    )
    return Limitation(pb.TaskStatus.REASON_CONTAINER_LIMITATION, message, EMPTY, fatal)
