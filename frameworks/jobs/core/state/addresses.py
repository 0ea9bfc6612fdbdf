"""Give each service a stable address, and describe where that address leads."""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Final

from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Attempt, Job, short_name
from mesos_py.model.service_addresses import ip_for, proxied
from mesos_py.v1.services_pb2 import Service, Update

# The most instances that one address leads to. Every agent gets the list at each change.
MAX_INSTANCES: Final = 1000


class Addresses:
    """The IP addresses of services and system jobs, and the changes that agents have yet to get.

    An address is a hash of the job's random ID. No tenant can therefore choose an address, and a
    deleted job's address is not handed to the next job.

    Attributes:
        only_proxies: Whether all agents serve the addresses through proxies.
    """

    def __init__(self, copy_id: str, save: Callable[[Job], None]) -> None:
        """Create the table. `copy_id` gives a restored copy of a cluster other addresses."""
        self.only_proxies = False
        self._copy_id, self._save = copy_id, save
        self._ips: dict[Job, str] = {}
        # What was last published for each address that is in use.
        self._published: dict[str, Service] = {}
        self._changed: dict[Job, None] = {}
        self._update = Update(complete=True)

    def touch(self, job: Job) -> None:
        """Note that a job's records have changed, and give a new job its address."""
        if job.type == BATCH:
            return
        self._changed[job] = None
        if job not in self._ips:
            stored = job.address_clashes
            while (ip := self._candidate(job)) in self._published:
                job.address_clashes += 1
            self._ips[job], self._published[ip] = ip, Service(ip=ip)
            if job.address_clashes != stored:
                self._save(job)

    def _candidate(self, job: Job) -> str:
        return ip_for(f"{self._copy_id}/{job.id}/{job.address_clashes}")

    def release(self, job: Job) -> None:
        """Withdraw the address of a deleted job."""
        self._changed.pop(job, None)
        if (ip := self._ips.pop(job, "")) and self._published.pop(ip).name:
            self._update.services.add(ip=ip)

    def of(self, job: Job) -> tuple[str, dict[str, int]] | None:
        """Return a job's IP address and its service ports by name, or None if it has no address."""
        names = (each.name for each in job.spec.task.ports)
        ports = dict(zip(names, job.current.service_ports, strict=False))
        return (self._ips[job], ports) if ports and job in self._ips else None

    def describe(self, job: Job) -> dict[str, str]:
        """Return HOST:PORT for each of a job's ports, as tasks use it."""
        if (found := self.of(job)) is None:
            return {}
        ip, ports = proxied(*found) if self.only_proxies else found
        return {name: f"{ip}:{number}" for name, number in ports.items()}

    def take_update(self) -> Update | None:
        """Return the changes since the last call. The first call returns all services."""
        for job in self._changed:
            service = _service(job, self._ips[job])
            if service != self._published[service.ip]:
                self._published[service.ip] = service
                self._update.services.append(service)
        self._changed.clear()
        if not (self._update.services or self._update.complete):
            return None
        update, self._update = self._update, Update()
        return update


def _service(job: Job, ip: str) -> Service:
    ready = [each for each in job.attempts.values() if each.ports and each.ready]
    if not (ready or job.current.service_ports):
        return Service(ip=ip)
    instances = defaultdict(list)
    for attempt in heapq.nsmallest(MAX_INSTANCES, ready, lambda each: (each.index, each.task_id)):
        for key, port in dict(_routes(job, attempt)).items():
            instances[key].append(
                Service.Instance(host=attempt.host, port=port, agent_id=attempt.agent_id)
            )
    service = Service(ip=ip, name=short_name(job.name), owner=job.current.owner or "")
    for (protocol, number), listed in sorted(instances.items()):
        service.ports.add(protocol=protocol, number=number, instances=listed)
    return service


def _routes(job: Job, attempt: Attempt) -> Iterator[tuple[tuple[str, int], int]]:
    """Yield each protocol and port of the address, with the attempt's host port that it leads to.

    Later entries take precedence. During an update, an old instance answers at the numbers of its
    own version and of the new version.
    """
    own = job.version_of(attempt)
    bound = dict(zip((each.name for each in own.spec.task.ports), attempt.ports, strict=True))
    for version in dict.fromkeys((own, job.current)):
        ports = version.spec.task.ports
        numbers = [(e, e.host) for e in ports] + [(e, e.container) for e in ports]
        for port, number in (*numbers, *zip(ports, version.service_ports, strict=False)):
            if number and (target := bound.get(port.name)):
                yield from (((protocol, number), target) for protocol in port.protocols)
