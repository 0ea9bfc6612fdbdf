"""The result of a `doctor` check, and helpers that all checks share. No I/O."""

from __future__ import annotations

import math
import shlex
from typing import Final, NamedTuple

from mesos_py.cli.commands.doctor.facts import Unknown, Values
from mesos_py.cli.commands.doctor.findings import Status

OK, SKIPPED, WARNING, PROBLEM = Status.OK, Status.SKIPPED, Status.WARNING, Status.PROBLEM
HERE: Final = "this host"
AS_ADMINISTRATOR: Final = "Run `sudo mesos-py doctor` on a master."


class Verdict(NamedTuple):
    status: Status
    message: str
    # Advice for the operator. The report groups results by this text, so it should name a
    # specific daemon only if each needs a different command.
    fix: str = ""


def read(metrics: Values, *names: str) -> list[float] | Unknown:
    """Return the values of all the named metrics, or the reason why one is unknown."""
    if isinstance(metrics, Unknown):
        return metrics
    if not all(name in metrics for name in names):
        return Unknown("it does not report this", "Wait until it has started.")
    values = [metrics[name] for name in names]
    return values if all(map(math.isfinite, values)) else Unknown("it cannot measure this")


def set_up_again(host: str, *options: str) -> str:
    """Return the command, in backquotes, with which root on a master updates a host."""
    return f"`{shlex.join(['sudo', 'mesos-py', 'setup', 'hosts', host, *options])}`"


def skipped(unknown: Unknown) -> Verdict:
    return Verdict(SKIPPED, unknown.reason, unknown.fix)
