"""squeue: list jobs that are active or have just ended."""

from __future__ import annotations

import os
import time

from frameworks.slurm.commands import cluster
from frameworks.slurm.commands.console import iterate
from frameworks.slurm.core import defaults, job_ids, jobs, queue, tables, values
from frameworks.slurm.core.errors import UnknownJob
from frameworks.slurm.core.options import Options, Parser, refuse_operands

PARSER = Parser(
    "j,jobs+ u,user,users+ me n,name+ t,state,states+ p,partition,partitions+ A,account,accounts+ "
    "w,nodelist,nodes+ M,clusters= o,format= O,Format= S,sort= l,long h,noheader r,array a,all "
    "only-job-state local start",
    "i,iterate= q,qos+ R,reservation= noconvert hide federation",
)
USAGE = "[OPTIONS]"


def run(options: Options, operands: list[str]) -> int:
    """Print the selected jobs."""
    refuse_operands(operands)
    options = defaults.apply("SQUEUE", os.environ, options)
    iterate("squeue", lambda: _table(dict(options)), values.count(options, "iterate"))
    return 0


def _table(options: Options) -> tables.Table:
    if "start" in options:
        options.setdefault("state", "PENDING")
    ids = job_ids.parse(options["jobs"]) if "jobs" in options else None
    active = jobs.states(options.setdefault("state", ",".join(jobs.ACTIVE))) <= jobs.ACTIVE
    since = None if active or ids else time.time() - jobs.MIN_JOB_AGE_S
    listing = cluster.query(
        lambda client: cluster.listing(client, ids, options, active=active or None, since=since),
        ids,
    )
    if ids and len(ids) == 1 and not listing.submissions:
        raise UnknownJob(ids[0].text)
    if any(each.tasks is not None and len(each.tasks) == 1 for each in ids or ()):
        options["array"] = ""
    if "start" in options:
        starts = cluster.query(lambda client: client.expected_starts())
        for each in listing.submissions:
            each.start_at = starts.get(each.number, each.start_at)
    table = queue.lines(jobs.of_listing(listing, ids), options)
    if options.keys() & {"long", "iterate"} and "noheader" not in options:
        table.insert(0, time.ctime(listing.time))
    return table
