"""Format jobs for the output of sacct."""

from __future__ import annotations

from frameworks.jobs.client import Listing
from frameworks.slurm.core import jobs, tables
from frameworks.slurm.core.dates import date_text
from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.job_ids import JobId
from frameworks.slurm.core.jobs import Job
from frameworks.slurm.core.options import Options
from frameworks.slurm.core.queue import tres
from frameworks.slurm.core.tables import Column
from frameworks.slurm.core.values import duration_text, size_text

_DEFAULT = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode"
_STOPPED = ("CANCELLED", "TIMEOUT", "PREEMPTED", "NODE_FAIL")
# Usage fields that are accepted but left empty, as Slurm does when it gathers no usage.
_UNMEASURED = "MaxRSS AveRSS MaxVMSize AveVMSize AveCPU TotalCPU UserCPU SystemCPU"


def _exit_code(job: Job) -> str:
    code, signal = (0, 0) if job.state in _STOPPED and not job.step else job.exit_status
    return f"{code}:{signal}"


def _limit_minutes(job: Job) -> object:
    return int(-(-job.limit_s // 60)) if job.limit_s else "UNLIMITED"


def _only_for_jobs(column: Column) -> Column:
    return column._replace(value=lambda job: "" if job.step else column.value(job))


def _sizes(unit: str) -> list[Column]:
    """Return the columns that depend on `--units`."""
    if unit not in ("", *"KMGT"):
        raise invalid("units", unit, "must be K, M, G or T")
    memory = Column("ReqMem", 10, lambda j: size_text(j.amount("mem") * j.submission.members, unit))
    return [
        Column("AllocTRES", 10, lambda j: tres(j, unit) if j.hosts else ""),
        _only_for_jobs(memory),
        _only_for_jobs(Column("ReqTRES", 10, lambda j: tres(j, unit))),
    ]


_OF_JOBS = (
    Column("User", 9, lambda j: j.submission.user),
    Column("Partition", 10, lambda j: j.partition),
    Column("QOS", 10, lambda _: "normal"),
    Column("Reason", 22, lambda j: j.full_reason),
    Column("Timelimit", 10, lambda j: duration_text(j.limit_s)),
    Column("TimelimitRaw", 12, _limit_minutes),
    Column("Comment", 14, lambda j: j.detail("comment")),
    Column("SystemComment", 14, lambda j: j.record.message),
    Column("Constraints", 19, lambda j: j.detail("constraint")),
    Column("WorkDir", 20, lambda j: j.detail("chdir")),
    Column("StdOut", 20, lambda j: j.stream_path(0)),
    Column("StdErr", 20, lambda j: j.stream_path(1)),
    Column("Restarts", 8, lambda j: j.record.restarts),
)
COLUMNS = (
    Column("JobID", -12, lambda j: j.id + j.step),
    Column("JobIDRaw", -12, lambda j: f"{j.number}{j.step}"),
    Column("JobName", 10, lambda j: j.step[1:] or j.submission.name),
    Column("Account", 10, lambda j: j.submission.role),
    Column("Cluster", 10, lambda _: CLUSTER),
    Column("State", 10, lambda j: "CANCELLED" if j.step and j.state in _STOPPED else j.state),
    Column("ExitCode", 8, _exit_code),
    Column("NodeList", 15, lambda j: j.hosts or "None assigned"),
    Column("AllocCPUS", 10, lambda j: j.cpus),
    Column("NCPUS", 10, lambda j: j.cpus),
    Column("ReqCPUS", 8, lambda j: j.cpus),
    Column("AllocNodes", 10, lambda j: j.submission.members),
    Column("NNodes", 8, lambda j: j.submission.members),
    Column("ReqNodes", 8, lambda j: j.submission.members),
    Column("NTasks", 8, lambda j: 1 if j.step else ""),
    *_sizes(""),
    Column("Submit", 19, lambda j: date_text(j.submission.submit_time)),
    Column("Start", 19, lambda j: date_text(j.start_s)),
    Column("End", 19, lambda j: date_text(j.record.end_time)),
    Column("Elapsed", 10, lambda j: duration_text(j.elapsed_s)),
    Column("ElapsedRaw", 10, lambda j: j.elapsed_s),
    Column("CPUTime", 10, lambda j: duration_text(j.elapsed_s * j.cpus)),
    Column("CPUTimeRAW", 10, lambda j: j.elapsed_s * j.cpus),
    *map(_only_for_jobs, _OF_JOBS),
    *(Column(name, 10, lambda _: "") for name in _UNMEASURED.split()),
)


def lines(listing: Listing, ids: list[JobId] | None, options: Options) -> list[str]:
    """Return the output of sacct."""
    default = "JobID,State,ExitCode" if "brief" in options else _DEFAULT
    known = {each.name: each for each in (*COLUMNS, *_sizes(options.get("units", "").upper()))}
    columns = tables.columns(options.get("format") or default, tuple(known.values()))
    found = jobs.of_listing(listing, ids and [e for e in ids if e.step in (None, "batch")])
    for job in found:
        # Slurm's sacct never reports COMPLETING, so clients would not recognize that state.
        if job.state == "COMPLETING":
            job.state = "CANCELLED" if jobs.is_cancelling(job.record) else "RUNNING"
    found = jobs.matching(found, options)
    # Merge the pending elements of an array into one line by default. Keep separate lines if the
    # JobIDRaw column is requested, because that column cannot show a range.
    if "array" not in options and all(each.name != "JobIDRaw" for each in columns):
        found = jobs.fold(found) if not any(each.tasks for each in ids or ()) else found
    whole = None if ids is None else jobs.numbers((e for e in ids if not e.step), listing)
    rows = []
    for job in found:
        if whole is None or job.number in whole:
            rows.append(job)
        if "allocations" not in options and job.start_s is not None:
            rows.append(step := Job(job.submission, job.record, job.tasks, job.now_s))
            step.state, step.step = job.state, ".batch"
    return tables.report(columns, rows, options)
