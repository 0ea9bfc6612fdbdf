"""scontrol: show jobs, nodes and settings, and requeue jobs."""

from __future__ import annotations

import os
import pwd
import signal
import time

from frameworks.slurm.commands import cluster
from frameworks.slurm.commands.console import VERSION, show
from frameworks.slurm.core import job_ids, jobs, partitions, queue, ranges, signals
from frameworks.slurm.core.dates import date_text
from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.errors import SlurmError, UnknownJob
from frameworks.slurm.core.options import Options, Parser

PARSER = Parser("o,oneliner d,details a,all M,clusters= h,help")
USAGE = "[OPTIONS] show job|node|partition|hostnames|config [NAME] | requeue JOB_ID... | ping"
_CONFIG = {
    "AccountingStorageType": "accounting_storage/slurmdbd",
    "ClusterName": CLUSTER,
    "JobRequeue": 1,
    "KillWait": f"{signals.KILL_WAIT_S} sec",
    "MaxArraySize": ranges.MAX_ARRAY_SIZE,
    "MinJobAge": f"{jobs.MIN_JOB_AGE_S} sec",
    "SLURM_VERSION": VERSION,
}


def _uid(user: str) -> int | None:
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError:
        return None


def _jobs(names: str) -> list[list[str]]:
    ids = job_ids.parse(names) or None
    since = None if ids else time.time() - jobs.MIN_JOB_AGE_S
    listing = cluster.query(lambda client: cluster.listing(client, ids, {}, since=since), ids)
    for each in ids or ():
        if not job_ids.resolve(each, listing.submissions):
            raise UnknownJob(each.text)
    found = jobs.fold(jobs.of_listing(listing, ids))
    return [queue.describe(j, _uid(j.submission.user)) for j in found] or [
        ["No jobs in the system"]
    ]


def _nodes(names: str) -> list[list[str]]:
    nodes, hosts = cluster.query(cluster.nodes), set(ranges.parse_hosts(names))
    if unknown := hosts - {node.host for node in nodes}:
        raise SlurmError(f"Node {min(unknown)} not found")
    return [partitions.describe_node(node) for node in nodes if not hosts or node.host in hosts]


def _partitions(name: str) -> list[list[str]]:
    found = partitions.by_partition(cluster.query(cluster.nodes))
    if name and name not in found:
        raise SlurmError(f"Partition {name} not found")
    return [partitions.describe_partition(*each) for each in found.items() if name in ("", each[0])]


def _show(options: Options, what: str, names: str) -> list[str]:
    entity = what.lower().removesuffix("s")
    if entity == "hostname":
        if not (hosts := names or os.environ.get("SLURM_JOB_NODELIST")):
            raise SlurmError("host list is empty")
        return ranges.parse_hosts(hosts)
    if entity in ("conf", "config") and not names:
        cluster.query(lambda client: client.roles())
        title = f"Configuration data as of {date_text(time.time())}"
        return [title, *(f"{key:23} = {value}" for key, value in _CONFIG.items())]
    known = {
        "job": _jobs,
        "jobid": _jobs,
        "node": _nodes,
        "part": _partitions,
        "partition": _partitions,
    }
    if entity not in known:
        raise SlurmError(f"'show {f'{what} {names}'.strip()}' is not supported by mesos-py")
    blocks = known[entity](names)
    return [" ".join(b) if "oneliner" in options else "\n   ".join(b) + "\n" for b in blocks]


def _requeue(ids: list[job_ids.JobId]) -> None:
    if not ids:
        raise SlurmError("requeue needs a job ID")
    if cluster.own_number():
        # A job that requeues itself gets SIGTERM before the reply arrives. If the signal ended this
        # process, submitit would record the job as failed.
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    with cluster.session(lambda client: cluster.listing(client, ids, {}), ids) as (client, listing):
        for each in ids:
            if (found := job_ids.resolve(each, listing.submissions)) is None:
                raise SlurmError(f"Invalid job id specified for job {each.text}")
            submission, indices = found
            if submission.details.get("requeue") == "0":
                raise SlurmError(f"Requested operation is presently disabled for job {each.text}")
            # The ID of an array's first element is also the ID of the whole array. If that element
            # runs `scontrol requeue $SLURM_JOB_ID`, requeue only the element.
            if each.text == str(cluster.own_number()):
                indices = indices[:1]
            client.requeue(submission.number, ranges.ids_text(list(indices)))


def run(options: Options, operands: list[str]) -> int:
    """Run one subcommand."""
    cluster.check_clusters(options)
    if not operands:
        raise SlurmError("interactive use is not supported by mesos-py (see --help)")
    verb, rest = operands[0].lower(), " ".join(operands[1:])
    if verb == "show":
        what, _, names = rest.replace("=", " ", 1).partition(" ")
        show(_show(options, what, names))
    elif verb == "requeue":
        _requeue(job_ids.parse(rest.lower().removeprefix("jobid=")))
    elif verb == "ping":
        cluster.query(lambda client: client.roles())
        show([f"Slurmctld(primary) at {CLUSTER} is UP"])
    else:
        raise SlurmError(f"{operands[0]!r} is not supported by mesos-py (see --help)")
    return 0
