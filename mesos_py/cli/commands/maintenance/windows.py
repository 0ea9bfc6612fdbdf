"""Parsing, editing and formatting of maintenance schedules."""

from __future__ import annotations

import datetime
import ipaddress
import warnings
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

from google.protobuf import json_format

from mesos_py.base.local_hosts import agent_names
from mesos_py.base.spelling import did_you_mean
from mesos_py.config import textfiles
from mesos_py.config.types import MAX_INTEGER, duration_s
from mesos_py.errors import Conflict, InvalidValue, NotFound, shown
from mesos_py.http import jsonpb
from mesos_py.v1.maintenance_pb2 import ClusterStatus, InverseOfferStatus, Schedule, Window
from mesos_py.v1.types_pb2 import AgentInfo, MachineID

_MAX_NAMED = 10
_RESPONSE_NAMES = {
    InverseOfferStatus.UNKNOWN: "has not answered",
    InverseOfferStatus.ACCEPT: "leaves",
    InverseOfferStatus.DECLINE: "stays",
}


# ---- Machines ----------------------------------------------------------------------


def machine_of(text: str) -> MachineID:
    """Parse HOST, IP or HOST,IP into a machine id. Raises InvalidValue."""
    host, _, address = text.partition(",")
    if not address and _is_address(host):
        host, address = "", host
    if not host and not address:
        raise InvalidValue("machine", text, "must be a host name, an IP address, or HOST,IP")
    if address and not _is_address(address):
        raise InvalidValue("machine", text, f"{address!r} is not a valid IP address")
    return MachineID(hostname=host or None, ip=address or None)


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def text_of(machine: MachineID) -> str:
    return ",".join(part for part in (machine.hostname, machine.ip) if part)


def entry_of(schedule: Schedule, text: str) -> MachineID:
    """Find the scheduled machine that matches `text` exactly, or else by host name or IP alone.

    Raises NotFound if none matches and Conflict if several do.
    """
    wanted = machine_of(text)
    entries = [machine for window in schedule.windows for machine in window.machine_ids]
    exact = [each for each in entries if _key(each) == _key(wanted)]
    found = exact or [each for each in entries if _matches(wanted, each)]
    if not found:
        raise NotFound("machine", text, "is not in the maintenance schedule")
    if len(found) > 1:
        names = " ".join(text_of(each) for each in found)
        raise Conflict(f"machine {text!r} has {len(found)} matches: {names}")
    return found[0]


def is_on(machine: MachineID, agent: AgentInfo) -> bool:
    """Return whether an agent runs on a machine, by the same rules as the master."""
    host, address = machine.hostname.lower(), _normalized(machine.ip)
    if not host:
        # A host name may itself be an IP address.
        return address in (_normalized(agent.ip), agent.hostname.lower())
    return host in agent_names(agent.hostname.lower()) and address in ("", _normalized(agent.ip))


def _normalized(address: str) -> str:
    return str(ipaddress.ip_address(address)) if _is_address(address) else address


def _key(machine: MachineID) -> tuple[str, str]:
    return machine.hostname.lower(), machine.ip


def _matches(wanted: MachineID, entry: MachineID) -> bool:
    pairs = zip(_key(wanted), _key(entry), strict=True)
    return all(given in ("", known) for given, known in pairs)


# ---- Windows -----------------------------------------------------------------------


def when(text: str | None, now: float, field: str = "start") -> float:
    """Parse a --start or --end value into a Unix timestamp. Raises InvalidValue."""
    if text is None or text == "now":
        return now
    try:
        if text.startswith("+"):
            start_s = now + float(duration_s.read(text[1:]))
        else:
            start_s = datetime.datetime.fromisoformat(text).timestamp()
    except ValueError, OverflowError, InvalidValue:
        raise InvalidValue(
            field, text, "must be +DURATION from now, or a time such as 2026-03-01T22:00"
        ) from None
    if abs(start_s) * 1e9 > MAX_INTEGER:
        raise InvalidValue(field, text, "must be between 1677-09-22 and 2262-04-11")
    return start_s


def window_of(machines: Collection[MachineID], start_s: float, length_s: float | None) -> Window:
    window = Window(machine_ids=machines)
    window.unavailability.start.nanoseconds = round(start_s * 1e9)
    if length_s is not None:
        window.unavailability.duration.nanoseconds = round(length_s * 1e9)
    return window


def with_window(schedule: Schedule, window: Window) -> Schedule:
    """Return a copy of the schedule with `window` added and its machines in no other window."""
    result = without(schedule, window.machine_ids)
    result.windows.append(window)
    return result


def without(schedule: Schedule, machines: Collection[MachineID]) -> Schedule:
    """Return a copy of the schedule without `machines`, dropping windows that become empty."""
    keys = {_key(each) for each in machines}
    result = Schedule()
    for window in schedule.windows:
        remaining = [each for each in window.machine_ids if _key(each) not in keys]
        if remaining:
            result.windows.add(machine_ids=remaining, unavailability=window.unavailability)
    return result


def likely_mistakes(
    scheduled: Iterable[Window],
    down: Iterable[MachineID],
    hostnames: Iterable[str] | None,
    now: float,
) -> Iterator[str]:
    """Yield notes on maintenance windows that have ended, and on machines that match no agent.

    Machines in `down` are skipped. If `hostnames` is None, host names are not checked.
    """
    known = {name for each in hostnames or () for name in agent_names(each.lower())}
    skipped, unknown, ended = {_key(each) for each in down}, [], []
    for window in scheduled:
        times = window.unavailability
        end_s = (times.start.nanoseconds + times.duration.nanoseconds) / 1e9
        for machine in (each for each in window.machine_ids if _key(each) not in skipped):
            if times.HasField("duration") and end_s <= now:
                ended.append(text_of(machine))
            if hostnames is not None and machine.hostname and _key(machine)[0] not in known:
                unknown.append(machine.hostname)
    if unknown:
        yield f"no agent is known as {_some(unknown)} (it may register later)"
    if ended:
        yield f"the window of {_some(ended)} has already ended; see `mesos-py maintenance cancel`"


def _some(names: list[str]) -> str:
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return ", ".join(names[:_MAX_NAMED]) + more


# --- JSON and table rows -------------------------------------------------------------------------


def from_json(data: bytes, warn: Callable[[str], None] = warnings.warn) -> Schedule:
    """Parse a maintenance schedule in Mesos JSON format. Raises InvalidValue.

    Unknown JSON keys are ignored, as in the HTTP API. `warn` is called for each unknown key.
    """
    if len(data) > textfiles.MAX_BYTES:
        raise InvalidValue("schedule", "the file", f"is larger than {textfiles.MAX_BYTES} bytes")
    try:
        text = textfiles.decode_text("schedule", data, source="the file")
        content = textfiles.parse_json("schedule", text)
        # json_format would accept an empty list as an empty message.
        if not isinstance(content, dict):
            raise ValueError("not an object")
        if content and "windows" not in content:
            raise ValueError(f'it has {shown(next(iter(content)))} but no "windows"')
        schedule = json_format.Parse(text, Schedule(), ignore_unknown_fields=True)
    except InvalidValue as error:
        raise InvalidValue("schedule", "the file", f"is invalid: {error.reason}") from None
    except (json_format.ParseError, ValueError) as error:
        raise InvalidValue("schedule", "the file", f"is invalid: {error}") from None
    # Check required fields as the HTTP API does; json_format would default them to 0.
    jsonpb.from_object(Schedule, content, "schedule")
    for path in _unknown_members(content, Schedule.DESCRIPTOR, ""):
        warn(f"schedule: ignoring the unknown member {shown(path)}")
    return schedule


def _unknown_members(value: object, kind: Any, prefix: str) -> Iterator[str]:
    """Yield the paths of JSON keys that the protobuf descriptor `kind` does not define.

    Raises InvalidValue if a key looks like a misspelled field.
    """
    for item in value if isinstance(value, list) else [value]:
        for name, member in item.items() if isinstance(item, dict) else ():
            field = kind.fields_by_name.get(name) or kind.fields_by_camelcase_name.get(name)
            if field is not None:
                yield from _unknown_members(member, field.message_type, f"{prefix}{name}.")
            elif hint := did_you_mean(name.lower(), kind.fields_by_name, cutoff=0.75):
                raise InvalidValue("schedule", prefix + name, f"is unknown{hint}")
            else:
                yield prefix + name


def to_json(schedule: Schedule) -> str:
    text: str = json_format.MessageToJson(
        schedule,
        preserving_proto_field_name=True,
        # "nanoseconds": 0 is required on input.
        always_print_fields_with_no_presence=bool(schedule.windows),
    )
    return text


def rows(schedule: Schedule, status: ClusterStatus) -> list[dict[str, Any]]:
    """Return one output row per scheduled machine, in schedule order."""
    down = {_key(each) for each in status.down_machines}
    answers = {_key(each.id): each.statuses for each in status.draining_machines}
    return [
        {
            "machine": text_of(machine),
            "hostname": machine.hostname or None,
            "ip": machine.ip or None,
            "state": "down" if _key(machine) in down else "draining",
            "start": window.unavailability.start.nanoseconds / 1e9,
            "duration": (
                window.unavailability.duration.nanoseconds / 1e9
                if window.unavailability.HasField("duration")
                else None
            ),
            "answers": [
                {
                    "framework_id": each.framework_id.value,
                    "answer": _RESPONSE_NAMES.get(each.status, str(each.status)),
                    "time": each.timestamp.nanoseconds / 1e9,
                }
                for each in answers.get(_key(machine), ())
            ],
        }
        for window in schedule.windows
        for machine in window.machine_ids
    ]
