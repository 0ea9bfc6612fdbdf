"""The job scheduler for `mesos-py simulate replay`, loaded through an entry point.

A simulated scheduler never restarts, so it stores nothing. Skipping storage saves time and does not
affect scheduling decisions.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping

from frameworks.jobs.core import api
from frameworks.jobs.core.api import definitions, proposals
from frameworks.jobs.core.scheduler import Effects, JobScheduler
from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.core.spec.gang import MAX_MEMBERS
from frameworks.jobs.core.spec.job import MAX_BATCH_INSTANCES, MAX_SERVICE_INSTANCES
from frameworks.jobs.core.state.store import Journal
from mesos_py.base.clock import Clock
from mesos_py.security.caller import UNRESTRICTED, Policy
from mesos_py.v1.scheduler_pb2 import Event


class _NoJournal(Journal):
    def put(self, key: str, record: object) -> None:
        pass


class Simulation:
    """A job scheduler without storage. It implements the replay's `JobService` protocol."""

    def __init__(self, clock: Clock) -> None:
        numbers = itertools.count()
        self._core = JobScheduler(
            {}, policy=Policy(), clock=clock, new_id=lambda: f"{next(numbers):08x}"
        )
        self._core.state.journal = _NoJournal({})

    def max_instances(self, *, gang: bool, service: bool) -> int:
        """Return the maximum number of instances of a gang, service or batch job."""
        return MAX_MEMBERS if gang else MAX_SERVICE_INSTANCES if service else MAX_BATCH_INSTANCES

    def submit(self, document: Mapping[str, object]) -> None:
        """Apply a job file, without the limits on storage. Raises InvalidValue."""
        s, spec = self._core.state, parse_job(document)
        self._core.read_clock()
        version = definitions.version_from({"job": document}, spec, None, None, "nobody")
        job = proposals.job_for(s, UNRESTRICTED, spec)
        proposals.install(s, UNRESTRICTED, proposals.Proposal(job, version, [], 0))

    def delete(self, name: str) -> None:
        """Stop a job and forget it."""
        api.handle(self._core, UNRESTRICTED, "DELETE", f"/jobs/{name}", {}, None)

    def receive(self, stream: int, batch: Iterable[Event]) -> None:
        """Apply events from the master."""
        self._core.receive(stream, batch)

    def closed(self, stream: int, reason: str) -> None:
        """Handle a stream that the master has closed."""
        self._core.closed(stream, reason)

    def next_s(self) -> float | None:
        """Return the time at which to call `step` next, or None if nothing is pending."""
        return self._core.next_s()

    def step(self) -> Effects:
        """Run one scheduling round."""
        return self._core.step()
