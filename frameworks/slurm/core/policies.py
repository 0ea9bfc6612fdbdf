"""Apply the time limits of roles and advance reservations to a job's options, and describe both."""

from __future__ import annotations

from frameworks.jobs.client import Reservation, TimeLimits
from frameworks.slurm.core import values
from frameworks.slurm.core.dates import date_text
from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.options import Options

_NONE = "No reservations in the system"


def with_time(options: Options, limits: TimeLimits) -> Options:
    """Give a job its role's default limit, and lower the limit as far as `--time-min` allows."""
    least_s = values.time_limit(options.get("time-min", "0"), "time-min")
    if not (limit_s := values.time_limit(options.get("time", "0"))):
        limit_s = max(int(limits.default), least_s, 1) if limits.default else 0
    elif least_s > limit_s:
        raise invalid("time-min", options["time-min"], "must not exceed --time")
    if least_s and limits.maximum:
        limit_s = max(least_s, min(limit_s, int(limits.maximum)))
    return options | {"time": f"0:{limit_s}"}


def in_reservation(
    options: Options, known: list[Reservation], start_s: float
) -> tuple[Options, float]:
    """Return the options and the earliest start of a job that names a reservation."""
    name = options["reservation"]
    if (found := next((each for each in known if each.name == name), None)) is None:
        raise invalid("reservation", name, "no such reservation (see scontrol show reservations)")
    account = options.get("account") or found.role
    if not f"{account}/".startswith(f"{found.role}/"):
        raise invalid("reservation", name, f"is for account {found.role}, not {account}")
    own = {"account": account, "reserved-hosts": ",".join(found.hosts)}
    return options | own, max(start_s, found.start_time)


def _facts(each: Reservation) -> tuple[str, ...]:
    state = "ACTIVE" if each.active else "INACTIVE"
    length_s = None if each.end_time is None else each.end_time - each.start_time
    times = date_text(each.start_time), date_text(each.end_time), values.duration_text(length_s)
    return each.name, state, *times, ",".join(each.hosts)


def describe(found: list[Reservation]) -> list[list[str]]:
    """Return the blocks of `scontrol show reservations`."""
    first = "ReservationName={0} StartTime={2} EndTime={3} Duration={4}"
    return [
        [
            first.format(*(facts := _facts(each))),
            f"Nodes={facts[5]} NodeCnt={len(each.hosts)}",
            f"Users=(null) Accounts={each.role} State={facts[1]}",
        ]
        for each in found
    ] or [[_NONE]]


def lines(found: list[Reservation], options: Options) -> list[str]:
    """Return the output of `sinfo --reservation`."""
    titles = ("RESV_NAME", "STATE", "START_TIME", "END_TIME", "DURATION", "NODELIST")
    rows = [titles] * ("noheader" not in options) + list(map(_facts, found))
    template = "{:9}  {:>8}  {:>19}  {:>19}  {:>11}  {}"
    return [template.format(*row) for row in rows] if found else [_NONE]
