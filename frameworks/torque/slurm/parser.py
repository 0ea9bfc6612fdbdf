"""Parsers for the JSON output of squeue and sinfo (OpenAPI 0.0.38)."""

from __future__ import annotations

import json
from typing import Any, Final

from frameworks.torque.backend import BatchError
from frameworks.torque.core.records import Job, JobState, Node, NodeState
from frameworks.torque.slurm.config import PLACEHOLDER_NODE
from mesos_py.telemetry import logs

log = logs.get("torque.slurm")

# Jobs of these states hold nodes, or are about to.
_RUNNING: Final = frozenset(
    {
        "RUNNING",
        "CONFIGURING",
        "COMPLETING",
        "SUSPENDED",
        "STOPPED",
        "SIGNALING",
        "STAGE_OUT",
        "RESIZING",
    }
)
# Queued states. The job's `state_reason` says what it is waiting for.
_WAITING: Final = frozenset({"PENDING", "REQUEUED"})
_HELD: Final = frozenset({"REQUEUE_HOLD", "SPECIAL_EXIT", "RESV_DEL_HOLD", "REQUEUE_FED"})
_ENDED: Final = frozenset(
    {
        "COMPLETED",
        "CANCELLED",
        "FAILED",
        "TIMEOUT",
        "NODE_FAIL",
        "PREEMPTED",
        "BOOT_FAIL",
        "DEADLINE",
        "OUT_OF_MEMORY",
        "REVOKED",
    }
)
# Pending reasons that more nodes would not resolve.
_HOLD_REASONS: Final = (
    "Dependency",
    "JobHeld",
    "BeginTime",
    "JobArrayTaskLimit",
    "Assoc",
    "QOS",
    "MaxCpuPerAccount",
    "MaxMemPerLimit",
    "InvalidAccount",
    "InvalidQOS",
    "AccountingPolicy",
    "Licenses",
    "Reservation",
    "Prolog",
    "BadConstraints",
    "Cleaning",
    "LaunchFailedRequeuedHeld",
    "JobLaunchFailure",
    "BurstBuffer",
    "PartitionDown",
    "PartitionInactive",
    "PartitionTimeLimit",
    "NodeDown",
)
_INT_LIMIT: Final = 2**63
_DOWN: Final = frozenset({"down", "unknown", "error", "future"})
_DOWN_FLAGS: Final = frozenset(
    {"NOT_RESPONDING", "FAIL", "POWERED_DOWN", "POWERING_DOWN", "POWERING_UP", "INVALID_REG"}
)
_DRAIN_FLAGS: Final = frozenset({"DRAIN", "MAINTENANCE", "REBOOT_REQUESTED"})


def read_jobs(text: str) -> list[Job]:
    """Parse `squeue --json` output into the unfinished jobs, highest priority first.

    Malformed jobs are logged and skipped. Raises BatchError if the document is invalid.
    """
    jobs: list[tuple[int, Job]] = []
    for raw in _records("squeue", text, "jobs"):
        try:
            # Finished jobs lack many fields.
            if (state := _state(raw)) != "ended":
                jobs.append((_int_field("squeue", raw, "priority"), _job(raw, state)))
        except BatchError as error:
            # One malformed job must not block the others.
            log.warning("skipping malformed job", job=raw.get("job_id"), why=error.message)
    # The sort is stable, so older jobs stay first within a priority.
    return [job for _, job in sorted(jobs, key=lambda each: -each[0])]


def read_nodes(text: str) -> list[Node]:
    """Parse `sinfo --json` output, omitting the placeholder node. Raises BatchError."""
    nodes = [_node(each) for each in _records("sinfo", text, "nodes")]
    return [node for node in nodes if node.name != PLACEHOLDER_NODE]


def has_placeholder_node(text: str) -> bool:
    return any(each.get("name") == PLACEHOLDER_NODE for each in _records("sinfo", text, "nodes"))


def _job(raw: dict[str, Any], state: JobState) -> Job:
    command = "squeue"
    nodes = max(1, _int_field(command, raw, "node_count"))
    cpus = max(1, -(-_int_field(command, raw, "cpus") // nodes))
    per_cpu = _optional_int_field(command, raw, "memory_per_cpu") or 0
    per_node = _optional_int_field(command, raw, "memory_per_node")
    limit_min = _optional_int_field(command, raw, "time_limit")
    why = str(raw.get("state_description") or raw.get("state_reason") or "")
    return Job(
        job_id=str(_int_field(command, raw, "job_id")),
        name=str(raw.get("name", "")),
        user=str(raw.get("user_name", "")),
        state=state,
        nodes=nodes,
        cpus=cpus,
        mem_mb=per_cpu * cpus if per_node is None else per_node,
        walltime_s=None if limit_min is None else limit_min * 60.0,
        count=array_size(str(raw.get("array_task_string") or "")),
        why="" if why == "None" else why,
        note=str(raw.get("admin_comment") or ""),
    )


def _state(raw: dict[str, Any]) -> JobState:
    state = str(raw.get("job_state", ""))
    if state in _RUNNING:
        return "running"
    if state in _HELD:
        return "held"
    if state in _WAITING:
        reason = str(raw.get("state_reason") or "")
        # Other reasons, such as the partition's size limits, can be resolved by adding nodes.
        return "held" if reason.startswith(_HOLD_REASONS) else "waiting"
    if state in _ENDED:
        return "ended"
    raise BatchError(f"squeue --json: job_state is {raw.get('job_state')!r}")


def array_size(text: str) -> int:
    """Count the jobs in an array expression such as "1-10%2", "0,3,5-7" or "0-8:4".

    The result is a lower bound if Slurm truncated the expression.
    """
    count = 0
    for part in text.partition("%")[0].split(","):
        first, _, rest = part.partition("-")
        last, _, step = rest.partition(":")
        if first.isdecimal() and last.isdecimal():
            by = int(step) if step.isdecimal() and int(step) else 1
            count += max(0, (int(last) - int(first)) // by + 1)
        elif first.isdecimal():
            count += 1
    return max(1, count)


def _node(raw: dict[str, Any]) -> Node:
    command = "sinfo"
    cpus, mem_mb = _int_field(command, raw, "cpus"), _int_field(command, raw, "real_memory")
    used = _int_field(command, raw, "alloc_cpus")
    name, state, flags = raw.get("name"), raw.get("state"), raw.get("state_flags") or []
    if not name or not isinstance(name, str) or not isinstance(flags, list):
        raise BatchError(f"sinfo --json: invalid node {name!r} with flags {flags!r}")
    return Node(
        name=name,
        state=_node_state(str(state), set(map(str, flags))),
        cpus=cpus,
        mem_mb=mem_mb,
        free_cpus=max(0, cpus - used),
        free_mem_mb=max(0, mem_mb - _int_field(command, raw, "alloc_memory")),
        busy=used > 0 or "COMPLETING" in flags or state in ("allocated", "mixed"),
        why=str(raw.get("reason") or ""),
    )


def _node_state(state: str, flags: set[str]) -> NodeState:
    if state in _DOWN or flags & _DOWN_FLAGS:
        return "down"
    return "draining" if flags & _DRAIN_FLAGS else "up"


def _records(command: str, text: str, key: str) -> list[dict[str, Any]]:
    try:
        response = json.loads(text)
        errors, found = response["errors"], response[key]
    except (ValueError, KeyError, TypeError) as error:
        raise BatchError(f"{command} --json returned no list of {key}: {text[:200]!r}") from error
    if errors:
        raise BatchError(f"{command} --json: {str(errors)[:500]}")
    if not isinstance(found, list) or not all(isinstance(each, dict) for each in found):
        raise BatchError(f"{command} --json: {key} is not a list of objects")
    return found


def _int_field(command: str, raw: dict[str, Any], key: str) -> int:
    value = raw.get(key)
    if type(value) is not int or not 0 <= value < _INT_LIMIT:
        raise BatchError(f"{command} --json: {key} is {value!r}, not a non-negative integer")
    return value


def _optional_int_field(command: str, raw: dict[str, Any], key: str) -> int | None:
    return None if raw.get(key) is None else _int_field(command, raw, key)
