"""scontrol: show jobs, nodes and settings, and control jobs."""

from __future__ import annotations

import os
import pwd
import time
from collections.abc import Callable

from frameworks.slurm.commands import cluster, controls
from frameworks.slurm.commands.console import VERSION, show
from frameworks.slurm.core import job_ids, jobs, partitions, policies, queue, ranges, signals
from frameworks.slurm.core.dates import date_text
from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.errors import SlurmError, UnknownJob
from frameworks.slurm.core.options import Options, Parser
from frameworks.slurm.core.text import one_line

PARSER = Parser("o,oneliner d,details a,all M,clusters= h,help")
USAGE = (
    "[OPTIONS] show job|node|partition|reservation|hostnames|config [NAME] | ping\n"
    "       | hold|release|top|requeue JOB_ID... | update JobId=JOB_ID FIELD=VALUE..."
)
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


def _jobs(options: Options, names: str) -> list[list[str]]:
    ids = job_ids.parse(names) or None
    since = None if ids else time.time() - jobs.MIN_JOB_AGE_S
    listing = cluster.query(lambda client: cluster.listing(client, ids, {}, since=since), ids)
    for each in ids or ():
        if not job_ids.resolve(each, listing.submissions):
            raise UnknownJob(each.text)
    found = jobs.fold(jobs.of_listing(listing, ids))
    blocks = [
        queue.describe(j, _uid(j.submission.user), details="details" in options) for j in found
    ]
    return blocks or [["No jobs in the system"]]


def _nodes(names: str) -> list[list[str]]:
    nodes, hosts = cluster.query(cluster.nodes), set(ranges.parse_hosts(names))
    if unknown := hosts - {node.host for node in nodes}:
        raise SlurmError(f"Node {min(unknown)} not found")
    return [partitions.describe_node(node) for node in nodes if not hosts or node.host in hosts]


def _partitions(name: str) -> list[list[str]]:
    nodes, limits = cluster.query(lambda client: (cluster.nodes(client), client.time_limits()))
    found = partitions.by_partition(nodes)
    if name and name not in found:
        raise SlurmError(f"Partition {name} not found")
    return [
        partitions.describe_partition(*each, limits)
        for each in found.items()
        if name in ("", each[0])
    ]


def _reservations(name: str) -> list[list[str]]:
    found = [each for each in cluster.query(lambda c: c.reservations()) if name in ("", each.name)]
    if name and not found:
        raise SlurmError(f"Reservation {name} not found")
    return policies.describe(found)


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
    known: dict[str, Callable[[str], list[list[str]]]] = {
        **dict.fromkeys(("job", "jobid"), lambda ids: _jobs(options, ids)),
        "node": _nodes,
        "part": _partitions,
        "partition": _partitions,
        **dict.fromkeys(("re", "reservation", "reservationname"), _reservations),
    }
    if entity not in known:
        raise SlurmError(f"'show {f'{what} {names}'.strip()}' is not supported by mesos-py")
    blocks = [list(map(one_line, block)) for block in known[entity](names)]
    return [" ".join(b) if "oneliner" in options else "\n   ".join(b) + "\n" for b in blocks]


def run(options: Options, operands: list[str]) -> int:
    """Run one subcommand."""
    cluster.check_clusters(options)
    if not operands:
        raise SlurmError("interactive use is not supported by mesos-py (see --help)")
    verb, rest = operands[0].lower(), " ".join(operands[1:])
    if verb == "show":
        what, _, names = rest.replace("=", " ", 1).partition(" ")
        show(_show(options, what, names))
    elif verb in controls.VERBS:
        controls.run(verb, operands[1:])
    elif verb == "ping":
        cluster.query(lambda client: client.roles())
        show([f"Slurmctld(primary) at {CLUSTER} is UP"])
    else:
        raise SlurmError(f"{operands[0]!r} is not supported by mesos-py (see --help)")
    return 0
