"""How a task is stopped: signal names, and the `stop` part of its `KillPolicy`."""

from __future__ import annotations

from typing import Final, NamedTuple

from mesos_py.base.linux_signals import SIGNALS as SIGNALS  # noqa: PLC0414
from mesos_py.base.spelling import did_you_mean
from mesos_py.config import fields
from mesos_py.config.types import duration_s, duration_text
from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import GraceLimits, KillPolicy

# The default kill grace period of `mesos-py run` and of jobs.
DEFAULT_GRACE_S: Final = 10.0
DEFAULT_NOTICE_SIGNAL: Final = "SIGUSR1"
# These signals only tell a program something, so a program without a handler does not get them.
NOTICE_SIGNALS: Final = ("SIGHUP", "SIGUSR1", "SIGUSR2")
DEFAULT_KILL_MODE: Final = "program"

_NAMES: Final = {
    **{str(number): name for name, number in SIGNALS.items()},
    **{f"SIGRTMAX-{64 - number}": name for name, number in SIGNALS.items() if number >= 34},
    "SIGRTMAX": "SIGRTMIN+30",
    **{name: name for name in SIGNALS},
}


class Notice(NamedTuple):
    """A warning signal that a task gets `before_s` seconds before its time limit."""

    before_s: float
    signal: str = DEFAULT_NOTICE_SIGNAL


def signal_name(field: str, value: object) -> str:
    """Return the full name of a signal such as SIGINT, `int` or 2. Raises InvalidValue."""
    text = str(value).strip().upper() if type(value) in (str, int) else ""
    if name := _NAMES.get(text) or _NAMES.get(f"SIG{text}"):
        return name
    hint = did_you_mean(f"SIG{text.removeprefix('SIG')}", SIGNALS, 0.8)
    raise InvalidValue(field, value, f"must be a signal, such as SIGTERM, INT or 2{hint}")


def stop_signal_name(field: str, value: object) -> str:
    """Return the full name of a stop signal, which must not be SIGSTOP. Raises InvalidValue."""
    name = signal_name(field, value)
    if name == "SIGSTOP":
        raise InvalidValue(field, value, "only suspends a process, and cannot be handled")
    return name


def notice_signal_name(field: str, value: object) -> str:
    """Return the full name of a signal that a program can handle. Raises InvalidValue."""
    name = stop_signal_name(field, value)
    if name == "SIGKILL":
        raise InvalidValue(field, value, "ends a process, and cannot be handled")
    return name


def kill_mode(field: str, value: object) -> str:
    """Validate the choice of who gets the stop signal first. Raises InvalidValue."""
    return fields.choice(field, value, DEFAULT_KILL_MODE, "main", "all")


def parse_notice(field: str, value: object, limit_field: str, limit_s: float | None) -> Notice:
    """Parse "[SIGNAL@]DURATION", a warning signal that is sent before a time limit.

    `limit_field` names the option that sets the limit. Raises InvalidValue.
    """
    if limit_s is None:
        raise InvalidValue(field, value, f"requires {limit_field}")
    signal, before = DEFAULT_NOTICE_SIGNAL, value
    if isinstance(value, str) and "@" in value:
        signal, _, before = value.partition("@")
    before_s = float(duration_s.read_field(field, before))
    if not 0 < before_s < limit_s:
        reason = f"must be positive and less than {limit_field} ({duration_text(limit_s)})"
        raise InvalidValue(field, value, reason)
    return Notice(before_s, notice_signal_name(field, signal))


def grace_warning(field: str, grace_s: float, limits: GraceLimits) -> str:
    """Return a warning if the master's limits may shorten this grace period, or else ""."""
    parts = []
    if grace_s > limits.max_seconds:
        parts.append(f"at most {duration_text(limits.max_seconds)} (--max-kill-grace)")
    if min(grace_s, limits.max_seconds) > limits.revocation_seconds:
        shorter = duration_text(limits.revocation_seconds)
        parts.append(f"only {shorter} to a task that is preempted (--revocation-kill-grace)")
    text = f"{field} is {duration_text(grace_s)}, but the master allows {', and '.join(parts)}"
    return text if parts else ""


def ordered_stop(
    signal: str = "",
    *,
    after_s: float | None = None,
    notice: Notice | None = None,
    preemption_signal: str = "",
    mode: str = DEFAULT_KILL_MODE,
) -> KillPolicy.Stop:
    """Build a `KillPolicy.Stop`, which signals the main program before its child processes.

    Args:
        signal: The signal. Defaults to the image's `STOPSIGNAL`, or else SIGTERM.
        after_s: The run time after which the agent stops the task, which ends as overdue.
        notice: A warning signal to send before `after_s`.
        preemption_signal: Replaces `signal` on a preemption, a drain or the agent's shutdown.
        mode: "main" signals the task's first process instead, and "all" every process at once.

    Raises:
        InvalidValue: A signal is unknown, or the notice is not within `after_s`.
    """
    stop = KillPolicy.Stop(signal=stop_signal_name("signal", signal) if signal else None)
    if preemption_signal:
        stop.preemption_signal = stop_signal_name("preemption_signal", preemption_signal)
    if kill_mode("mode", mode) != DEFAULT_KILL_MODE:
        stop.mode = mode
    if after_s is not None:
        stop.after.nanoseconds = int(after_s * 1e9)
    if notice is not None:
        if after_s is None or not 0 < notice.before_s < after_s:
            raise InvalidValue("notice", notice.before_s, "must be positive and less than after_s")
        stop.notice_signal = notice_signal_name("notice", notice.signal)
        stop.notice_after.nanoseconds = int((after_s - notice.before_s) * 1e9)
    return stop


def check_kill_policy(policy: KillPolicy) -> None:
    """Raise InvalidValue for a policy that an agent could not follow."""
    stop = policy.stop
    times = {"grace_period": policy.grace_period}
    if policy.HasField("stop"):
        times |= {"stop.after": stop.after, "stop.notice_after": stop.notice_after}
        if stop.signal:
            stop_signal_name("kill_policy.stop.signal", stop.signal)
        if stop.mode:
            kill_mode("kill_policy.stop.mode", stop.mode)
        if stop.preemption_signal:
            stop_signal_name("kill_policy.stop.preemption_signal", stop.preemption_signal)
        if stop.notice_signal or stop.HasField("notice_after"):
            field = "kill_policy.stop.notice_signal"
            notice_signal_name(field, stop.notice_signal)
            if not stop.HasField("notice_after"):
                raise InvalidValue(field, stop.notice_signal, "needs notice_after")
    for name, each in times.items():
        if each.nanoseconds < 0:
            raise InvalidValue(f"kill_policy.{name}", each.nanoseconds, "must not be negative")


def grace_of(policy: KillPolicy | None) -> float | None:
    """Return a policy's grace period in seconds, or None if it sets none."""
    if policy is None or not policy.HasField("grace_period"):
        return None
    return policy.grace_period.nanoseconds / 1e9
