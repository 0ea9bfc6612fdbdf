"""A job's environment variables, and the files that carry them from sbatch to the job's node."""

from frameworks.slurm.core import ranges
from frameworks.slurm.core.errors import invalid

Variables = dict[str, str]

# The secret files, relative to the sandbox. Separate files let the scheduler deduplicate a script
# or environment that many jobs share.
SCRIPT_FILE, ENVIRONMENT_FILE = "slurm_script", "slurm_environment"
SETTINGS_FILE, KEY_FILE = "slurm_settings", "slurm_key"
# srun finds its job through these variables, because Snakemake removes the SLURM_* variables.
JOB_DIRECTORY, IN_STEP = "MESOS_PY_SLURM_JOB", "MESOS_PY_SLURM_STEP"
# The value of IN_STEP for an MPI launcher that srun has started on behalf of a step.
FOR_MPI = "mpi"
# The host of each rank, in the step for which srun has created the job. `for_step` removes it.
# With these variables, MPI_Init of MPICH and Open MPI fails instead of forming a world of one rank.
# An MPI launcher replaces them for its ranks.
MPI_BLOCKERS = {"PMI_PORT": "none", "PMI_ID": "0", "PMIX_NAMESPACE": "none"}
CLUSTER = "mesos-py"

_OF_SLURM = (
    "JOB ARRAY_ STEP SUBMIT_ NODE NNODES NTASKS NPROCS CPU MEM_ GPU TASK PROCID LOCALID GTIDS "
    "RESTART_COUNT CLUSTER_NAME EXPORT_ENV DISTRIBUTION OVERCOMMIT LAUNCH_ SRUN_"
)
_OF_TASK = (
    "TASK_ SANDBOX FRAMEWORK_ID EXECUTOR_ID AGENT_ID CONTAINER_ID ALLOCATION_ROLE PY_JOB PY_RUN "
    "PY_INSTANCE PY_ATTEMPT PY_SUBMISSION PY_RESTARTS PY_SCHEDULED_TIME PY_DEVICE PY_LOCAL_RANK "
    "PY_LOCAL_SIZE PY_HOST PY_LEADER_ PY_PEERS PY_SLURM_ PY_FILES_URL DIRECTORY SLAVE_ID"
)
# When a job calls sbatch, the new job does not inherit variables with these prefixes, because they
# describe the calling job.
_NOT_INHERITED = (
    *(f"SLURM_{each}" for each in _OF_SLURM.split()),
    *(f"MESOS_{each}" for each in _OF_TASK.split()),
    *("SLURMD_", "CUDA_VISIBLE_DEVICES", "NVIDIA_VISIBLE_DEVICES", *MPI_BLOCKERS),
)
# Slurm's commands work in every job, so these prefixes are exported even with `--export=NONE`. The
# variables locate the master and the submitter's credentials, and hold no credential themselves.
_OF_CLIENT = "MASTER IDENTITY CA_FILE CERT_FILE KEY_FILE CREDENTIAL_FILE LOGIN_SOCKET"
_ALWAYS_EXPORTED = ("SLURM_", *(f"MESOS_PY_{each}" for each in _OF_CLIENT.split()))
# For these variables, the submitter's value overrides the agent's value.
_DEFAULTS = ("HOME", "USER", "LOGNAME", "PATH", "TMPDIR", "PWD", "OLDPWD", "MESOS_PY_MASTER")
# Variables that the agent sets but scripts must not see. Slurm does not set them, and servers and
# compilers would mistake them for settings.
_HIDDEN = ("HOST", "PORT", "PORT0", "PORTS", "OMP_NUM_THREADS")


def pack(variables: Variables) -> bytes:
    """Encode variables as `env -0` does, in a fixed order."""
    text = "".join(f"{name}={value}\0" for name, value in sorted(variables.items()))
    return text.encode(errors="surrogateescape")


def unpack(data: bytes) -> Variables:
    """Decode the result of `pack`."""
    entries = (each.partition("=") for each in data.decode(errors="surrogateescape").split("\0"))
    return {name: value for name, equals, value in entries if name and equals}


def _entries(export: str) -> list[str]:
    """Split the value of `--export` at the commas outside of quotes."""
    entries, quote = [""], ""
    for at, char in enumerate(export):
        if char == quote:
            quote = ""
        elif not quote and char in "'\"" and export[at - 1] == "=" and char in export[at + 1 :]:
            quote = char
        elif char == "," and not quote:
            entries.append("")
        else:
            entries[-1] += char
    return [each for each in entries if each]


def exports_all(export: str) -> bool:
    """Return whether a value of `--export` includes the whole environment."""
    return "ALL" in map(str.upper, _entries(export))


def select(export: str, own: Variables) -> Variables:
    """Return the variables that a value of `--export` asks for."""
    kept = ("",) if exports_all(export) else _ALWAYS_EXPORTED
    chosen = {name: value for name, value in own.items() if name.startswith(kept)}
    for entry in (entries := _entries(export)):
        name, has_value, value = entry.partition("=")
        if not name or (entry.upper() == "NONE" and len(entries) > 1):
            raise invalid("export", name, "must be ALL, NONE or a list of NAME[=VALUE]")
        if has_value or name in own:
            chosen[name] = value if has_value else own[name]
    return chosen


def inheritable(own: Variables) -> Variables:
    """Return the variables that a new job may inherit, omitting the current job's own variables."""
    found = {name: value for name, value in own.items() if not name.startswith(_NOT_INHERITED)}
    if "MESOS_SANDBOX" in own:
        # Do not pass on this task's TMPDIR, which is deleted when the task ends.
        found.pop("TMPDIR", None)
    return found


def visible(task: Variables) -> Variables:
    """Return the environment variables that the agent set, except the names in _HIDDEN."""
    return {name: value for name, value in task.items() if name not in _HIDDEN}


def merge(task: Variables, exported: Variables) -> Variables:
    """Merge the environment that the agent set (`task`) with the submitter's (`exported`).

    If both set a variable, the agent's value is used, unless the name is in _DEFAULTS.
    """
    task = visible(task)
    return task | exported | {name: v for name, v in task.items() if name not in _DEFAULTS}


def of_job(settings: Variables, task: Variables, hosts: list[str]) -> Variables:
    """Return the `SLURM_*` variables of a batch script."""
    number, index = int(task["MESOS_PY_SUBMISSION"]), int(task["MESOS_PY_INSTANCE"])
    values: dict[str, object] = {
        **dict.fromkeys(("JOB_ID", "JOBID"), number + index),
        **dict.fromkeys(("JOB_NODELIST", "NODELIST"), ",".join(hosts)),
        **dict.fromkeys(("PROCID", "LOCALID", "NODEID", "GTIDS"), 0),
        "JOB_USER": task.get("USER", ""),
        "JOB_ACCOUNT": task.get("MESOS_ALLOCATION_ROLE", ""),
        "RESTART_COUNT": task.get("MESOS_PY_RESTARTS", "0"),
    }
    if "array" in settings:
        ids = ranges.parse_ids(settings["array"])
        values |= {
            "ARRAY_JOB_ID": int(settings.get("array-job", 0)) or number,
            "ARRAY_TASK_ID": settings.get("array-task", ids[index]),
            "ARRAY_TASK_MIN": ids[0],
            "ARRAY_TASK_MAX": ids[-1],
            "ARRAY_TASK_COUNT": len(ids),
            "ARRAY_TASK_STEP": ids.step if isinstance(ids, range) else 1,
        }
    fixed = {name: value for name, value in settings.items() if name.startswith("SLURM_")}
    return fixed | prefixed(values) | {"SLURMD_NODENAME": hosts[0]}


def of_gpus(task: Variables, positions: list[int] | None, of_step: list[int] | None) -> Variables:
    """Return the GPU variables of a process that sees the GPUs at `positions` on its node.

    `task` holds the agent's variables. None stands for all GPUs, and `of_step` is None in a script.
    """

    def pick(name: str, chosen: list[int] | None) -> str:
        names = task.get(name, "").split(",")
        return ",".join(each for at, each in enumerate(names) if chosen is None or at in chosen)

    if not task.get("CUDA_VISIBLE_DEVICES"):
        return {}
    found = {"CUDA_VISIBLE_DEVICES": pick("CUDA_VISIBLE_DEVICES", positions)}
    # Programs parse Slurm's lists as numbers, but an agent may name its GPUs by UUID.
    if not (ids := pick("MESOS_PY_DEVICES_GPUS", of_step)).replace(",", "").isdigit():
        ids = ",".join(map(str, range(ids.count(",") + 1) if of_step is None else of_step))
    return found | ({f"SLURM_{'JOB' if of_step is None else 'STEP'}_GPUS": ids} if ids else {})


def for_step(
    given: Variables, task: Variables, positions: list[int] | None, of_step: list[int]
) -> Variables:
    """Return the environment of a step's task, with the variables for its GPUs on this node.

    As in Slurm, a task whose `positions` are None has no `CUDA_VISIBLE_DEVICES`.
    """
    found = {k: v for k, v in given.items() if k not in ("SLURM_STEP_GPUS", "SLURM_GPUS_ON_NODE")}
    found |= of_gpus(task, positions, of_step)
    if positions is None and task.get("CUDA_VISIBLE_DEVICES"):
        del found["CUDA_VISIBLE_DEVICES"]
    return found | ({"SLURM_GPUS_ON_NODE": str(len(of_step))} if of_step else {})


def prefixed(values: dict[str, object]) -> Variables:
    """Convert `values` to environment variables, adding the prefix `SLURM_` to each name."""
    return {f"SLURM_{name}": str(value) for name, value in values.items()}
