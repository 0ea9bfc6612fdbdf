"""Translate the options of a new job into the parts of a submission."""

from __future__ import annotations

from typing import Literal

from frameworks.slurm.core import environment, ranges, signals, step_options, values
from frameworks.slurm.core.allocation import Allocation, gpu_count, task_count
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.job_options import MEMORY, ignored, is_exclusive
from frameworks.slurm.core.nodes import DEFAULT_PARTITION
from frameworks.slurm.core.options import Options, items
from frameworks.slurm.core.text import printable

Outcome = Literal["success", "failure", "any"]
_OUTCOMES: dict[str, Outcome] = {"afterok": "success", "afternotok": "failure", "afterany": "any"}
_DEFAULT_NOTICE_S = 60
# If the `--signal` warning would be due as soon as the job starts, delay the warning by up to this
# long, so that the program can install a handler. Slurm has a similar delay, because it checks time
# limits at this interval.
_STARTUP_S = 30
_LAST_NOTICE_S = 0.5
# Each element of an array with several nodes is a submission, which takes one request.
MAX_GANG_ARRAY = 1000
_SHOWN = (
    "partition comment input output error chdir constraint nodelist exclude cpus-per-task array "
    "reservation"
)
# The master stores 32 KB of details, which also hold the script's path and a few other values.
MAX_SHOWN_BYTES = 30 * 1024
_FOR_LAUNCHER = ("input", "output", "error", "chdir")
_COPIED = (
    "cpus-per-task ntasks-per-node ntasks-per-gpu cpus-per-gpu gpus gpus-per-node gpus-per-task "
    "ntasks-per-socket ntasks-per-core distribution gpu-bind"
)


def check_lengths(options: Options) -> None:
    """Raise SlurmError, naming the longest option, if the values are too long to store."""
    sizes = {n: len(printable(options[n]).encode()) for n in _SHOWN.split() if n in options}
    if sum(sizes.values()) > MAX_SHOWN_BYTES:
        longest = max(sizes, key=sizes.__getitem__)
        reason = f"is too long; a job's options may have {MAX_SHOWN_BYTES // 1024} KB together"
        advice = ", so write ranges such as 0-19999:2" if longest == "array" else ""
        raise invalid(longest, options[longest], reason + advice)


def dependencies(options: Options) -> list[tuple[Outcome, str]]:
    """Return each job ID in `--dependency` with the outcome that it needs."""
    found: list[tuple[Outcome, str]] = []
    if "?" in (text := options.get("dependency", "")):
        raise invalid("dependency", text, "alternatives with '?' are not supported")
    kind = "afterany"
    for term in items(text):
        if term.lower() == "singleton":
            continue
        ids = term.split(":")
        if not term[0].isdigit():
            kind = ids.pop(0).lower()
        if kind not in _OUTCOMES:
            raise invalid("dependency", kind, f"must be {', '.join(_OUTCOMES)} or singleton")
        if not ids or not all(ids):
            raise invalid("dependency", text, "a job ID is missing")
        found += [(_OUTCOMES[kind], each) for each in ids]
    return found


def is_singleton(options: Options) -> bool:
    """Return whether a job waits for its owner's earlier jobs of the same name."""
    return "singleton" in items(options.get("dependency", "").lower())


def array(options: Options) -> tuple[range | list[int], int]:
    """Return the task IDs of `--array`, and how many elements may run at once, or 0 for all."""
    ids, has_limit, limit = options["array"].partition("%")
    if has_limit and not values.is_number(limit):
        raise invalid("array", options["array"], "must have a number after %")
    return ranges.parse_ids(ids), 1 if is_singleton(options) else int(limit or 0)


def _notice_s(options: Options) -> float:
    """Return how long before the time limit the launcher gets `signals.NOTICE`."""
    limit_s = values.time_limit(options.get("time", "0")) or float("inf")
    before_s = _notice(options["signal"])[1] if "signal" in options else 0
    early_s = before_s if before_s < limit_s else max(limit_s / 2, limit_s - _STARTUP_S)
    return max(early_s, _LAST_NOTICE_S)


def _notice(text: str) -> tuple[int, int]:
    """Parse `--signal=[B:]SIG[@SECONDS]` into the signal for the launcher and the seconds."""
    flag, _, rest = text.rpartition(":")
    name, has_time, seconds = rest.partition("@")
    if flag.upper() not in ("", "B") or (has_time and not values.is_number(seconds)):
        raise invalid("signal", text, "must be [B:]SIGNAL[@SECONDS]")
    carrier = signals.carrier(signals.SHELL if flag else signals.STEPS, name)
    return carrier, int(seconds or _DEFAULT_NOTICE_S)


def _may_requeue(options: Options) -> bool:
    return [name for name in options if name in ("requeue", "no-requeue")][-1:] != ["no-requeue"]


def job_fields(options: Options, allocation: Allocation) -> dict[str, object]:
    """Return the job definition for a job's options, without the `command` field."""
    job: dict[str, object] = {
        "name": printable(options["job-name"]),
        "cpus": allocation.size.cpus,
        "mem": f"{int(allocation.size.mem)}MB",
        "gpus": int(allocation.size.gpus),
        "kill_grace": f"{signals.KILL_WAIT_S}s",
        "rerun": _may_requeue(options),
        # Never lend the CPUs of the job, because scripts compute their remaining time from the
        # wall clock.
        "pausable": False,
        **allocation.choice.fields(),
    }
    if model := allocation.choice.gpu_type:
        job["gpus"] = f"{model}:{job['gpus']}"
    if options.get("account"):
        job["role"] = options["account"]
    if limit_s := values.time_limit(options.get("time", "0")):
        job["timeout"] = f"{limit_s}s"
        job["timeout_notice"] = f"{signals.NOTICE}@{_notice_s(options)}s"
    if "signal" in options:
        job["preemption_signal"] = str(signals.PREEMPTION)
    ids, limit = array(options) if "array" in options else ([], 0)
    if allocation.nodes > 1:
        if len(ids) > MAX_GANG_ARRAY:
            reason = f"must have at most {MAX_GANG_ARRAY} elements if the job has several nodes"
            raise invalid("array", options["array"], reason)
        job |= {"instances": allocation.nodes, "gang": {"per_agent": 1, "until_leader_exits": True}}
    elif ids:
        job["instances"] = len(ids)
        if 0 < limit < len(ids):
            job["parallel"] = limit
    return job


def details(options: Options, allocation: Allocation) -> dict[str, str]:
    """Return the Slurm-specific values to store with a submission, for squeue and sacct.

    Keep the result small, because every listing of submissions includes it.
    """
    found = {name: options[name] for name in _SHOWN.split() if name in options}
    optional = {
        "ntasks": str(allocation.tasks) if allocation.tasks > 1 else "",
        "requeue": "" if _may_requeue(options) else "0",
        "ignored": ",".join(ignored(options).values()),
        # For `scontrol update`, which may give the job its first time limit.
        "notice": "" if values.time_limit(options.get("time", "0")) else str(_notice_s(options)),
        "exclusive": "1" if is_exclusive(options) else "",
    }
    found |= {name: value for name, value in optional.items() if value}
    return {name: printable(value) for name, value in found.items()}


def settings(options: Options, allocation: Allocation) -> Variables:
    """Return the launcher's options, and the `SLURM_*` variables that are known at submission."""
    found: Variables = {n: options[n] for n in _FOR_LAUNCHER if n in options}
    step_options.check(options, [])
    found["notice"] = str(_notice_s(options))
    if "open-mode" in options:
        found["open-mode"] = step_options.open_mode(options)
    # A step sees only the GPUs that the job asked for, even if the job has whole nodes.
    most_tasks = -(-allocation.tasks // allocation.nodes)
    found["step-gpus"] = str(gpu_count(options, allocation.nodes, most_tasks))
    if "array" in options:
        found["array"] = options["array"].partition("%")[0]
    if "signal" in options:
        found["signal"] = str(_notice(options["signal"])[0])
    if "get-user-env" in options or not environment.exports_all(options.get("export", "ALL")):
        found["login"] = ""
    return found | _variables(options, allocation)


def _variables(options: Options, allocation: Allocation) -> Variables:
    nodes, tasks, size, _ = allocation
    layout = [tasks // nodes + (node < tasks % nodes) for node in range(nodes)]
    if not task_count(options, nodes):
        # mpirun starts this many ranks by default.
        layout = [int(size.cpus) // (values.count(options, "cpus-per-task") or 1)] * nodes
    found: dict[str, object] = {
        "JOB_QOS": "normal",
        "JOB_NAME": options["job-name"],
        "JOB_PARTITION": options.get("partition") or DEFAULT_PARTITION,
        "CLUSTER_NAME": environment.CLUSTER,
        "JOB_NUM_NODES": nodes,
        "NNODES": nodes,
        "CPUS_ON_NODE": int(size.cpus),
        "JOB_CPUS_PER_NODE": ranges.counts_text([int(size.cpus)] * nodes),
        "TASKS_PER_NODE": ranges.counts_text(layout),
        **{n.upper().replace("-", "_"): options[n] for n in _COPIED.split() if n in options},
    }
    if task_count(options, nodes):
        found["NTASKS"] = found["NPROCS"] = tasks
    if "overcommit" in options:
        found["OVERCOMMIT"] = 1
    if "reservation" in options:
        found["JOB_RESERVATION"] = options["reservation"]
    if size.gpus:
        found["GPUS_ON_NODE"] = int(size.gpus)
    for name, unit in zip(MEMORY, ("NODE", "CPU", "GPU"), strict=True):
        if name in options:
            found[f"MEM_PER_{unit}"] = values.megabytes(name, options[name]) or int(size.mem)
    return environment.prefixed(found)
