"""The registry records under `jobs/`: their keys, their JSON encoding and batches of changes."""

from __future__ import annotations

import dataclasses
import json
from collections import Counter
from collections.abc import Mapping
from functools import cache
from typing import Any, Final

from frameworks.jobs.core.state.records import Attempt, Job, Retry, Run, Trail, Update, Version
from mesos_py.errors import InvalidValue

# See migrate.py.
FORMAT: Final = 14
FORMAT_KEY: Final = "jobs/format"
JOB: Final = "jobs/job/"
FRAMEWORK: Final = "jobs/framework/"
STALE: Final = "jobs/stale/"
ABANDONED: Final = "jobs/abandoned/"
NOTIFICATION: Final = "jobs/notification/"
UPLOAD: Final = "jobs/upload/"
SUBMISSIONS: Final = "jobs/submissions/"
SHARED_FILE: Final = f"{SUBMISSIONS}file/"

MIN_JOB_BYTES: Final = 4096
MAX_BYTES: Final = 32 * 1024 * 1024
MAX_OWNER_BYTES: Final = 8 * 1024 * 1024
# Changes are merged into one write up to this size, which is well within the registry's limit.
_WRITE_BYTES: Final = 256 * 1024
# Limits the keys per write, because the ZooKeeper store may rewrite a whole bucket for each key.
_WRITE_KEYS: Final = 32

type Part = Version | Run | Attempt | Retry | Trail | Update
type Write = dict[str, bytes | None]


def key_of(job: Job, part: Part | None = None) -> str:
    """Return the registry key of a job, or of a `part` of the job such as a version or run.

    The keys of versions and runs sort by number.
    """
    match part:
        case Attempt():
            suffix = f"/attempt/{part.task_id.removeprefix(job.task_prefix)}"
        case Retry():
            suffix = f"/retry/{part.run}.{part.revision}.{part.index}"
        case Trail():
            suffix = f"/trail/{part.run}.{part.index}"
        case Run():
            suffix = f"/run/{part.number:012}"
        case Version():
            suffix = f"/version/{part.number:012}"
        case Update():
            suffix = "/update"
        case None:
            suffix = ""
    return f"{JOB}{job.id}{suffix}"


@cache
def _defaults(kind: Any) -> dict[str, object]:
    return {each.name: each.default for each in dataclasses.fields(kind) if each.init}


def encode(record: object) -> bytes:
    """Encode a record as JSON, without the fields that have their defaults."""
    if isinstance(record, bytes):
        return record
    kind: type = type(record)
    if dataclasses.is_dataclass(record):
        defaults = _defaults(kind).items()
        record = {k: value for k, default in defaults if (value := getattr(record, k)) != default}
        if shared := record.get("shared_files"):
            files = record["secret_files"].items()
            record["secret_files"] = {path: data for path, data in files if path not in shared}
    return json.dumps(record, ensure_ascii=False, separators=(",", ":")).encode()


def load_jobs(records: Mapping[str, bytes]) -> list[Job]:
    """Decode all jobs from records in the current format. Raises InvalidValue."""
    jobs: dict[str, Job] = {}
    shared_file = cache(lambda key: records[key].decode())
    for key in sorted(key for key in records if key.startswith(JOB)):
        job_id, *path = key.removeprefix(JOB).split("/")
        try:
            values = json.loads(records[key])
            if path[:1] == ["version"] and "shared_files" in values:
                for name, file_key in dict(values["shared_files"]).items():
                    values["secret_files"][name] = shared_file(file_key)
            if path:
                _add_part(jobs[job_id], path[0], values)
            else:
                jobs[job_id] = Job(**values)
        except KeyError, TypeError, ValueError:
            raise InvalidValue("registry", key, "is not a valid job record") from None
    return list(jobs.values())


def _add_part(job: Job, kind: str, values: dict[str, Any]) -> None:
    match kind:
        case "attempt":
            job.attempts[values["task_id"]] = Attempt(**values)
        case "retry":
            retry = Retry(**values)
            job.retries[retry.slot] = retry
        case "trail":
            job.trails[values["run"], values["index"]] = Trail(**values)
        case "run":
            job.runs[values["number"]] = Run(**values)
        case "version":
            job.versions[values["number"]] = Version(**values)
        case _:
            job.update = Update(**values)


class Journal:
    """A buffer of pending registry writes, which also tracks the size of the stored records.

    The changes between two calls of `seal` are written atomically. A record is encoded by `seal`,
    so the record may be modified after `put`.

    Attributes:
        changes: The number of atomic groups of changes that `seal` has completed.
        total_bytes: The stored size of everything but the records under SUBMISSIONS.
        job_bytes: The stored size of each job, by ID.
    """

    def __init__(self, records: Mapping[str, bytes]) -> None:
        self.changes = self.total_bytes = 0
        self.job_bytes: Counter[str] = Counter()
        self._sizes: dict[str, int] = {}
        self._group: dict[str, object] = {}
        self._writes: list[Write] = []
        self._last_bytes = 0
        self._has_format = FORMAT_KEY in records
        for key, value in records.items():
            self._resize(key, value)

    def __bool__(self) -> bool:
        return bool(self._group or self._writes)

    def put(self, key: str, record: object) -> None:
        """Store a record, or delete the key if `record` is None."""
        self._group[key] = record

    def write(self, key: str, record: object) -> None:
        """Store or delete a record, and end the current atomic group of changes."""
        self.put(key, record)
        self.seal()

    def size_of(self, key: str) -> int:
        """Return the bytes of a record plus its key, or 0 if the record does not exist.

        Changes since the last call to `seal` are not included.
        """
        return self._sizes.get(key, 0)

    def seal(self) -> None:
        """End the current atomic group of changes.

        Call this only when the records are consistent, because a restart may resume from here.
        """
        if not self._group:
            return
        if not self._has_format:
            self._has_format = True
            self.put(FORMAT_KEY, FORMAT)
        group = {key: None if each is None else encode(each) for key, each in self._group.items()}
        self._group.clear()
        self.changes += 1
        size = sum(self._resize(key, value) for key, value in group.items())
        full = self._last_bytes + size > _WRITE_BYTES
        if not self._writes or full or len(self._writes[-1] | group) > _WRITE_KEYS:
            self._writes.append({})
            self._last_bytes = 0
        last = self._writes[-1]
        self._last_bytes += size - sum(len(last.get(key) or b"") for key in group)
        last.update(group)

    def take(self) -> list[Write]:
        """End the current atomic group, and return the writes queued since the last call."""
        self.seal()
        writes, self._writes = self._writes, []
        return writes

    def _resize(self, key: str, value: bytes | None) -> int:
        size = 0 if value is None else len(key) + len(value)
        growth = size - self._sizes.pop(key, 0)
        if size:
            self._sizes[key] = size
        if not key.startswith(SUBMISSIONS):
            self.total_bytes += growth
        if key.startswith(JOB):
            job_id = key.split("/")[2]
            self.job_bytes[job_id] += growth
            if not self.job_bytes[job_id]:
                del self.job_bytes[job_id]
        return size
