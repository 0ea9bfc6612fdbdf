"""Turn status codes and the findings of `explain` into sentences."""

from __future__ import annotations

import re
import signal
from typing import Final

from mesos_py.base.enums import name_of
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import plain_name, role_of, volume_of
from mesos_py.v1 import types_pb2 as pb

REASONS: Final = {
    "AGENT_DISCONNECTED": "Its agent disconnected",
    "AGENT_DRAINING": "Its agent was drained",
    "AGENT_REMOVED": "Its agent became unreachable or left the cluster",
    "AGENT_REMOVED_BY_OPERATOR": "An operator removed its agent",
    "AGENT_REREGISTERED": "Its agent re-registered",
    "AGENT_RESTARTED": "Its agent restarted",
    "AGENT_UNKNOWN": "The master does not know its agent",
    "COMMAND_EXECUTOR_FAILED": "The command failed",
    "CONTAINER_LAUNCH_FAILED": "It could not be started",
    "CONTAINER_LIMITATION": "It exceeded a resource limit",
    "CONTAINER_LIMITATION_DISK": "It exceeded its disk limit",
    "CONTAINER_LIMITATION_MEMORY": "It ran out of memory",
    "CONTAINER_PREEMPTED": "Its resources were reclaimed for other work",
    "CONTAINER_UPDATE_FAILED": "Its container could not be resized",
    "EXECUTOR_REGISTRATION_TIMEOUT": "Its executor did not register in time",
    "EXECUTOR_REREGISTRATION_TIMEOUT": "Its executor did not reconnect in time",
    "EXECUTOR_TERMINATED": "Its executor exited",
    "EXECUTOR_UNREGISTERED": "Its executor had not registered",
    "FRAMEWORK_REMOVED": "Its framework was removed",
    "INVALID_OFFERS": "Its offer was no longer valid",
    "MAX_COMPLETION_TIME_REACHED": "It reached its time limit",
    "TASK_CHECK_STATUS_UPDATED": "Its check has a new result",
    "TASK_GROUP_INVALID": "Its task group is invalid",
    "TASK_GROUP_UNAUTHORIZED": "Its task group was not authorized",
    "TASK_HEALTH_CHECK_STATUS_UPDATED": "Its health check has a new result",
    "TASK_INVALID": "Its definition is invalid",
    "TASK_KILLED_DURING_LAUNCH": "It was killed before it started",
    "TASK_UNAUTHORIZED": "Its launch was not authorized",
}
# The exit codes to which POSIX shells give a special meaning.
_EXIT_CODES: Final = {
    126: "cannot execute, or cannot enter the directory",
    127: "command not found",
}
_SIGNAL_BASE: Final = 128
_AMOUNT: Final = r"([\w.-]+)(?:\(([\w./-]+)\))?:(\d+(?:\.\d+)?|\[[\d, -]+\])"
# Matches the resource amounts and framework IDs that `sentence` rewrites. Quoted names match too,
# so that their contents are left alone. An attribute such as `rack:1` does not match.
_TOKENS: Final = re.compile(
    r"""(?<!\w)(?:'[^']*'|"[^"]*")"""
    rf"|(?<![\w./-])(?P<amounts>{_AMOUNT}(?:;{_AMOUNT})+|(?=(?:cpus|mem|disk|gpus)[:(]){_AMOUNT})"
    r"|(?<![\w./-])(?P<value>\d+(?:\.\d+)?) (?P<name>cpus|mem|disk|gpus)\b"
    r"|(?<=[^']')(?P<framework_id> \([0-9a-f-]{36}-\d+\))"
)
# Matches text that is safe to capitalize. A first word followed by a colon is normally a host name,
# whose case must be kept.
_STARTS_WITH_WORD: Final = re.compile(r"(?:subroles:|[a-z]+) ")


def reason_of(status: pb.TaskStatus) -> str:
    """Describe a status's reason, or return "" if it has none."""
    if not status.HasField("reason"):
        return ""
    name = name_of(pb.TaskStatus.Reason, status.reason).removeprefix("REASON_")
    return REASONS.get(name) or name.replace("_", " ").capitalize()


def outcome(status: pb.TaskStatus) -> str:
    """Explain why a task is in its state. The status's own message is kept verbatim."""
    reason, message = reason_of(status), status.message
    if status.HasField("healthy") and not status.healthy and not reason:
        reason = "It failed its health check"
    elif status.state == pb.TASK_KILLED and not reason:
        reason = "Its framework or an operator asked to kill it"
    elif message and status.reason == pb.TaskStatus.REASON_COMMAND_EXECUTOR_FAILED:
        reason = ""
    text, code = ": ".join(filter(None, (reason, message))), status.exit_status.exit_code
    meaning = _EXIT_CODES.get(code)
    if code - _SIGNAL_BASE in list(signal.Signals):
        meaning = f"killed by {signal.Signals(code - _SIGNAL_BASE).name}"
    return f"{text} (in a shell, {code} means: {meaning})".lstrip() if meaning else text


def sentence(finding: str) -> str:
    """Turn an EXPLAIN finding into a sentence, with readable amounts and no framework IDs."""
    text = _TOKENS.sub(_spell_out, finding)
    if _STARTS_WITH_WORD.match(text):
        text = text[0].upper() + text[1:]
    return text if not text or text.endswith(".") else f"{text}."


def resources_text(resources: Resources) -> str:
    """Format resources as "2 CPUs, 512 MB of memory reserved for web"."""
    parts = []
    for key, value in resources.to_json().items():
        text = _amount(plain_name(key), role_of(key), str(value).removesuffix(".0"))
        parts.append(f"volume {volume.volume_id} ({text})" if (volume := volume_of(key)) else text)
    return ", ".join(parts)


def _spell_out(match: re.Match[str]) -> str:
    if match["amounts"]:
        *others, last = (_amount(*each) for each in re.findall(_AMOUNT, match["amounts"]))
        return f"{', '.join(others)} and {last}" if others else last
    if match["framework_id"]:
        return ""
    return _amount(match["name"], "", match["value"]) if match["name"] else match[0]


def _amount(name: str, role: str, value: str) -> str:
    plural = "" if value == "1" else "s"
    units = {
        "cpus": f"CPU{plural}",
        "gpus": f"GPU{plural}",
        "mem": "MB of memory",
        "disk": "MB of disk",
    }
    text = f"{name} {value[1:-1]}" if value[0] in "[{" else f"{value} {units.get(name, name)}"
    return text if role in ("", "*") else f"{text} reserved for {role}"
