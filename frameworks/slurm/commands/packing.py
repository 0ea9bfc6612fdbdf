"""Pack the submitter's environment and settings into files for the job's tasks."""

import os
import sys
import zlib

from frameworks.slurm.core import environment, step_options
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import limits

# The directory of the Slurm commands.
COMMANDS = os.path.dirname(os.path.abspath(sys.argv[0]))


def context(options: Options) -> Variables:
    """Return the settings that a job takes from the submitting process."""
    os.umask(umask := os.umask(0o077))
    return {
        "umask": str(umask),
        "limits": limits.own(step_options.limit_names(options)),
        "commands": COMMANDS,
        "SLURM_SUBMIT_DIR": os.getcwd(),
        "SLURM_SUBMIT_HOST": os.uname().nodename,
    }


def environment_file(export: str, own: Variables) -> bytes:
    """Return the secret file that holds the exported environment."""
    return zlib.compress(environment.pack(environment.select(export, environment.inheritable(own))))
