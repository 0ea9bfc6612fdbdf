"""Machines in the maintenance schedule, and how agents are matched to them.

An entry names a machine by case-insensitive hostname, IP address or both. An omitted field matches
any agent.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator

from master.core.state.registry import MAX_RECORD_BYTES
from mesos_py.base.local_hosts import agent_names
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.v1 import maintenance_pb2 as mt
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb

type Key = tuple[str, str]  # host name in lower case, IP address; "": any
MODE = pb.MachineInfo


class MachineDown(Unavailable):
    """The agent cannot register because its machine is down for maintenance."""

    code = "machine-down"


def key_of(field: str, machine: pb.MachineID) -> Key:
    """Normalize a machine ID to a lookup key. Raises InvalidValue naming `field`."""
    if not machine.hostname and not machine.ip:
        raise InvalidValue(field, "", "must name a host name or an IP address")
    if not machine.ip:
        return machine.hostname.lower(), ""
    try:
        address = str(ipaddress.ip_address(machine.ip))
    except ValueError:
        raise InvalidValue(f"{field}.ip", machine.ip, "is not a valid IP address") from None
    return machine.hostname.lower(), address


def format_machine(machine: pb.MachineID) -> str:
    """Format a machine ID for messages."""
    return " ".join(part for part in (machine.hostname, machine.ip) if part)


def distinct(field: str, machines: Iterable[pb.MachineID]) -> dict[Key, pb.MachineID]:
    """Index machines by key. Raises InvalidValue for a duplicate."""
    found: dict[Key, pb.MachineID] = {}
    for machine in machines:
        key = key_of(field, machine)
        if key in found:
            raise InvalidValue(field, format_machine(machine), "is named twice")
        found[key] = machine
    return found


class Machines:
    """An immutable, indexed view of the maintenance record."""

    def __init__(self, record: reg.Maintenance | None = None) -> None:
        self.record = record or reg.Maintenance()
        self._by_key = {key_of("machines.id", each.id): each for each in self.record.machines}

    def __bool__(self) -> bool:
        return bool(self._by_key)

    def __iter__(self) -> Iterator[pb.MachineInfo]:
        return iter(self._by_key.values())

    def get(self, key: Key) -> pb.MachineInfo | None:
        return self._by_key.get(key)

    def of(self, info: pb.AgentInfo) -> pb.MachineInfo | None:
        """Return the agent's machine, preferring one that is down, then the earliest window."""
        if not self._by_key:
            return None
        host, address = info.hostname.lower(), _normalize_ip(info.ip)
        names = agent_names(host)
        keys = [(name, ip) for name in names for ip in (address, "")]
        # A host name may itself be an IP address.
        keys += [("", address), ("", host)]
        found = [self._by_key[key] for key in keys if key in self._by_key]
        return min(found, key=_urgency, default=None)

    def is_down(self, info: pb.AgentInfo) -> bool:
        machine = self.of(info)
        return machine is not None and machine.mode == MODE.DOWN

    def unavailability_of(self, info: pb.AgentInfo) -> pb.Unavailability | None:
        """Return the agent's maintenance window, if it has one."""
        machine = self.of(info)
        return machine.unavailability if machine is not None else None


def _normalize_ip(address: str) -> str:
    try:
        return str(ipaddress.ip_address(address))
    except ValueError:
        return address  # An invalid address matches no entry.


def _urgency(machine: pb.MachineInfo) -> tuple[bool, int]:
    return machine.mode != MODE.DOWN, machine.unavailability.start.nanoseconds


# --- New records ---------------------------------------------------------------------------------


def with_schedule(current: Machines, schedule: mt.Schedule) -> reg.Maintenance:
    """Return the maintenance record with its schedule replaced.

    Raises InvalidValue if a window has no machines or no start, a machine is repeated, or a machine
    that is down is missing.
    """
    record = reg.Maintenance(schedule=schedule, down_agents=current.record.down_agents)
    seen: set[Key] = set()
    for window in schedule.windows:
        field = "schedule.windows"
        if not window.machine_ids:
            raise InvalidValue(f"{field}.machine_ids", "[]", "must name at least one machine")
        _check_times(f"{field}.unavailability", window.unavailability)
        for key, machine in distinct(f"{field}.machine_ids", window.machine_ids).items():
            if key in seen:
                raise InvalidValue(
                    f"{field}.machine_ids", format_machine(machine), "is in more than one window"
                )
            seen.add(key)
            known = current.get(key)
            down = known is not None and known.mode == MODE.DOWN
            record.machines.add(
                id=machine,
                mode=MODE.DOWN if down else MODE.DRAINING,
                unavailability=window.unavailability,
            )
    for each in current:
        if each.mode == MODE.DOWN and key_of("machines.id", each.id) not in seen:
            raise InvalidValue(
                "schedule.windows.machine_ids",
                format_machine(each.id),
                "is down, and must stay in the schedule until its maintenance is stopped",
            )
    return record


def _check_times(field: str, times: pb.Unavailability) -> None:
    if not times.HasField("start"):
        raise InvalidValue(f"{field}.start", "", "is missing")
    if times.duration.nanoseconds < 0:
        given = times.duration.nanoseconds
        raise InvalidValue(f"{field}.duration", given, "must not be negative")


def with_machines_down(current: Machines, machines: Iterable[pb.MachineID]) -> reg.Maintenance:
    """Return the record with these machines down. Raises InvalidValue unless all are draining."""
    keys = _require_machines(machines)
    for key, machine in keys.items():
        known = current.get(key)
        if known is None:
            raise InvalidValue("machines", format_machine(machine), "is not in the schedule")
        if known.mode == MODE.DOWN:
            raise InvalidValue("machines", format_machine(machine), "is already down")
    record = reg.Maintenance()
    record.CopyFrom(current.record)
    for each in record.machines:
        if key_of("machines.id", each.id) in keys:
            each.mode = MODE.DOWN
    return record


def with_machines_up(current: Machines, machines: Iterable[pb.MachineID]) -> reg.Maintenance:
    """Return the record without these machines. Raises InvalidValue unless all are down."""
    keys = _require_machines(machines)
    for key, machine in keys.items():
        known = current.get(key)
        if known is None or known.mode != MODE.DOWN:
            raise InvalidValue("machines", format_machine(machine), "is not down")
    record = reg.Maintenance()
    for window in current.record.schedule.windows:
        left = [each for each in window.machine_ids if key_of("machine_ids", each) not in keys]
        if left:
            record.schedule.windows.add(machine_ids=left, unavailability=window.unavailability)
    for each in current.record.machines:
        if key_of("machines.id", each.id) not in keys:
            record.machines.append(each)
    record.down_agents.extend(filter(Machines(record).is_down, current.record.down_agents))
    return record


def remember_agents(record: reg.Maintenance, agents: Iterable[pb.AgentInfo]) -> None:
    """Add the agents of machines that go down, so that listings can still describe them.

    They may fill half of the record. A machine whose agent does not fit is listed by name only.
    """
    room = MAX_RECORD_BYTES // 2 - record.ByteSize()
    for info in agents:
        if (room := room - info.ByteSize()) < 0:
            return
        record.down_agents.append(info)


def _require_machines(machines: Iterable[pb.MachineID]) -> dict[Key, pb.MachineID]:
    keys = distinct("machines", machines)
    if not keys:
        raise InvalidValue("machines", "[]", "must name at least one machine")
    return keys
