"""Pack the submitter's environment and settings into files for the job's tasks."""

import os
import sys
import zlib

from frameworks.slurm.core import environment
from frameworks.slurm.core.environment import Variables


def secret_files(export: str, settings: Variables, own: Variables) -> dict[str, bytes]:
    """Return the secret files that hold the exported environment and the task's settings."""
    exported = environment.select(export, environment.inheritable(own))
    os.umask(umask := os.umask(0o077))
    context = {
        "umask": str(umask),
        "commands": os.path.dirname(os.path.abspath(sys.argv[0])),
        "SLURM_SUBMIT_DIR": os.getcwd(),
        "SLURM_SUBMIT_HOST": os.uname().nodename,
    }
    return {
        environment.ENVIRONMENT_FILE: zlib.compress(environment.pack(exported)),
        environment.SETTINGS_FILE: environment.pack(settings | context),
    }
