"""The options of `mesos-py run` that say how its instances are stopped."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.cli.options import DURATION
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.cli.running.job import Stopping


_MAX_GRACE_S: Final = 365 * 86400.0
_OPTIONS: Final = (
    click.option(
        "--kill-signal",
        metavar="SIGNAL",
        help="Signal that asks an instance to stop, whatever the cause.  "
        "[default: the image's STOPSIGNAL, or SIGTERM]",
    ),
    click.option(
        "--kill-mode",
        type=click.Choice(["program", "main", "all"]),
        help="Who gets that signal first: the program below any scripts and launchers, the main "
        "process, or all processes.  [default: program]",
    ),
    click.option(
        "--kill-grace",
        "kill_grace_s",
        type=DURATION,
        help="Time between that signal and SIGKILL.  [default: 10s]",
    ),
    click.option(
        "--time-limit-notice",
        metavar="[SIGNAL@]DURATION",
        help="Send SIGUSR1, or SIGNAL, this long before the --time-limit, as in 5m or USR2@5m.",
    ),
)


def stop_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Decorate a command with the options that control how instances are stopped."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def stopping_of(options: Mapping[str, Any]) -> Stopping:
    """Build the `Stopping` settings from the options. Raises InvalidValue naming the option."""
    from mesos_py.cli.running.job import Stopping
    from mesos_py.model.stopping import parse_notice, stop_signal_name

    signal, grace_s = options.get("kill_signal"), options.get("kill_grace_s")
    if grace_s is not None and grace_s > _MAX_GRACE_S:
        raise InvalidValue("--kill-grace", grace_s, "must be at most 365 days")
    notice = options.get("time_limit_notice")
    if notice is not None:
        limit_s = options.get("time_limit_s")
        notice = parse_notice("--time-limit-notice", notice, "--time-limit", limit_s)
    name = "" if signal is None else stop_signal_name("--kill-signal", signal)
    return Stopping(name, grace_s, notice, options.get("kill_mode") or Stopping.mode)
