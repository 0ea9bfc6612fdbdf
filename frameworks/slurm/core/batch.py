"""Translate the options of sbatch into the parts of a submission."""

from __future__ import annotations

from typing import Literal

from frameworks.slurm.core import environment, ranges, signals, values
from frameworks.slurm.core.allocation import Allocation, task_count
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError, invalid
from frameworks.slurm.core.nodes import DEFAULT_PARTITION
from frameworks.slurm.core.options import Options, items
from frameworks.slurm.core.script import IGNORED, MEMORY

Outcome = Literal["success", "failure", "any"]
_OUTCOMES: dict[str, Outcome] = {"afterok": "success", "afternotok": "failure", "afterany": "any"}
_DEFAULT_NOTICE_S = 60
# If the `--signal` warning would be due as soon as the job starts, delay the warning by up to this
# long, so that the program can install a handler. Slurm has a similar delay, because it checks time
# limits at this interval.
_STARTUP_S = 30
_SHOWN = "partition comment output error chdir constraint nodelist exclude cpus-per-task exclusive"
_COPIED = (
    "cpus-per-task ntasks-per-node ntasks-per-gpu cpus-per-gpu gpus gpus-per-node gpus-per-task"
)


def printable(text: str) -> str:
    """Return text that is valid UTF-8 and cannot break a line of a listing."""
    return text if text.isprintable() else "".join(c if c.isprintable() else "?" for c in text)


def dependencies(options: Options) -> list[tuple[Outcome, str]]:
    """Return each job ID in `--dependency` with the outcome that it needs."""
    found: list[tuple[Outcome, str]] = []
    if "?" in (text := options.get("dependency", "")):
        raise invalid("dependency", text, "alternatives with '?' are not supported")
    kind = "afterany"
    for term in items(text):
        ids = term.split(":")
        if not term[0].isdigit():
            kind = ids.pop(0).lower()
        if kind not in _OUTCOMES:
            raise invalid("dependency", kind, f"only {', '.join(_OUTCOMES)} are supported")
        if not ids or not all(ids):
            raise invalid("dependency", text, "a job ID is missing")
        found += [(_OUTCOMES[kind], each) for each in ids]
    return found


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


def open_mode(options: Options) -> str:
    """Return the value of `--open-mode`, expanded to "append" or "truncate"."""
    text = options.get("open-mode", "truncate")
    for mode in ("append", "truncate"):
        if text and mode.startswith(text.lower()):
            return mode
    raise invalid("open-mode", text, "must be append or truncate")


def job_fields(options: Options, allocation: Allocation) -> dict[str, object]:
    """Return the job definition for sbatch's options, without the `command` field."""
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
    if options.get("account"):
        job["role"] = options["account"]
    if limit_s := values.time_limit(options.get("time", "0")):
        job["timeout"] = f"{limit_s}s"
    if "signal" in options:
        carrier, before_s = _notice(options["signal"])
        job["preemption_signal"] = str(signals.PREEMPTION)
        if limit_s:
            early_s = before_s if before_s < limit_s else max(limit_s / 2, limit_s - _STARTUP_S)
            job["timeout_notice"] = f"{carrier}@{max(early_s, 0.5)}s"
    if "array" in options:
        if allocation.nodes > 1:
            raise SlurmError("--array is not supported for jobs with --nodes above 1")
        ids, has_limit, limit = options["array"].partition("%")
        job["instances"] = count = len(ranges.parse_ids(ids))
        if has_limit and not values.is_number(limit):
            raise invalid("array", options["array"], "must have a number after %")
        if 0 < int(limit or 0) < count:
            job["parallel"] = int(limit)
    elif allocation.nodes > 1:
        job |= {"instances": allocation.nodes, "gang": {"per_agent": 1, "until_leader_exits": True}}
    return job


def details(options: Options, allocation: Allocation, command: str) -> dict[str, str]:
    """Return the Slurm-specific values to store with a submission, for squeue and sacct.

    Keep the result small, because every listing of submissions includes it.
    """
    found = {name: options[name] for name in (*_SHOWN.split(), "array") if name in options}
    optional = {
        "command": command,
        "ntasks": str(allocation.tasks) if allocation.tasks > 1 else "",
        "requeue": "" if _may_requeue(options) else "0",
        "ignored": ",".join(f"--{name}={options[name]}" for name in IGNORED if name in options),
    }
    found |= {name: value for name, value in optional.items() if value}
    return {name: printable(value) for name, value in found.items()}


def settings(options: Options, allocation: Allocation) -> Variables:
    """Return the launcher's options, and the `SLURM_*` variables that are known at submission."""
    found: Variables = {n: options[n] for n in ("output", "error", "chdir") if n in options}
    found["open-mode"] = open_mode(options)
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
    found: dict[str, object] = {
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
    if size.gpus:
        found["GPUS_ON_NODE"] = int(size.gpus)
    for name, unit in zip(MEMORY, ("NODE", "CPU", "GPU"), strict=True):
        if name in options:
            found[f"MEM_PER_{unit}"] = values.megabytes(name, options[name]) or int(size.mem)
    return environment.prefixed(found)
