"""Count the time for which each account uses the agent's GPUs outside the cluster.

An account has one record per hour, so that frequent cron jobs cannot flood the history. Each
reading extends the record, which then replaces its earlier version in the agent's history and in
the master's. A record that arrives twice therefore counts once.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final, NamedTuple

from agent.core.state.agent_state import AgentState
from agent.core.state.gpu_state import GpuProcess
from mesos_py.base.clock import Now
from mesos_py.v1.history_pb2 import OutsideUse, Record

_PERIOD_S: Final = 3600


class _Share(NamedTuple):
    """An account's fraction of one GPU, and the names of its processes there."""

    gpus: float
    processes: set[str]


def count(s: AgentState, now: Now) -> None:
    """Charge the time since the previous reading to the accounts that use GPUs now."""
    pool, shares = s.devices, _shares(s)
    # A master that has missed a report copies the record from the agent's history.
    pool.unreported = []
    for user, last in pool.outside.items():
        if user not in shares and last.processes:
            last.ClearField("processes")
            _store(s, last)
    for user, own in shares.items():
        record = pool.outside.get(user)
        if pool.read_s is not None:
            seconds, gpus = now.monotonic_s - pool.read_s, sum(each.gpus for each in own)
        else:
            # The agent or the driver was away. Only a process that was there before counts.
            earlier = set(record.processes) if record else set()
            gpus = sum(each.gpus for each in own if each.processes & earlier)
            record = record if gpus else None
            seconds = max(0.0, now.wall_s - record.ended_time) if record else 0.0
        began_s = now.wall_s - seconds
        if record is None or not _covers(record, began_s, now.wall_s):
            record = OutsideUse(agent_id=s.agent_id, user=user, began_time=began_s)
        record.ended_time = now.wall_s
        record.gpu_seconds += gpus * seconds
        record.processes[:] = sorted(name for each in own for name in each.processes)
        pool.outside[user] = record
        pool.unreported.append(record)
        _store(s, record)


def _covers(record: OutsideUse, began_s: float, ended_s: float) -> bool:
    """Return whether use in this interval extends a record, which must never move backwards."""
    is_later = ended_s >= record.ended_time
    return is_later and began_s // _PERIOD_S == record.began_time // _PERIOD_S


def _shares(s: AgentState) -> dict[str, list[_Share]]:
    """Divide each GPU equally among the accounts that use it outside the cluster."""
    pool = s.devices
    # By the driver's index, because several devices can be slots of one GPU.
    outsiders: dict[str, tuple[GpuProcess, ...]] = {}
    holders: defaultdict[str, set[str]] = defaultdict(set)
    for device, holder in pool.slots("gpus") if "gpus" in pool.measured else ():
        condition = pool.conditions[device.name]
        outsiders[condition.reading.index] = condition.outsiders
        if holder is not None:
            holders[condition.reading.index].update(each.user for each in holder.tasks.values())
    shares: defaultdict[str, list[_Share]] = defaultdict(list)
    for index, processes in outsiders.items():
        # The holder's user already pays for the whole GPU.
        users = {each.user for each in processes} - holders[index]
        for user in sorted(users):
            names = {f"{index} {p.pid} {p.start}" for p in processes if p.user == user}
            shares[user].append(_Share(1 / len(users), names))
    return dict(shares)


def _store(s: AgentState, use: OutsideUse) -> None:
    if s.archive is not None:
        s.archive.add(Record(outside=use))
