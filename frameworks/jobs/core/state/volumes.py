"""Records of which agent holds each volume. The records outlive the jobs that use the volumes."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from frameworks.jobs.core.state import store
from mesos_py.errors import InvalidValue

VOLUME: Final = "jobs/volume/"


@dataclass(eq=False, slots=True)
class Location:
    """The agent on which an owner's volume exists, or may exist.

    Attributes:
        job, job_id, task_id: The job and task that last used the volume.
        size_mb: The volume's size, or 0 if no job has declared the volume.
        label: The label that selects the volume's reservation, if a job made that reservation.
            For named volumes (see `placement.homes`), their names, separated by commas.
        shares_host: Whether another agent had the same host name.
        used: Whether the volume may hold data. If not, it is safe to create the volume again.
        is_first_claim: Whether only the launch of `task_id` can have created the volume.
    """

    owner: str | None
    role: str
    id: str
    agent_id: str
    host: str
    job: str
    job_id: str
    task_id: str
    size_mb: float = 0.0
    label: str = ""
    used: bool = False
    shares_host: bool = False
    is_first_claim: bool = field(default=False, init=False)

    @property
    def key(self) -> str:
        """The registry key, which is a hash because principals can contain any character."""
        identity = store.encode([self.owner, self.role, self.id])
        return VOLUME + hashlib.sha256(identity).hexdigest()[:32]

    @property
    def names(self) -> list[str]:
        """The named volumes that the record stands for, or [] for a persistent volume."""
        return self.label.split(",") if "/" in self.id else []

    def serves(self, role: str) -> bool:
        """Return whether tasks in a role can use the volume."""
        return f"{role}/".startswith(f"{self.role}/")


class Locations:
    """All recorded volumes.

    Attributes:
        counts: The number of records by owner.
    """

    def __init__(self, records: Mapping[str, bytes]) -> None:
        """Load the records. Raises InvalidValue for a corrupt one."""
        self.counts: Counter[str | None] = Counter()
        self._by_id: dict[str, list[Location]] = {}
        for key in sorted(key for key in records if key.startswith(VOLUME)):
            try:
                self._add(Location(**json.loads(records[key])))
            except TypeError, ValueError:
                raise InvalidValue("registry", key, "is not a valid volume record") from None

    def __iter__(self) -> Iterator[Location]:
        return (each for _, group in sorted(self._by_id.items()) for each in group)

    def with_id(self, volume_id: str) -> list[Location]:
        """Return the volumes with this ID, across all owners and roles."""
        return list(self._by_id.get(volume_id, ()))

    def save(self, journal: store.Journal, location: Location) -> None:
        """Store a new or changed record."""
        if location not in self.with_id(location.id):
            self._add(location)
        journal.put(location.key, location)

    def erase(self, journal: store.Journal, location: Location) -> None:
        """Delete a record."""
        self._by_id[location.id].remove(location)
        if not self._by_id[location.id]:
            del self._by_id[location.id]
        self.counts[location.owner] -= 1
        journal.put(location.key, None)

    def _add(self, location: Location) -> None:
        self._by_id.setdefault(location.id, []).append(location)
        self.counts[location.owner] += 1
