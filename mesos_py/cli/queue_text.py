"""Convert the master's queue to JSON rows and sentences, for `queue` and other commands."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from mesos_py.base.human_units import span
from mesos_py.cli.output import Row, printable
from mesos_py.model.run_states import QUEUED, RunState
from mesos_py.resources.scalars import MILLI
from mesos_py.resources.wording import scalars_in_words
from mesos_py.transport.json_calls import with_all_fields

if TYPE_CHECKING:
    from mesos_py.json_client import JsonClient
    from mesos_py.operator import OperatorClient

_MAX_USERS_AHEAD: Final = 5


def fetch(client: JsonClient | OperatorClient) -> dict[str, Any]:
    """Return the queue as JSON. Raises MesosPyError."""
    queue = client.queue()
    return queue if isinstance(queue, dict) else with_all_fields(queue)


def resources(amounts: Mapping[str, float]) -> str:
    """Format scalars as "2 GPUs, 8 CPUs, 16.0 GB"."""
    return scalars_in_words({name: round(value * MILLI) for name, value in amounts.items()})


def local_time(unix_s: float) -> str:
    """Format a Unix time in the local time zone."""
    return f"{datetime.fromtimestamp(unix_s).astimezone():%Y-%m-%d %H:%M %Z}"


def title(entry: Row) -> str:
    """Name an entry in a sentence."""
    name = entry["name"] if entry["number"] is None else f"{entry['number']} ({entry['name']})"
    return f"{name} of {entry['user']}"


def time_left(entry: Row, now_s: float) -> str:
    """Format the time until running work ends, or the time limit of waiting work.

    If the tasks end at different times, the result is a range such as "10 min to 3 h".
    """
    left_s = entry["time_limit"] if entry["end_time"] is None else entry["end_time"] - now_s
    last = ("service" if entry["service"] else "no limit") if left_s is None else span(left_s)
    first = last if entry["first_end_time"] is None else span(entry["first_end_time"] - now_s)
    return last if first == last else f"{first} to {last}"


def outlook(entry: Row, now_s: float) -> str:
    """Say when waiting work is expected to start or, if that is unknown, why it waits."""
    if (start_s := entry["start_time"]) is None:
        return str(entry["reason"])
    if entry["run_state"] == RunState.HELD:
        return f"deferred until {local_time(start_s)}"
    if not entry["start_is_certain"]:
        return f"starts in about {span(max(1, start_s - now_s))} (an estimate)"
    return "is about to start" if start_s <= now_s else f"starts in at most {span(start_s - now_s)}"


def answer(queue: Row, position: int) -> list[str]:
    """Say in one line how an entry stands, and in a second line who is ahead of waiting work."""
    entry, now_s = queue["entries"][position], queue["time"]
    text = outlook(entry, now_s)
    if entry["run_state"] == RunState.RUNNING:
        has_limit = entry["end_time"] or entry["first_end_time"]
        text = f"running, {f'{time_left(entry, now_s)} left' if has_limit else 'no time limit'}"
    elif entry["run_state"] not in QUEUED:
        text = ": ".join(filter(None, (entry["run_state"], text)))
    tasks = f", {entry['tasks']} tasks" * (entry["tasks"] > 1)
    lines = [f"{title(entry)}{tasks}: {text}"]
    if _competes(entry):
        ahead = Counter(e["user"] for e in queue["entries"][:position] if _competes(e))
        parts = [f"{n} job{'s' * (n > 1)} of {user}" for user, n in ahead.items()]
        if len(parts) > _MAX_USERS_AHEAD:
            parts[_MAX_USERS_AHEAD:] = ["and others"]
        note = " (not counting work that you may not view)" * queue["restricted"]
        lines.append(f"  ahead in the queue: {', '.join(parts) or 'nothing'}{note}")
    return list(map(printable, lines))


def _competes(entry: Row) -> bool:
    """Return whether an entry waits for resources, rather than for a dependency or a backoff."""
    return bool(entry["run_state"] == RunState.WAITING and entry["state"] == "waiting")


def idle_bookings(queue: Row) -> list[str]:
    """Describe the waiting work for which resources have been kept idle for long."""
    return [
        printable(
            f"{resources(idle['resources'])} kept idle "
            f"for {span(queue['time'] - idle['since_time'])} "
            f"for {title(entry)}, which waits for {', '.join(idle['waits_for']) or 'more room'}"
        )
        for entry in queue["entries"]
        if (idle := entry["idle"])
    ]


def outages(queue: Row) -> Iterator[str]:
    """Yield lines on the servers that are out of service, their work, and what ends the wait."""
    for outage in queue["outages"]:
        size = f" ({resources(outage['resources'])})" if outage["resources"] else ""
        yield f"Out of service: {outage['host']}{size}, {outage['state']}. {outage['reason']}"
        named = [f"{title(each)} ({each['run_state']})" for each in outage["entries"]]
        if more := outage["unlisted_entries"]:
            named.append(f"and {more} more")
        if named:
            yield f"  Affected work: {', '.join(named)}"
        for each in outage["remedies"]:
            who = "You" if each["allowed"] else "An operator"
            yield f"  {who} can {each['description']}: {each['command']}"
    if more := queue["unlisted_outages"]:
        yield f"Out of service: {more} more; see `mesos-py agents`"
