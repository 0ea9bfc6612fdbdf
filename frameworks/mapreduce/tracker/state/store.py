"""Layout of a tracker's state directory.

    framework.json            framework id, shared by all trackers of this state
    shuffle-token.json        the token for map outputs, only on a secure cluster
    trackers/000003.json      the tracker of epoch 3 and its worker command
    trackers/worker-3-7.json  the resources of a running worker, if any of them are reserved
    journal/                  see `journal`
    jobs/JOB/job.json         job specification
    jobs/JOB/files/           shipped files, uploaded by the client
    history/JOB.json          summary of a finished job
    history/JOB.tasks.json    its tasks

`jobs/JOB` is removed after the job has finished and agents are cleaned. History is kept.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec
from google.protobuf.message import DecodeError

from frameworks.mapreduce.core.state.journal import Launched, Record, WorkerGone, job_of
from frameworks.mapreduce.core.views import JobView, TaskView
from frameworks.mapreduce.model.codec import decode, encode, encode_versioned
from frameworks.mapreduce.model.ids import checked_job_id
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.tracker.state import privacy
from frameworks.mapreduce.tracker.state.directory import StateDirectory
from frameworks.mapreduce.tracker.state.journal import Entry
from mesos_py import ExecutorInfo, Resources
from mesos_py.errors import AlreadyExists, InvalidValue, NotFound
from mesos_py.security.tokens import new_token
from mesos_py.telemetry import logs

log = logs.get("mapreduce.store")

# Owner of journal entries that belong to no job.
NO_JOB: Final = "-"


class WorkerConfig(msgspec.Struct, frozen=True):
    """The executor settings of a tracker's workers.

    A successor needs them, because tasks for a running executor must repeat its ExecutorInfo.
    """

    command: tuple[str, ...]
    env: Mapping[str, str]
    cpus: float
    mem_mb: float
    user: str = ""


class TrackerRecord(msgspec.Struct, frozen=True):
    epoch: int
    writer: str
    hostname: str
    started_s: float
    worker: WorkerConfig


class Cleaned(msgspec.Struct, frozen=True, tag="Cleaned"):
    """Journal record that a job is finalized and its other records can be dropped."""

    job_id: str


class WorkerKept(msgspec.Struct, frozen=True, tag="WorkerKept"):
    """Journal record of a worker that outlives the jobs that launched it."""

    agent_id: str
    worker_id: str


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """A finished job's history. `agents_left` maps hosts where cleanup failed to a reason."""

    view: JobView
    spec: JobSpec
    agents_left: Mapping[str, str] = {}


class _Framework(msgspec.Struct, frozen=True):
    id: str


class _WorkerResources(msgspec.Struct, frozen=True):
    """A serialized ExecutorInfo that has only its resources."""

    executor: bytes


class _ShuffleToken(msgspec.Struct, frozen=True):
    token: str


class Store:
    """Blocking access to a state directory, usable from any thread. I/O errors propagate."""

    def __init__(self, url: str, worker_user: str = "") -> None:
        """Open the state directory. Raises InvalidValue for an invalid URL.

        `worker_user` is the workers' Unix user, who needs read access to the jobs. Leave it empty
        if the workers run as the current user.
        """
        self.directory = StateDirectory(url)
        self._worker_user = worker_user

    def protect(self) -> None:
        """Hide the state directory from unrelated users, if it is on a mounted file system."""
        if (root := self.directory.local_path) is not None:
            privacy.protect_state(root, self._worker_user)

    # --- The framework and its trackers ----------------------------------------------------------

    def framework_id(self) -> str:
        """Return the stored framework id, creating one on first use."""
        try:
            mine = _Framework(f"mapreduce-{secrets.token_hex(8)}")
            self.directory.create("framework.json", encode_versioned(mine))
        except AlreadyExists:
            data = self.directory.read("framework.json")
            return decode(_Framework, data, self.directory.url_of("framework.json")).id
        return mine.id

    def forget_framework(self) -> None:
        """Delete the framework id, which cannot be reused after a teardown."""
        self.directory.remove("framework.json")

    def shuffle_token(self) -> str:
        """Return the token for map outputs, creating it on first use. Raises InvalidValue."""
        name = "shuffle-token.json"
        with suppress(AlreadyExists):
            self.directory.create(name, encode_versioned(_ShuffleToken(new_token())), 0o600)
        url = self.directory.url_of(name)
        try:
            return decode(_ShuffleToken, self.directory.read(name), url).token
        except PermissionError:
            reason = "cannot be read; trackers that share a state must run as the same user"
        except InvalidValue:
            # The original error quotes the content.
            reason = "is damaged; remove it"
        raise InvalidValue("state", url, reason)

    def add_tracker(self, record: TrackerRecord) -> None:
        self.directory.replace(f"trackers/{record.epoch:06}.json", encode_versioned(record))

    def tracker(self, epoch: int) -> TrackerRecord | None:
        """Return the record of an epoch's tracker, or None if it is missing."""
        name = f"trackers/{epoch:06}.json"
        try:
            return decode(TrackerRecord, self.directory.read(name), self.directory.url_of(name))
        except NotFound:
            return None

    def put_worker_resources(self, worker_id: str, resources: Resources) -> None:
        """Store a worker's exact resources, which the next tracker needs to reuse the worker."""
        data = ExecutorInfo(resources=resources.to_proto()).SerializePartialToString()
        record = encode_versioned(_WorkerResources(data))
        self.directory.replace(f"trackers/{worker_id}.json", record)

    def worker_resources(self) -> dict[str, Resources]:
        """Return the stored resources by worker id. Raises InvalidValue for a damaged file."""
        found = {}
        for name in self.directory.names("trackers"):
            if name.startswith("worker-"):
                url = self.directory.url_of(f"trackers/{name}")
                data = decode(_WorkerResources, self.directory.read(f"trackers/{name}"), url)
                try:
                    resources = ExecutorInfo.FromString(data.executor).resources
                except DecodeError:
                    raise InvalidValue("state", url, "is damaged; remove it") from None
                found[name.removesuffix(".json")] = Resources.from_proto(url, resources)
        return found

    def remove_worker_resources(self, worker_id: str) -> None:
        self.directory.remove(f"trackers/{worker_id}.json")

    # --- Jobs ------------------------------------------------------------------------------------

    def staging(self, job_id: str) -> str:
        """Return the URL of a job's staging directory."""
        return self.directory.url_of(f"jobs/{checked_job_id('job_id', job_id)}")

    def has_jobs(self) -> bool:
        """Return whether any job is stored that has not been finalized."""
        return bool(self.directory.names("jobs"))

    def put_job(self, spec: JobSpec) -> bool:
        """Store a job and return whether it was already stored.

        Raises AlreadyExists if a different job has the same id.
        """
        name = f"jobs/{checked_job_id('job_id', spec.job_id)}/job.json"
        if (root := self.directory.local_path) is not None:
            privacy.protect_job(root, spec.job_id, self._worker_user)
        try:
            self.directory.create(name, encode_versioned(spec))
        except AlreadyExists:
            if decode(JobSpec, self.directory.read(name), self.directory.url_of(name)) != spec:
                raise AlreadyExists(
                    f"job {spec.job_id}: another job has this id", job_id=spec.job_id
                ) from None
            return True
        return False

    def remove_job(self, job_id: str) -> None:
        self.directory.remove_tree(f"jobs/{job_id}")

    def withdraw_job(self, job_id: str) -> None:
        """Delete a rejected job's specification, leaving its shipped files to the client."""
        self.directory.remove(f"jobs/{job_id}/job.json")

    # --- History ---------------------------------------------------------------------------------

    def put_history(self, summary: Summary, tasks: Sequence[TaskView]) -> None:
        job_id = summary.view.job_id
        lines = (encode_versioned(task) for task in tasks)
        self.directory.replace(
            f"history/{job_id}.tasks.json", b"".join(one + b"\n" for one in lines)
        )
        self.directory.replace(f"history/{job_id}.json", encode_versioned(summary))

    def put_summary(self, summary: Summary) -> None:
        self.directory.replace(f"history/{summary.view.job_id}.json", encode_versioned(summary))

    def summary(self, job_id: str) -> Summary:
        """Return a finished job's summary. Raises NotFound."""
        name = f"history/{checked_job_id('job_id', job_id)}.json"
        try:
            data = self.directory.read(name)
        except NotFound:
            raise NotFound("job", job_id) from None
        return decode(Summary, data, self.directory.url_of(name))

    def tasks(self, job_id: str) -> list[TaskView]:
        """Return a finished job's tasks. Raises NotFound."""
        name = f"history/{checked_job_id('job_id', job_id)}.tasks.json"
        try:
            lines = self.directory.read(name).split(b"\n")
        except NotFound:
            raise NotFound("job", job_id) from None
        return [decode(TaskView, line, self.directory.url_of(name)) for line in lines if line]

    def summaries(self, limit: int) -> list[Summary]:
        """Return the newest `limit` job summaries in id order, skipping unreadable ones."""
        names = [
            each for each in self.directory.names("history") if not each.endswith(".tasks.json")
        ]
        found = []
        for name in names[-limit:] if limit else []:
            try:
                found.append(self.summary(name.removesuffix(".json")))
            except (InvalidValue, NotFound) as error:
                log.warning("skipping unreadable job history", name=name, error=error.message)
        return found


# --- Journal encoding ----------------------------------------------------------------------------

type JournalRecord = Record | Cleaned | WorkerKept


def encode_entries(lines: Iterable[JournalRecord]) -> list[Entry]:
    return [Entry(_owner(line), encode(line)) for line in lines]


def decode_entries(entries: Iterable[Entry]) -> list[JournalRecord]:
    """Decode journal entries. Raises InvalidValue."""
    return [_decode_entry(entry) for entry in entries]


def live_records(lines: Sequence[JournalRecord]) -> list[JournalRecord]:
    """Filter out the records of finalized jobs and exited workers."""
    over = {line.job_id for line in lines if isinstance(line, Cleaned)}
    gone = {(line.agent_id, line.worker_id) for line in lines if isinstance(line, WorkerGone)}
    launched = {
        (line.agent_id, line.worker_id)
        for line in lines
        if isinstance(line, Launched) and _owner(line) not in over
    }

    def lives(line: JournalRecord) -> bool:
        if isinstance(line, WorkerKept):
            return (line.agent_id, line.worker_id) not in gone
        if isinstance(line, WorkerGone):
            return (line.agent_id, line.worker_id) in launched
        return _owner(line) not in over

    return [line for line in lines if lives(line)]


def _owner(line: JournalRecord) -> str:
    if isinstance(line, Cleaned):
        return line.job_id
    if isinstance(line, WorkerKept):
        return NO_JOB
    return job_of(line) or NO_JOB


def _decode_entry(entry: Entry) -> JournalRecord:
    try:
        found: JournalRecord = msgspec.json.decode(entry.data, type=JournalRecord)
    except msgspec.MsgspecError as error:
        raise InvalidValue("journal", entry.data[:200], str(error)) from None
    return found
