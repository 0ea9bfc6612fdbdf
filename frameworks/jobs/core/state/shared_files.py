"""Deduplicated storage for the secret files of one owner's submissions.

A loop that submits 10,000 jobs usually sends the same script and environment with every job.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

from frameworks.jobs.core.state import store
from frameworks.jobs.core.state.budget import Budget
from frameworks.jobs.core.state.records import Job, Version

# Smaller files are not deduplicated, because a separate record would save too little.
_MIN_BYTES: Final = 256


def mark(version: Version) -> None:
    """Give a version's larger secret files content-addressed keys, so that jobs can share them."""
    version.shared_files = {
        path: store.SHARED_FILE + hashlib.sha256(f"{version.payer}:{data}".encode()).hexdigest()
        for path, data in version.secret_files.items()
        if len(data) >= _MIN_BYTES
    } or None


def contents(version: Version) -> dict[str, str]:
    """Return the contents of a version's shared files, by registry key."""
    return {key: version.secret_files[path] for path, key in (version.shared_files or {}).items()}


class SharedFiles:
    """Reference-counted records of shared secret files. A record lasts while any job uses it."""

    def __init__(
        self,
        records: Mapping[str, bytes],
        journal: store.Journal,
        budget: Budget[int | str],
        jobs: Iterable[Job],
    ) -> None:
        self._journal, self._budget = journal, budget
        self._users: Counter[str] = Counter()
        self._used: dict[Job, list[str]] = {}
        for job in jobs:
            for version in job.versions.values():
                self.hold(job, version)
        for key in records:
            if key.startswith(store.SHARED_FILE) and key not in self._users:
                journal.write(key, None)

    def growth(self, version: Version) -> int:
        """Return the size of the version's shared files that are not stored yet."""
        return sum(len(data) for key, data in contents(version).items() if key not in self._users)

    def hold(self, job: Job, version: Version) -> None:
        """Store the shared files of a version. Call this before the version is saved."""
        for key, data in contents(version).items():
            if not self._journal.size_of(key):
                self._journal.write(key, data.encode())
            self._users[key] += 1
            self._used.setdefault(job, []).append(key)
            self._budget.add(version.payer, key, len(data))

    def release(self, job: Job) -> None:
        """Drop a deleted job's references, and delete the files that no other job uses."""
        for key in self._used.pop(job, ()):
            self._users[key] -= 1
            if not self._users[key]:
                del self._users[key]
                self._budget.discard(key)
                self._journal.write(key, None)
