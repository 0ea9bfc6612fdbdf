"""The registry records of Marathon groups.

A group is mostly a prefix of job names, and its history is derived from its apps' versions. These
records hold what cannot be derived: explicitly created groups, their settings, and the apps that a
group update has removed.
"""

from __future__ import annotations

import json
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from frameworks.jobs.core.state import store
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.errors import InvalidValue, TooLarge

PREFIX: Final = "jobs/group/"
# Each limit applies to one owner.
MAX_GROUPS: Final = 500
MAX_PAST_RECORDS: Final = 1000
MAX_PAST_BYTES: Final = 1024 * 1024


@dataclass(eq=False, slots=True)
class Record:
    """A group's settings or a removed app's version, valid from `since_s` to `until_s`.

    Attributes:
        user: A Unix user. Callers who may view that user's apps may see the record.
        until_s: None for the current settings of a group.
        opened_by, closed_by: The deployments that began and ended the period.
        version: The app's encoded version, or None if it cannot be restored.
    """

    name: str
    owner: str | None
    user: str
    since_s: float = 0.0
    until_s: float | None = None
    opened_by: str = ""
    closed_by: str = ""
    dependencies: list[str] = field(default_factory=list)
    enforces_role: bool = False
    is_app: bool = False
    version: dict[str, Any] | None = field(default=None, repr=False)


class Span(NamedTuple):
    """A period during which an app had one version. `version` is None if the version is unknown."""

    name: str
    since_s: float
    until_s: float
    version: Version | None


def is_within(name: str, group: str) -> bool:
    """Return whether `name` equals `group` or is inside it. The root group's name is empty."""
    return not group or name == group or name.startswith(f"{group}/")


def parents(name: str) -> Iterator[str]:
    """Yield the groups that contain a name, innermost first and without the root group."""
    while name := name.rpartition("/")[0]:
        yield name


def spans_of(job: Job, removed_s: float) -> Iterator[Span]:
    """Yield the periods of an app's versions since `removed_s`.

    `removed_s` is when a group change last removed an app of the same name.
    """
    versions = list(job.versions.values())
    known_s, number = 0.0, 0
    for version in versions:
        if version.number != number + 1 and version.time_s > removed_s:
            yield Span(job.name, max(known_s, removed_s), version.time_s, None)
        number, successor = version.number, job.versions.get(version.number + 1)
        # If the next version was pruned, it is unknown how long this version was current.
        known_s = successor.time_s if successor else math.nextafter(version.time_s, math.inf)
        if version is job.current:
            yield Span(job.name, version.time_s, math.inf, version)
        elif version.time_s >= removed_s:
            yield Span(job.name, version.time_s, known_s, version)


class GroupStore:
    """All group records, by registry key. Loading a corrupt record raises InvalidValue."""

    def __init__(self, stored: Mapping[str, bytes] | None = None) -> None:
        self.records: dict[str, Record] = {}
        stored = stored or {}
        for key in sorted(key for key in stored if key.startswith(PREFIX)):
            try:
                self.records[key] = Record(**json.loads(stored[key]))
            except TypeError, ValueError:
                raise InvalidValue("registry", key, "is not a valid group record") from None

    def current(self) -> dict[str, Record]:
        """Return the current groups of all owners, by name."""
        return {each.name: each for each in self.records.values() if each.until_s is None}

    def removals(self) -> dict[str, float]:
        """Return when each archived app was last removed."""
        return dict(sorted((r.name, r.until_s or 0.0) for r in self.records.values() if r.is_app))

    def require_room(self, s: State, changes: Mapping[str, Record | None]) -> None:
        """Raise TooLarge if the new group records would exceed a count or storage limit."""
        if not (added := [each for each in changes.values() if each]):
            return
        counts = Counter(each.owner for each in {**self.current(), **changes}.values() if each)
        if any(counts[each.owner] > MAX_GROUPS for each in added):
            raise TooLarge(f"groups: one owner may declare {MAX_GROUPS}", limit=MAX_GROUPS)
        if s.stored_bytes() + sum(len(store.encode(each)) for each in added) > store.MAX_BYTES:
            raise TooLarge("groups: the storage for jobs is full", limit=store.MAX_BYTES)

    def replace(
        self, s: State, changes: Mapping[str, Record | None], deployment_id: str, time_s: float
    ) -> None:
        """Replace the records of the groups in `changes`, and keep the old records as history."""
        keys = {each.name: key for key, each in self.records.items() if each.until_s is None}
        for name, new in changes.items():
            if name in keys:
                old = self.records[keys[name]]
                old.until_s, old.closed_by = time_s, deployment_id
                s.journal.put(keys[name], old)
            if new is not None:
                new.since_s, new.opened_by = time_s, deployment_id
                self._add(s, new)
            s.journal.seal()

    def archive(self, s: State, job: Job, deployment_id: str, time_s: float) -> None:
        """Keep the history of an app that is about to be deleted."""
        for name, since_s, until_s, version in spans_of(job, self.removals().get(job.name, 0.0)):
            record = Record(name, job.current.owner, job.current.user, since_s, is_app=True)
            record.until_s = min(until_s, time_s)
            record.closed_by = deployment_id if version is job.current else ""
            if version is not None and _may_outlive_job(version):
                record.version = json.loads(store.encode(version))
            self._add(s, record)
            s.journal.seal()

    def _add(self, s: State, record: Record) -> None:
        key = f"{PREFIX}{s.new_id()}{s.new_id()}"
        self.records[key] = record
        s.journal.put(key, record)

    def erase(self, s: State, records: Iterable[Record]) -> None:
        """Delete records."""
        unwanted = set(records)
        for key in [key for key, each in self.records.items() if each in unwanted]:
            del self.records[key]
            s.journal.put(key, None)
            s.journal.seal()

    def prune(self, s: State) -> None:
        """Delete each owner's oldest history records until the rest fit within the limits."""
        counts, sizes, expired = Counter[str | None](), Counter[str | None](), []
        past = [(r.until_s, key, r) for key, r in self.records.items() if r.until_s is not None]
        for _, key, record in sorted(past, reverse=True):
            counts[record.owner] += 1
            sizes[record.owner] += len(store.encode(record))
            is_over = sizes[record.owner] > MAX_PAST_BYTES
            if counts[record.owner] > MAX_PAST_RECORDS or (is_over and not record.is_app):
                expired.append(record)
            elif is_over and record.version is not None:
                # Drop the app's definition but keep the record. A group rollback then fails instead
                # of silently omitting this app.
                record.version = None
                s.journal.put(key, record)
                s.journal.seal()
        self.erase(s, expired)


def _may_outlive_job(version: Version) -> bool:
    # Deleting a job erases its secrets and releases its uploads, so a version that uses either
    # could not be restored.
    secrets = version.secret_env or version.secret_files or version.registry_config
    return not (secrets or version.uploads)
