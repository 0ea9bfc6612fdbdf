"""Format jobs for the output of squeue and `scontrol show job`."""

from __future__ import annotations

from frameworks.slurm.core import jobs, tables
from frameworks.slurm.core.dates import date_text
from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.jobs import CODES, Job
from frameworks.slurm.core.options import Options, items
from frameworks.slurm.core.tables import Field, constant
from frameworks.slurm.core.values import duration_text, size_text

_DEFAULT = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R"
_LONG = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R"
_START = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R"
# The only quality of service.
QOS = "normal"
_KINDS = {"success": "afterok", "failure": "afternotok", "any": "afterany"}
_NULL, _NEVER = "(null)", float("inf")


def _dependency(job: Job) -> str:
    after = job.submission.after
    terms = (f"{_KINDS[e.outcome]}:{e.number + (e.index or 0)}(unfulfilled)" for e in after)
    is_singleton = job.reason == "Dependency" and not after
    return "singleton(unfulfilled)" if is_singleton else ",".join(terms) or _NULL


def _hosts_or_reason(job: Job) -> str:
    return f"({job.full_reason})" if job.state in ("PENDING", "FAILED", "TIMEOUT") else job.hosts


def _gres(job: Job) -> str:
    return f"gres:gpu:{job.amount('gpus')}" if job.amount("gpus") else "N/A"


def tres(job: Job, unit: str = "") -> str:
    """Format a job's total resources as a Slurm TRES (trackable resources) string."""
    nodes = job.submission.members
    gpus = f"gres/gpu={job.amount('gpus') * nodes}," if job.amount("gpus") else ""
    return f"cpu={job.cpus},{gpus}mem={size_text(job.amount('mem') * nodes, unit)},node={nodes}"


def _oversubscribe(job: Job) -> str:
    return "NO" if "exclusive" in job.submission.details else "OK"


def _short(seconds: float | None) -> str:
    return duration_text(seconds, short=True)


FIELDS = (
    Field("i", "JobArrayID", "JOBID", lambda j: j.id, lambda j: j.number),
    Field("A", "JobID", "JOBID", lambda j: j.number),
    Field("F", "ArrayJobID", "ARRAY_JOB_ID", lambda j: j.array_number),
    Field("K", "ArrayTaskID", "ARRAY_TASK_ID", lambda j: j.task_text or "N/A", lambda j: j.tasks),
    Field("j", "Name", "NAME", lambda j: j.submission.name),
    Field("u", "UserName", "USER", lambda j: j.submission.user),
    Field("a", "Account", "ACCOUNT", lambda j: j.submission.role),
    Field("P", "Partition", "PARTITION", lambda j: j.partition),
    constant("q", "QOS", "QOS", QOS),
    Field("T", "State", "STATE", lambda j: j.state),
    Field("t", "StateCompact", "ST", lambda j: CODES[j.state]),
    Field("r", "Reason", "REASON", lambda j: j.reason),
    Field("R", "ReasonList", "NODELIST(REASON)", _hosts_or_reason),
    Field("N", "NodeList", "NODELIST", lambda j: j.hosts),
    Field("B", "BatchHost", "EXEC_HOST", lambda j: j.hosts.partition(",")[0] or "n/a"),
    Field("n", "ReqNodes", "REQ_NODES", lambda j: j.detail("nodelist")),
    Field("x", "ExcNodes", "EXC_NODES", lambda j: j.detail("exclude")),
    Field("f", "Feature", "FEATURES", lambda j: j.detail("constraint", _NULL)),
    Field("D", "NumNodes", "NODES", lambda j: j.submission.members),
    Field("C", "NumCPUs", "CPUS", lambda j: j.cpus),
    Field("c", "MinCPUs", "MIN_CPUS", lambda j: j.amount("cpus")),
    Field(
        "m",
        "MinMemory",
        "MIN_MEMORY",
        lambda j: size_text(j.amount("mem")),
        lambda j: j.amount("mem"),
    ),
    Field("b", "tres-per-node", "TRES_PER_NODE", _gres),
    Field("M", "TimeUsed", "TIME", lambda j: _short(j.elapsed_s), lambda j: j.elapsed_s),
    Field(
        "l",
        "TimeLimit",
        "TIME_LIMIT",
        lambda j: _short(j.limit_s),
        lambda j: j.limit_s or _NEVER,
    ),
    Field(
        "L",
        "TimeLeft",
        "TIME_LEFT",
        lambda j: _short(j.left_s),
        lambda j: (j.left_s is None, j.left_s),
    ),
    Field("V", "SubmitTime", "SUBMIT_TIME", lambda j: date_text(j.submission.submit_time)),
    Field("S", "StartTime", "START_TIME", lambda j: date_text(j.expected_start_s, "N/A")),
    Field("e", "EndTime", "END_TIME", lambda j: date_text(j.expected_end_s, "N/A")),
    Field("E", "Dependency", "DEPENDENCY", _dependency),
    Field("k", "Comment", "COMMENT", lambda j: j.detail("comment", _NULL)),
    Field("o", "Command", "COMMAND", lambda j: j.detail("command", _NULL)),
    Field("Z", "WorkDir", "WORK_DIR", lambda j: j.detail("chdir")),
    Field("y", "Nice", "NICE", lambda j: j.submission.nice),
    Field("v", "Reservation", "RESERVATION", lambda j: j.detail("reservation", _NULL)),
    Field("h", "OverSubscribe", "OVER_SUBSCRIBE", _oversubscribe),
    constant("d", "MinTmpDisk", "MIN_TMP_DISK", 0),
    constant("w", "WCKey", "WCKEY", _NULL),
    constant("W", "Licenses", "LICENSES", _NULL),
    constant("Y", "SchedNodes", "SCHEDNODES", _NULL),
    constant("z", "SCT", "S:C:T", "*:*:*"),
    Field("", "Gres", "TRES_PER_NODE", _gres),
    Field("", "tres", "TRES_ALLOC", tres),
    Field("", "NumTasks", "TASKS", lambda j: j.detail("ntasks", "1")),
    Field("", "cpus-per-task", "CPUS_PER_TASK", lambda j: j.detail("cpus-per-task", "1")),
    Field("", "tres-alloc", "TRES_ALLOC", tres),
    Field("", "RestartCnt", "RESTART_COUNT", lambda j: j.record.restarts),
    Field("", "Requeue", "REQUEUE", lambda j: j.detail("requeue", "1")),
    Field("", "exit_code", "EXIT_CODE", lambda j: j.exit_status[0] << 8 | j.exit_status[1]),
    Field("", "StdOut", "STDOUT", lambda j: j.stream_path(0)),
    Field("", "StdErr", "STDERR", lambda j: j.stream_path(1)),
    Field("", "Cluster", "CLUSTER", lambda _: CLUSTER),
)


def matching(found: list[Job], options: Options) -> list[Job]:
    """Return the jobs that match the filters of squeue or sacct."""
    if "reservation" in options:
        found = [job for job in found if job.detail("reservation") == options["reservation"]]
    return jobs.matching(found if QOS in items(options.get("qos", QOS).lower()) else [], options)


def lines(found: list[Job], options: Options) -> tables.Table:
    """Return the output of squeue."""
    default = _START if "start" in options else _LONG if "long" in options else _DEFAULT
    fields = {field.name: field for field in FIELDS}
    if "noconvert" in options:
        fields["MinMemory"] = fields["MinMemory"]._replace(value=lambda j: f"{j.amount('mem')}M")
        for name in ("tres", "tres-alloc"):
            fields[name] = fields[name]._replace(value=lambda j: tres(j, "M"))
    layout = tables.layout(options, default, tuple(fields.values()))
    rows = matching(found, options)
    if "array" not in options:
        rows = jobs.fold(rows)
    keys = tables.sort(rows, options.get("sort", "P,t"), FIELDS)
    return layout.lines(rows, options, keys)


def _allocation(job: Job) -> list[str]:
    gpus, hosts = job.amount("gpus"), items(job.hosts)
    each, total = (f"gpu:{gpus}", f"gpu:{gpus * len(hosts)}") if gpus else ("", _NULL)
    nodes = [f"  Nodes={host} Mem={job.amount('mem')} GRES={each}" for host in hosts]
    return [f"JOB_GRES={total}", *nodes] if hosts else []


def describe(job: Job, uid: int | None, *, details: bool = False) -> list[str]:
    """Return the lines of `scontrol show job`. `details` is its option `-d`."""
    submission, (code, signal) = job.submission, job.exit_status
    array = f"ArrayJobId={job.array_number} ArrayTaskId={job.task_text} " if job.tasks else ""
    optional = {
        "BatchHost": job.hosts.partition(",")[0],
        "Comment": job.detail("comment"),
        "StdErr": job.stream_path(1),
        "Nice": submission.nice,
        "Reservation": job.detail("reservation"),
        "StdIn": job.detail("input", "/dev/null"),
        "StdOut": job.stream_path(0),
        "TresPerNode": _gres(job) if job.amount("gpus") else "",
        "SystemComment": job.record.message or submission.message * (job.state == "PENDING"),
        "Note": job.detail("ignored") and f"ignored by mesos-py: {job.detail('ignored')}",
    }
    return [
        f"JobId={job.number} {array}JobName={submission.name}",
        f"UserId={submission.user}({'N/A' if uid is None else uid}) Account={submission.role}",
        f"JobState={job.state} Reason={job.full_reason.replace(' ', '_')} "
        f"Dependency={_dependency(job)}",
        f"Requeue={job.detail('requeue', '1')} Restarts={job.record.restarts} "
        f"BatchFlag={int(not job.detail('holder'))} ExitCode={code}:{signal}",
        f"RunTime={duration_text(job.elapsed_s)} TimeLimit={duration_text(job.limit_s)}",
        f"SubmitTime={date_text(submission.submit_time)}",
        f"StartTime={date_text(job.expected_start_s)} EndTime={date_text(job.expected_end_s)}",
        f"Partition={job.partition}",
        f"ReqNodeList={job.detail('nodelist', _NULL)} ExcNodeList={job.detail('exclude', _NULL)}",
        f"NodeList={job.hosts or _NULL}",
        f"NumNodes={submission.members} NumCPUs={job.cpus} NumTasks={job.detail('ntasks', '1')} "
        f"CPUs/Task={job.detail('cpus-per-task', '1')}",
        f"TRES={tres(job)}",
        *(_allocation(job) if details else ()),
        f"MinCPUsNode={job.amount('cpus')} MinMemoryNode={size_text(job.amount('mem'))}",
        f"Features={job.detail('constraint', _NULL)}",
        f"OverSubscribe={_oversubscribe(job)}",
        f"Command={job.detail('command', _NULL)}",
        f"WorkDir={job.detail('chdir', _NULL)}",
        *(f"{key}={value}" for key, value in optional.items() if value),
    ]
