"""sinfo: list partitions and nodes."""

import os
import time

from frameworks.slurm.commands import cluster
from frameworks.slurm.commands.console import show
from frameworks.slurm.core import defaults, partitions
from frameworks.slurm.core.options import Options, Parser, refuse_operands

PARSER = Parser(
    "p,partition+ n,nodes+ t,states+ M,clusters= o,format= O,Format= S,sort= N,Node l,long "
    "s,summarize h,noheader a,all e,exact R,list-reasons local"
)
USAGE = "[OPTIONS]"


def run(options: Options, operands: list[str]) -> int:
    """Print the selected nodes."""
    refuse_operands(operands)
    options = defaults.apply("SINFO", os.environ, options)
    cluster.check_clusters(options)
    date = [time.ctime()] if "long" in options and "noheader" not in options else []
    show(date + partitions.lines(cluster.query(cluster.nodes), options))
    return 0
