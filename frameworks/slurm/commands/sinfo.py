"""sinfo: list partitions and nodes."""

import os
import time

from frameworks.slurm.commands import cluster
from frameworks.slurm.commands.console import iterate
from frameworks.slurm.core import defaults, partitions, policies, tables, values
from frameworks.slurm.core.options import Options, Parser, refuse_operands

PARSER = Parser(
    "p,partition+ n,nodes+ t,states+ M,clusters= o,format= O,Format= S,sort= N,Node l,long "
    "s,summarize h,noheader a,all e,exact R,list-reasons local",
    "d,dead r,responding i,iterate= T,reservation noconvert hide federation",
)
USAGE = "[OPTIONS]"


def run(options: Options, operands: list[str]) -> int:
    """Print the selected nodes."""
    refuse_operands(operands)
    options = defaults.apply("SINFO", os.environ, options)
    cluster.check_clusters(options)
    iterate("sinfo", lambda: _table(dict(options)), values.count(options, "iterate"))
    return 0


def _table(options: Options) -> tables.Table:
    if "reservation" in options:
        return tables.Table(policies.lines(cluster.query(lambda c: c.reservations()), options), [])
    nodes, limits = cluster.query(lambda client: (cluster.nodes(client), client.time_limits()))
    if "list-reasons" in options:
        hosts = cluster.query(lambda client: client.hosts_in_maintenance())
        nodes = partitions.with_maintenance(nodes, hosts)
    table = partitions.lines(nodes, options, limits)
    if options.keys() & {"long", "iterate"} and "noheader" not in options:
        table.insert(0, time.ctime())
    return table
