"""Connect the Slurm commands to the master, with the right identity and timeouts."""

from __future__ import annotations

import contextlib
import os
import pwd
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from frameworks.jobs.client import JobClient, Listing
from frameworks.slurm.core import values
from frameworks.slurm.core.allocation import Allocation, allocate_from_sample
from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.job_ids import JobId
from frameworks.slurm.core.nodes import GPU_OPTIONS, Node, Size
from frameworks.slurm.core.options import Options, items
from frameworks.slurm.core.values import is_number
from mesos_py.errors import MasterTimedOut, Unavailable

# The timeout for read-only commands. They must fail within 8 s, including Python's start-up on a
# busy machine.
_QUERY_S = 6.0
# For commands that change jobs: the timeout of one call, and how long to retry a refused
# connection. Both allow for a master failover, because workflow tools do not retry a failed sbatch.
_CHANGE_S, _REFUSED_CHANGE_S = 60.0, 20.0
_RETRY_S = 0.25


def _is_own(ids: Sequence[JobId] | None) -> bool:
    """Return whether this process has a job token, and all `ids` refer to its own job or array."""
    if not ids or "MESOS_PY_JOB_TOKEN" not in os.environ:
        return False
    first, own = int(os.environ.get("MESOS_PY_SUBMISSION", "0")), os.environ.get
    if own("SLURM_ARRAY_TASK_ID") and own("SLURM_JOB_NUM_NODES", "1") != "1":
        # The other elements of this array are separate submissions.
        names = (str(first), f"{own('SLURM_ARRAY_JOB_ID')}_{own('SLURM_ARRAY_TASK_ID')}")
        return all(each.text in names for each in ids)
    count = int(own("SLURM_ARRAY_TASK_COUNT", "1"))
    return all(first <= e.number < first + count or e.number == own_number() for e in ids)


def own_number() -> int | None:
    """Return the number of the job or array element in which this process runs."""
    text = os.environ.get("SLURM_JOB_ID", "")
    return int(text) if is_number(text) else None


@contextlib.contextmanager
def session[T](
    first_call: Callable[[JobClient], T],
    ids: Sequence[JobId] | None = None,
    *,
    changes: bool = True,
) -> Iterator[tuple[JobClient, T]]:
    """Connect to the master, and yield the client and the result of a first, idempotent call.

    `JobClient` fails at once if its first connection is refused, which happens while a master
    restarts. This function therefore retries the first call. Raises Unavailable.
    """
    connect = JobClient.for_own_submission if _is_own(ids) else JobClient
    # Silence gRPC's native logging. `putenv` leaves out `os.environ`, which sbatch exports.
    os.putenv("GRPC_VERBOSITY", os.environ.get("GRPC_VERBOSITY", "NONE"))
    began_s = time.monotonic()
    end_s = began_s + (_REFUSED_CHANGE_S if changes else _QUERY_S)
    while True:
        left_s = _CHANGE_S if changes else max(_RETRY_S, end_s - time.monotonic())
        with connect(deadline_s=left_s, election_timeout_s=left_s) as client:
            try:
                result = first_call(client)
            except Unavailable as error:
                if changes and isinstance(error, MasterTimedOut):
                    end_s = began_s + _CHANGE_S
                if time.monotonic() + 2 * _RETRY_S >= end_s:
                    raise
            else:
                yield client, result
                return
        time.sleep(_RETRY_S)


def query[T](call: Callable[[JobClient], T], ids: Sequence[JobId] | None = None) -> T:
    """Connect to the master, and return the result of a read-only call."""
    with session(call, ids, changes=False) as (_, result):
        return result


def listing(
    client: JobClient,
    ids: Sequence[JobId] | None,
    options: Options,
    *,
    active: bool | None = None,
    since: float | None = None,
    until: float | None = None,
) -> Listing:
    """List submissions. The master applies only the filters that have a single value.

    As a side effect, this replaces the `user` option with the names under which those users' jobs
    run.
    """
    check_clusters(options)
    if "me" in options:
        options["user"] = login()
    if "user" in options:
        options["user"] = ",".join(users(client, options["user"]))
    if ids is not None:
        return with_ids(client, ids, since=since, until=until)
    name, user = (
        None if "," in options.get(key, ",") else options[key] for key in ("name", "user")
    )
    return client.submissions(name=name, user=user, active=active, since=since, until=until)


def with_ids(client: JobClient, ids: Sequence[JobId], **filters: Any) -> Listing:
    """List the submissions that job IDs may refer to. `filters` go to `JobClient.submissions`."""
    found = client.submissions({client.own_number or each.number for each in ids}, **filters)
    known = {each.number: each for each in found.submissions}
    for first in () if client.own_number else found.submissions:
        if first.details.get("array-job") == "0":
            query = dict[str, Any](
                filters, name=first.name, user=first.user, since=first.submit_time
            )
            known |= {each.number: each for each in client.submissions(**query).submissions}
    return found._replace(submissions=[known[number] for number in sorted(known)])


def check_clusters(options: Options) -> None:
    """Raise SlurmError if `--clusters` names another cluster."""
    if others := set(items(options.get("clusters", ""))) - {"all", "-1", CLUSTER}:
        raise invalid("clusters", min(others), f"the only cluster is {CLUSTER}")


def _name_of(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError, OverflowError:
        return str(uid)


def login() -> str:
    """Return the caller's Unix user."""
    return _name_of(os.geteuid())


def users(client: JobClient, text: str) -> list[str]:
    """Convert a comma-separated list of user names or UIDs to names.

    If the list includes the caller, add the default user of the caller's identity, which the
    caller's jobs run as.
    """
    names = {_name_of(int(each)) if is_number(each) else each for each in items(text)}
    if login() in names and client.identity.defaults.user:
        names.add(client.identity.defaults.user)
    return sorted(names)


def _size(amounts: Mapping[str, float], gpus: str) -> Size:
    return Size(*(amounts.get(name, 0) for name in ("cpus", "mem", gpus)))


def allocation(client: JobClient, options: Options) -> Allocation:
    """Choose the number and size of a job's nodes. Raises SlurmError."""
    model = max(values.gpus(options, name)[0] for name in GPU_OPTIONS)
    return allocate_from_sample(options, lambda sample: nodes(client, sample, model))


def nodes(client: JobClient, sample: int = 0, gpu_type: str = "") -> list[Node]:
    """Return all agents, or a sample, as Slurm nodes. Disconnected agents are "down".

    If `gpu_type` is a MIG profile, its slices count as the nodes' GPUs.
    """
    found = []
    for agent in client.agents(sample=sample, sample_by=["partition"]):
        state = "down" if agent.state != "connected" else "up" if agent.active else "drain"
        room = {name: round(n - agent.system.get(name, 0), 3) for name, n in agent.total.items()}
        gpus = gpu_type and agent.gpu_resource(gpu_type)
        amounts = agent.total, agent.used, room, agent.kept_for_gpus or {}
        total, used, most, kept = (_size(each, gpus or "gpus") for each in amounts)
        node = Node(agent.host, agent.attributes, state, total, used, most, kept, bool(gpus))
        reason = "; ".join(agent.problems.values()) if state == "drain" else ""
        found.append(node._replace(withheld_gpus=agent.withheld_gpus, reason=reason))
    return found
