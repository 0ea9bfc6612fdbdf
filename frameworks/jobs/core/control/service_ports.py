"""Choose the ports of a service's stable address, which Marathon's load balancers also use."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.errors import Conflict

RANGE: Final = range(10_000, 65_536)


def assign(s: State, job: Job, version: Version) -> list[int]:
    """Return the service port for each of the version's ports.

    Prefer the number in the definition, then the current version's number for a port of the same
    name or else at the same position, and then an unused number.
    """
    named = _named(version)
    kept = {}
    if job.versions and named:
        # The rollback of a failed update returns to the numbers that clients still have.
        stable = job.stable or job.current
        returns = stable in _holders(job) and stable.revision == version.revision
        kept = _inherited(stable if returns else job.current, version, named)
    unused = _unused(s, named)
    return [each or kept.get(position) or next(unused, 0) for position, each in enumerate(named)]


def _inherited(old: Version, new: Version, named: list[int]) -> dict[int, int]:
    """Return the numbers that a new version keeps, by the position of its ports."""
    positions = {port.name: position for position, port in enumerate(new.spec.task.ports)}
    kept: dict[int, int] = {}
    for position, number in enumerate(old.service_ports):
        if number in named:
            continue
        if (name := old.spec.task.ports[position].name) in positions:
            kept[positions[name]] = number
        else:
            kept.setdefault(position, number)
    return kept


def _named(version: Version) -> list[int]:
    task = version.spec.task
    ports = () if version.spec.type == BATCH else task.ports
    return [port.service or (0 if task.bridged else port.host) for port in ports]


def _labelled(version: Version) -> set[int]:
    """Return the port numbers in `HAPROXY_n_PORT` labels, which override service ports."""
    if not (labels := version.document.get("labels")) or version.spec.type == BATCH:
        return set()
    positions = range(len(version.document.get("ports", ())))
    texts = (labels.get(f"HAPROXY_{position}_PORT", "").strip() for position in positions)
    return {int(each) for each in texts if each.isdecimal() and len(each) < 100}


def _held(version: Version) -> set[int]:
    return _labelled(version).union(version.service_ports or _named(version)) - {0}


def _only_bound(version: Version) -> set[int]:
    """Return the fixed host ports that a version does not ask a load balancer to publish."""
    if any(key.startswith("HAPROXY_") for key in version.spec.labels):
        return set()
    ports = version.spec.task.ports
    return {port.host for port in ports} - {port.service for port in ports}


def _holders(job: Job) -> set[Version]:
    # Include the stable version during an update, because a rollback needs its service ports.
    may_return = job.update is not None and job.update.state != "complete"
    return {job.current, (may_return and job.stable) or job.current} if job.versions else set()


def _unused(s: State, named: list[int]) -> Iterator[int]:
    used = set(named).union(*(_held(each) for job in s.jobs.values() for each in _holders(job)))
    yield from (each for each in RANGE if each not in used)


def check(s: State, job: Job, version: Version, pending: Iterable[Version] = ()) -> list[str]:
    """Refuse a new service port that another owner uses, and warn about other shared ports.

    `pending` holds the versions that will be installed together with this one. Raises Conflict.
    """
    if not (wanted := _labelled(version).union(_named(version)) - {0}):
        return []
    own, bound = () if job.deleting else _holders(job), _only_bound(version)
    # Allow the ports that the job already has. Stored jobs of two owners may share a port, and
    # they must remain editable.
    kept = {number for each in own for number in _held(each) - (_only_bound(each) - bound)}
    jobs = (each for each in s.jobs.values() if each is not job and not each.deleting)
    shared: set[int] = set()
    for other in (*pending, *(held for each in jobs for held in _holders(each))):
        if common := wanted & _held(other):
            # A host port that neither job publishes through a load balancer is no conflict, because
            # the jobs can run on different agents.
            common -= bound & _only_bound(other)
        if other.owner != version.owner and (taken := common - kept):
            raise Conflict(
                f"ports: service port {min(taken)} of {job.name!r} is used by another owner's job; "
                "choose another service port; `container` numbers need not be unique"
            )
        shared |= common
    warnings = [f"service port {each} is also used by another job" for each in sorted(shared)]
    return warnings + _repeated(version)


def _repeated(version: Version) -> list[str]:
    pairs = zip(version.spec.task.ports, _named(version), strict=True)
    uses = Counter((number, each) for port, number in pairs for each in port.protocols if number)
    numbers = sorted({number for (number, _), count in uses.items() if count > 1})
    return [
        f"ports: service port {n} is used twice, and leads only to the last port" for n in numbers
    ]


def backfill(s: State, job: Job) -> None:
    """Assign service ports to versions from storage format 1, which had no service ports."""
    for version in reversed(job.versions.values()) if job.type != BATCH else ():
        if version.document.get("ports") and not version.service_ports:
            version.service_ports = assign(s, job, version)
            s.save(job, version)
            s.journal.seal()
