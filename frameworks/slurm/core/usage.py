"""Format the peak memory and CPU time of jobs, for sacct, sstat and seff.

Steps are not measured separately. A job's one step line covers the whole job, and counts each
node as one task.
"""

from __future__ import annotations

from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.jobs import ACTIVE, Job
from frameworks.slurm.core.tables import Column
from frameworks.slurm.core.values import duration_text

# The unit for `--noconvert`.
BYTES = "B"


def _cpu_text(seconds: float | None) -> str:
    if seconds is None:
        return ""
    if not 0 < (ms := round(seconds * 1000)) < 3_600_000:
        return duration_text(ms / 1000)
    return f"{ms // 60_000:02}:{ms % 60_000 / 1000:06.3f}"


def _user_s(job: Job) -> float | None:
    return job.record.cpu_time and job.record.cpu_time - (job.record.system_cpu_time or 0)


def _step_cpu(job: Job, tasks: int = 1) -> str:
    seconds = job.record.cpu_time
    return duration_text(seconds / tasks) if job.step and seconds is not None else ""


def _if_one_node(job: Job, text: str) -> str:
    """Blank a value for a job on several nodes, whose record has no figures for each node."""
    return text if job.submission.members == 1 else ""


def _tres(**values: str) -> str:
    return ",".join(f"{name}={value}" for name, value in values.items() if value)


def columns(unit: str) -> list[Column]:
    """Return the usage columns, with memory in `unit`, or by default in K."""

    def peak(job: Job) -> str:
        if not job.step or (size := job.record.peak_memory) is None:
            return ""
        if unit == BYTES:
            return str(size)
        scaled = size / 1024 ** "BKMGT".index(unit or "K")
        return f"{scaled:.2f}".removesuffix(".00" if scaled >= 1 else "") + (unit or "K")

    def mem(job: Job) -> str:
        return _if_one_node(job, peak(job))

    def cpu(job: Job) -> str:
        return _if_one_node(job, _step_cpu(job))

    def mean_cpu(job: Job) -> str:
        return _step_cpu(job, job.submission.members)

    return [
        Column("MaxRSS", 10, peak),
        Column("MaxRSSNode", 10, lambda j: mem(j) and j.hosts),
        Column("MaxRSSTask", 10, lambda j: mem(j) and "0"),
        Column("AveRSS", 10, mem),
        Column("AveCPU", 10, mean_cpu),
        Column("MinCPU", 10, cpu),
        # Like Slurm, print zero for an unmeasured job. reportseff fails on an empty value.
        Column("TotalCPU", 10, lambda j: _cpu_text(j.record.cpu_time or 0)),
        Column("UserCPU", 10, lambda j: _cpu_text(_user_s(j))),
        Column("SystemCPU", 10, lambda j: _cpu_text(j.record.system_cpu_time)),
        Column("TRESUsageInAve", 14, lambda j: _tres(cpu=mean_cpu(j), mem=mem(j))),
        Column("TRESUsageInMax", 14, lambda j: _tres(cpu=cpu(j), mem=peak(j))),
        Column("TRESUsageInMin", 14, lambda j: _tres(cpu=cpu(j), mem=mem(j))),
        Column("TRESUsageInTot", 14, lambda j: _tres(cpu=_step_cpu(j), mem=mem(j))),
    ]


def _size_text(mb: float) -> str:
    return f"{mb:.2f} MB" if mb < 1024 else f"{mb / 1024:.2f} GB"


def efficiency(job: Job, group: str) -> list[str]:
    """Return the output of seff, without the lines whose figures are unknown."""
    record, nodes = job.record, job.submission.members
    code = "" if job.state in ACTIVE else f" (exit code {job.exit_status[0]})"
    cores = [f"Nodes: {nodes}", f"Cores per node: {job.amount('cpus')}"]
    lines = [
        f"Job ID: {job.number}",
        *([f"Array Job ID: {job.id}"] if job.tasks else []),
        f"Cluster: {CLUSTER}",
        f"User/Group: {job.submission.user}/{group}",
        f"State: {job.state}{code}",
        *(["Cores: 1"] if job.cpus == 1 else cores),
    ]
    if record.cpu_time is None:
        which = f"jobs in the {job.state} state" if job.state in ACTIVE else "unmeasured jobs"
        return [*lines, f"Efficiency not available for {which}."]
    # `elapsed_s` is rounded down, which would put a short job above 100%.
    core_s = max(0, (record.end_time or 0) - (record.start_time or 0)) * job.cpus
    busy = record.cpu_time / core_s if core_s else 0
    lines += [
        f"CPU Utilized: {duration_text(record.cpu_time)}",
        f"CPU Efficiency: {busy:.2%} of {duration_text(core_s)} core-walltime",
        f"Job Wall-clock time: {duration_text(job.elapsed_s)}",
    ]
    if record.peak_memory and (requested := job.amount("mem") * nodes):
        used = record.peak_memory * nodes / 2**20
        lines += [
            f"Memory Utilized: {_size_text(used)}" + " (estimated maximum)" * (nodes > 1),
            f"Memory Efficiency: {used / requested:.2%} of {_size_text(requested)}",
        ]
    return lines
