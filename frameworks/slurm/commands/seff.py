"""seff: show how much of its CPUs and memory an ended job used."""

import grp
import pwd

from frameworks.slurm.commands import cluster
from frameworks.slurm.commands.console import show
from frameworks.slurm.core import job_ids, jobs, usage
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options, Parser
from frameworks.slurm.core.text import one_line

PARSER = Parser("h,help")
USAGE = "JOB_ID"


def run(options: Options, operands: list[str]) -> int:
    """Print the efficiency of one job. An array's own number stands for its first element."""
    if len(ids := job_ids.parse(" ".join(operands))) != 1:
        raise SlurmError("exactly one job ID is required")
    listing = cluster.query(lambda client: cluster.listing(client, ids, options), ids)
    if not (found := jobs.of_listing(listing, ids)):
        raise SlurmError("Job not found.")
    try:
        group = grp.getgrgid(pwd.getpwnam(found[0].submission.user).pw_gid).gr_name
    except KeyError:
        group = ""
    show(list(map(one_line, usage.efficiency(found[0], group))))
    return 0
