"""The entry point of each task that srun starts through `mesos-py run`, outside of a job."""

import os
import sys

from frameworks.slurm.core import environment
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import host


def main() -> None:
    """Restore the environment and working directory of srun's caller, and exec the command."""
    task = host.own_variables()
    settings = environment.unpack(host.read(environment.SETTINGS_FILE))
    rank = int(task["MESOS_PY_INSTANCE"])
    hosts = task.get("MESOS_PY_PEERS", "").split(",")[: rank + 1]
    own = {name: value for name, value in settings.items() if name.startswith("SLURM_")} | {
        "SLURM_PROCID": str(rank),
        "SLURM_LOCALID": task.get("MESOS_PY_LOCAL_RANK", "0"),
        "SLURM_NODEID": str(list(dict.fromkeys(hosts)).index(hosts[-1])),
        "SLURM_NTASKS": task["MESOS_PY_INSTANCES"],
    }
    os.umask(int(settings["umask"]))
    try:
        variables = host.restore_variables(settings, task) | own
        host.enter(settings["chdir"])
    except SlurmError as error:
        sys.exit(f"srun: error: {error}")
    host.execute(sys.argv[1:], variables)
