"""Format jobs for the output of sacct and sstat."""

from __future__ import annotations

from frameworks.jobs.client import Listing
from frameworks.slurm.core import jobs, tables, usage
from frameworks.slurm.core.dates import date_text
from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.job_ids import JobId
from frameworks.slurm.core.jobs import Job
from frameworks.slurm.core.options import Options
from frameworks.slurm.core.queue import QOS, matching, tres
from frameworks.slurm.core.tables import Column
from frameworks.slurm.core.values import duration_text, size_text

_DEFAULT = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode"
_STOPPED = ("CANCELLED", "TIMEOUT", "PREEMPTED", "NODE_FAIL")
_MEMORY_AND_CPU = (
    "MaxVMSize MaxVMSizeNode MaxVMSizeTask AveVMSize MaxRSS MaxRSSNode MaxRSSTask AveRSS MaxPages "
    "MaxPagesNode MaxPagesTask AvePages MinCPU MinCPUNode MinCPUTask AveCPU NTasks"
)
_FREQUENCY = "AveCPUFreq ReqCPUFreqMin ReqCPUFreqMax ReqCPUFreqGov"
_ENERGY_AND_DISK = (
    "ConsumedEnergy MaxDiskRead MaxDiskReadNode MaxDiskReadTask AveDiskRead MaxDiskWrite "
    "MaxDiskWriteNode MaxDiskWriteTask AveDiskWrite"
)
_STATISTICS = ("Ave", "Max", "MaxNode", "MaxTask", "Min", "MinNode", "MinTask", "Tot")
_IN, _OUT = (" ".join(f"TRESUsage{way}{each}" for each in _STATISTICS) for way in ("In", "Out"))
SSTAT_FORMAT = f"JobID {_MEMORY_AND_CPU} {_FREQUENCY} {_ENERGY_AND_DISK} {_IN} {_OUT}"
_LONG = (
    f"JobID JobIDRaw JobName Partition {_MEMORY_AND_CPU} AllocCPUS Elapsed State ExitCode "
    f"{_FREQUENCY} ReqMem {_ENERGY_AND_DISK} ReqTRES AllocTRES {_IN} TRESUsageOutMax "
    "TRESUsageOutMaxNode TRESUsageOutMaxTask TRESUsageOutAve TRESUsageOutTot"
)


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
    Column("QOS", 10, lambda _: QOS),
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
    Column("Reservation", 20, lambda j: j.detail("reservation")),
    Column("AdminComment", 14, lambda _: ""),
)
_COLUMNS = (
    Column("JobID", -12, lambda j: j.id + j.step),
    Column("JobIDRaw", -12, lambda j: f"{j.number}{j.step}"),
    Column("JobName", 10, lambda j: j.step.lstrip(".0") or j.submission.name),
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
    Column("NTasks", 8, lambda j: j.submission.members if j.step else ""),
    *_sizes(""),
    Column("Submit", 19, lambda j: date_text(j.submission.submit_time)),
    Column("Start", 19, lambda j: date_text(j.start_s)),
    Column("End", 19, lambda j: date_text(j.record.end_time)),
    Column("Elapsed", 10, lambda j: duration_text(j.elapsed_s)),
    Column("ElapsedRaw", 10, lambda j: j.elapsed_s),
    Column("CPUTime", 10, lambda j: duration_text(j.elapsed_s * j.cpus)),
    Column("CPUTimeRAW", 10, lambda j: j.elapsed_s * j.cpus),
    *map(_only_for_jobs, _OF_JOBS),
    Column("Suspended", 10, lambda _: "00:00:00"),
)


def columns(text: str, options: Options) -> list[Column]:
    """Parse a `--format` of sacct or sstat."""
    unit = options.get("units", "").upper()
    is_raw = "noconvert" in options and not unit
    sized = *_sizes("M" if is_raw else unit), *usage.columns(usage.BYTES if is_raw else unit)
    known = {each.name: each for each in (*_COLUMNS, *sized)}
    # The other usage fields are empty without a warning, as when Slurm does not gather them.
    for name in SSTAT_FORMAT.split():
        known.setdefault(name, Column(name, max(10, len(name)), lambda _: ""))
    return tables.columns(text, tuple(known.values()))


def truncate(listing: Listing, since: float | None, until: float | None) -> None:
    """Limit the start and end times of the listed jobs to a period, for `--truncate`."""
    for record in (each for submission in listing.submissions for each in submission.records):
        if record.start_time is not None:
            record.start_time = max(record.start_time, since or 0)
            if until is not None and until < (record.end_time or listing.time):
                record.start_time, record.end_time = min(record.start_time, until), until


def lines(listing: Listing, ids: list[JobId] | None, options: Options) -> tables.Table:
    """Return the output of sacct."""
    presets = {"brief": "JobID,State,ExitCode", "long": _LONG, "format": options.get("format", "")}
    text = " ".join(presets[name] for name in options if name in presets)
    chosen = columns(text or _DEFAULT, options)
    found = jobs.of_listing(listing, ids)
    if ids:
        named = {
            step: jobs.numbers((e for e in ids if e.step in (None, step)), listing)
            for step in ("batch", "0")
        }
        found = [job for job in found if job.number in named[job.step_name]]
    for job in found:
        # Slurm's sacct never reports COMPLETING, so clients would not recognize that state.
        if job.state == "COMPLETING":
            job.state = "CANCELLED" if job.record.cancelling else "RUNNING"
    found = matching(found, options)
    # Merge the pending elements of an array into one line by default. Keep separate lines if the
    # JobIDRaw column is requested, because that column cannot show a range.
    if "array" not in options and all(each.name != "JobIDRaw" for each in chosen):
        found = jobs.fold(found) if not any(each.tasks for each in ids or ()) else found
    whole = None if ids is None else jobs.numbers((e for e in ids if not e.step), listing)
    rows = []
    for job in found:
        if whole is None or job.number in whole:
            rows.append(job)
        if "allocations" not in options and job.start_s is not None:
            rows.append(step := Job(job.submission, job.record, job.tasks, job.now_s))
            step.state, step.step = job.state, f".{job.step_name}"
    return tables.report(chosen, rows, options)
