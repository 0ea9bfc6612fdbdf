"""scancel: cancel or signal jobs."""

from __future__ import annotations

import os

from frameworks.slurm.commands import cluster
from frameworks.slurm.commands.console import complain
from frameworks.slurm.core import defaults, job_ids, jobs, ranges, signals
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options, Parser
from frameworks.slurm.node.host import write_all
from mesos_py.errors import Forbidden, NotFound

PARSER = Parser(
    "s,signal= b,batch f,full Q,quiet u,user= me n,name,jobname= t,state+ p,partition= A,account= "
    "w,nodelist= M,clusters= v,verbose"
)
USAGE = "[OPTIONS] [JOB_ID[_TASK_ID]...]"


def _carrier(options: Options) -> int | None:
    """Return the signal to send to the job's launcher process, or None to cancel the job."""
    if signals.number_of(options.get("signal", "KILL")) == signals.NUMBERS["KILL"]:
        return None
    target = signals.SHELL if "batch" in options else signals.STEPS
    return signals.carrier(signals.EVERYTHING if "full" in options else target, options["signal"])


def run(options: Options, operands: list[str]) -> int:
    """Cancel or signal each job that matches the given IDs and filters."""
    ids = job_ids.parse(" ".join(operands)) or None
    if ids is None and options.keys().isdisjoint({*jobs.FILTERS, "me"}):
        raise SlurmError("No job identification provided")
    options = defaults.apply("SCANCEL", os.environ, options)
    carrier = _carrier(options)
    # Default to the caller's own jobs, except for root. On a cluster without ACLs, a filter alone
    # would also cancel other users' jobs.
    if ids is None and os.geteuid():
        options.setdefault("user", cluster.login())
    errors = []
    with cluster.session(lambda c: cluster.listing(c, ids, options, active=True), ids) as opened:
        client, listing = opened
        chosen: dict[int, list[int]] = {}
        for job in jobs.matching(jobs.of_listing(listing, ids), options):
            chosen.setdefault(job.submission.number, []).append(job.record.index)
        # Go from newest to oldest, so that cancelling an older job does not let a queued or
        # dependent job start before its own cancellation.
        targets = {number: ranges.ids_text(chosen[number]) for number in reversed(chosen)}
        if carrier is None:
            results = client.cancel_many(targets, grace_s=0 if "signal" in options else None)
        else:
            results = client.signal_many(targets, carrier)
    for number, result in results.items():
        if isinstance(result, Forbidden | NotFound):
            errors.append(f"{number}: Access/permission denied ({result})")
        elif isinstance(result, Exception):
            errors.append(f"{number}: {result}")
        elif carrier is not None and not result and ids and "quiet" not in options:
            errors.append(f"{number}: Job is not running")
        elif result and "verbose" in options:
            verb = "Terminating" if carrier is None else "Signaling"
            write_all(2, f"scancel: {verb} job {number}\n".encode())
    if "quiet" not in options:
        unknown = (each for each in ids or () if not job_ids.resolve(each, listing.submissions))
        errors += [f"{each.text}: Invalid job id specified" for each in unknown]
    for text in errors:
        complain("scancel", f"Kill job error on job id {text}")
    return int(bool(errors))
