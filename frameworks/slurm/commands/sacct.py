"""sacct: list active and ended jobs."""

from __future__ import annotations

import os
import time

from frameworks.slurm.commands import cluster
from frameworks.slurm.commands.console import complain, show, show_table
from frameworks.slurm.core import accounting, job_ids
from frameworks.slurm.core.dates import parse_date
from frameworks.slurm.core.options import Options, Parser, refuse_operands

PARSER = Parser(
    "j,jobs+ u,user,uid+ a,allusers name+ s,state+ r,partition+ A,account,accounts+ N,nodelist+ "
    "M,clusters= L,allclusters S,starttime= E,endtime= o,format,fields+ b,brief e,helpformat "
    "X,allocations n,noheader p,parsable P,parsable2 delimiter= units= array local h,help",
    "l,long D,duplicates T,truncate noconvert q,qos+ federation",
)
USAGE = "[OPTIONS]"


def run(options: Options, operands: list[str]) -> int:
    """Print the jobs with the given IDs, or by default the caller's jobs since midnight."""
    refuse_operands(operands)
    if "helpformat" in options:
        show(sorted(column.name for column in accounting.columns("all", {})))
        return 0
    if "brief" not in options and "long" not in options:
        options.setdefault("format", os.environ.get("SACCT_FORMAT", ""))
    ids = job_ids.parse(options["jobs"], steps=True) if "jobs" in options else None
    if ids is None:
        options.setdefault("starttime", "today")
        if os.geteuid():
            options.setdefault("user", cluster.login())
    if "allusers" in options:
        options.pop("user", None)
    # Treat "now" as no limit. Otherwise a local clock that is behind the master's clock would hide
    # the newest jobs.
    if options.get("endtime", "").lower() == "now":
        del options["endtime"]
    since, until = (
        parse_date(name, options[name], time.time()) if name in options else None
        for name in ("starttime", "endtime")
    )
    listing = cluster.query(
        lambda client: cluster.listing(client, ids, options, since=since, until=until), ids
    )
    if "truncate" in options:
        accounting.truncate(listing, since, until)
    if "duplicates" in options and any(r.restarts for s in listing.submissions for r in s.records):
        complain("sacct", "mesos-py keeps only the last run of a requeued job", "warning")
    show_table("sacct", accounting.lines(listing, ids, options))
    return 0
