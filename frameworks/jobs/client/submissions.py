"""The client's calls for submissions. All raise MesosPyError."""

from __future__ import annotations

import contextlib
import math
import operator
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict
from functools import cached_property
from typing import Any, Final, Literal

from frameworks.jobs.cli.files.sources import secret_sources
from frameworks.jobs.client.decoding import build
from frameworks.jobs.client.definitions import DefinitionCalls, JobSource, request_of
from frameworks.jobs.client.submission_types import Dependency, Listing, Receipt, Record, Submission
from frameworks.jobs.protocol import FieldWarning, Json
from mesos_py.base.users import default_user
from mesos_py.config import fields
from mesos_py.errors import (
    Conflict,
    Forbidden,
    InvalidValue,
    MesosPyError,
    NotFound,
    TooLarge,
    Unavailable,
)
from mesos_py.model.job_calls import AFTER, LONG_POLL_S, MAX_BATCH, error_of
from mesos_py.model.run_records import read_record

# A selection of indices: one index, an iterable, text such as "2-5,9", or None for all.
type Indices = Iterable[int] | int | str | None

_SECRET_FIELDS: Final = ("secret_env", "secret_files", "registry_config")
_MAX_NUMBER: Final = 10**12 - 1
# Keeps a query below the master's 4 KB limit, with space left for a name filter.
_NUMBERS_PER_QUERY: Final = 200
_OUTAGE_PAUSE_S: Final = 0.5
# The minimum time between polls, so that clients watching a busy queue do not overload the
# scheduler.
_POLL_INTERVAL_S: Final = 0.05


class SubmissionCalls(DefinitionCalls):
    """The part of `JobClient` that concerns submissions."""

    def submit(
        self,
        job: JobSource,
        *,
        after: Iterable[Dependency | Receipt | int] = (),
        secret_env: Mapping[str, str] | None = None,
        secret_files: Mapping[str, bytes] | None = None,
        details: Mapping[str, str] | None = None,
        credential: bool = False,
        request_id: str | None = None,
        hold: bool = False,
        start_at: float | None = None,
        front: bool = False,
        nice: int = 0,
        name_limit: int = 0,
        name_limit_from: int = 0,
        notify: dict[str, Any] | bool = False,
        outputs_from: Dependency | Receipt | int | None = None,
        dry_run: bool = False,
    ) -> Receipt:
        """Queue a one-off batch job, and send the local files and secrets that it names.

        Args:
            job: The fields of a job file, or the file's path. `name` and `type` are optional.
            after: Submissions to wait for. A number or receipt requires success.
            secret_env: Further secret variables.
            secret_files: The contents of further secret files, by path in the task.
            details: Text to get back in `Submission.details`.
            credential: Let the tasks use `JobClient.for_own_submission`.
            request_id: Up to 64 characters. If one of the caller's submissions has this ID, that
                submission is returned and nothing is queued.
            hold: Start nothing until `release` is called.
            start_at: Start nothing before this Unix time.
            front: Go before the owner's other waiting work of equal priority.
            nice: Go after the owner's waiting work of equal priority that has a lower value.
            name_limit: Wait until fewer than this many of the owner's earlier submissions with the
                same name are active.
            name_limit_from: The lowest number that counts towards `name_limit`.
            notify: True to get notifications, or keys to set in the job's `notify` table, such as
                `{"on": ["fail"]}`.
            outputs_from: The submission, or its one index, whose outputs the tasks start with. If
                it has not ended and `after` does not name it, the job waits for its success.
            dry_run: Only check the request. The receipt has the number 0.
        """
        request = request_of(job, secret_env, secret_files, is_submission=True)
        body = request.body
        if notify:
            own = body["job"].get("notify")
            keys = {} if notify is True else fields.table("notify", notify)
            body["job"]["notify"] = (own if isinstance(own, dict) else {}) | keys or True
        body["after"] = [asdict(_dependency(each)) for each in after]
        if outputs_from is not None:
            parent = _dependency(outputs_from)
            body["outputs_from"] = {"number": parent.number, "index": parent.index}
        body |= {"details": dict(details or {}), "credential": credential}
        body |= {"hold": hold, "start_at": start_at, "front": front, "nice": nice}
        body |= {"name_limit": name_limit, "name_limit_from": name_limit_from}
        if request_id is not None:
            body["request_id"] = request_id
        if request.has_files:
            from frameworks.jobs.cli.files import local

            body |= {"git": git} if (git := local.origin_of(body["job"], request.file)) else {}

        def post(**given: object) -> Json:
            if given["dry_run"]:
                # Omit the request ID from a dry run. If the ID had been used before, the master
                # would return the earlier submission instead of the dry run's result.
                given.pop("request_id", None)
            return self._call("POST", "", body=given)

        with self._within(math.inf if request.has_files else self._call_limit_s):
            if credential:
                env = fields.table("env", body["job"].get("env", {}))
                body["job"]["env"] = env | self._task_variables
            reply = self._send(post, request, dry_run=dry_run)
        return Receipt(reply.get("number", 0), reply.get("job", ""), _warnings(reply))

    def record(self, number: int, index: int | None = None) -> Json:
        """Return what made a submission's results, with all its indices or only with `index`."""
        return read_record(self.request, number, index)

    def rerun(self, number: int, index: int | None = None, *, name: str | None = None) -> Receipt:
        """Repeat one of your submissions, or one index, as a new submission.

        The new one has the same code, parameters and versions. Once the earlier one's job has been
        deleted, its secrets are read again from the local environment and files.
        """
        path, body = f"/{number}:rerun", dict[str, object](index=index, name=name)
        try:
            reply = self._call("POST", path, body=body)
        except InvalidValue as error:
            if error.field not in _SECRET_FIELDS:
                raise
            reply = self._call("POST", path, body=body | {"secrets": self._secrets_of(number)})
        return Receipt(reply["number"], reply["job"], _warnings(reply))

    def _secrets_of(self, number: int) -> object:
        record = self.record(number, 0)
        expired = f"the secrets of submission {number} are no longer stored"
        # Without logins, anyone can submit a job that names your files as its secrets.
        if record["user"] not in (self._default_user(), default_user()):
            raise Conflict(f"{expired}, and it ran as {record['user']!r}; submit it again")
        # A relative path belongs to a job file, whose place is unknown.
        if not all(each.startswith(("/", "~")) for each in secret_sources(record).values()):
            raise Conflict(f"{expired}; submit its job file again")
        job = {key: record[key] for key in (*_SECRET_FIELDS, "image") if key in record}
        return request_of(job | {"command": "true"}, None, None, is_submission=True).body["secrets"]

    @cached_property
    def _task_variables(self) -> dict[str, str]:
        from frameworks.jobs.client import task_access

        return self._repeat(lambda: task_access.variables(self._master, self._calls))

    def submissions(
        self,
        numbers: Iterable[int] | None = None,
        *,
        name: str | None = None,
        job: str | None = None,
        owner: str | None = None,
        user: str | None = None,
        role: str | None = None,
        active: bool | None = None,
        since: float | None = None,
        until: float | None = None,
        records: bool = True,
        changed_from: str | None = None,
    ) -> Listing:
        """List the submissions that match all given filters.

        Args:
            numbers: Numbers of submissions or of their indices. Unknown numbers are left out.
            name: The name that was submitted.
            job: The name of the submission's job.
            owner: The principal that submitted.
            user: The Unix user of the tasks.
            role: The role of the tasks.
            active: True for submissions that have not ended, or False for those that have.
            since: Leave out submissions that ended before this Unix time.
            until: Leave out submissions that were made after this Unix time.
            records: False to get `counts` instead of `records`, which is quicker for arrays.
            changed_from: The `revision` of an earlier listing, to wait up to 30 s for a change.
        """
        given = {"name": name, "job": job, "owner": owner, "user": user, "role": role}
        flags = {"active": active, "records": records}
        query = {
            key: str(value).lower() if isinstance(value, bool) else str(value)
            for key, value in {**given, **flags, "since": since, "until": until}.items()
            if value is not None
        }
        poll = {} if changed_from is None else {AFTER: changed_from}
        parts = [{}] if numbers is None else _number_queries(numbers)
        with self._within(self._call_limit_s + (LONG_POLL_S if poll else 0.0)):
            if len(parts) == 1:
                return self._list(query | parts[0], poll)
            # The submission numbers need several queries, but a long poll needs one revision for
            # the whole listing. Get that revision by requesting an empty page first.
            whole = self._list(query | {"from": str(_MAX_NUMBER)}, poll)
            found = {
                e.number: e for part in parts for e in self._list(query | part, {}).submissions
            }
        return whole._replace(submissions=[found[number] for number in sorted(found)])

    def _list(self, query: dict[str, str], poll: dict[str, str]) -> Listing:
        found: list[Submission] = []
        query = query | {"delta": "true"}
        first = page = self._call("GET", "", query | poll)
        while True:
            for row in _whole_rows(page["submissions"]):
                row["records"] = [build(Record, each) for each in row.get("records", ())]
                if "after" in row:
                    row["after"] = [build(Dependency, each) for each in row["after"]]
                if found and found[-1].number == row["number"]:
                    found[-1].records += row["records"]
                else:
                    found.append(build(Submission, row))
            if page["next"] is None:
                return Listing(found, first["revision"], first["time"])
            page = self._call("GET", "", query | {"from": str(page["next"])})

    def submission(self, number: int, *, records: bool = True) -> Submission:
        """Return a submission by its number or the number of any index. Raises NotFound."""
        if not (found := self.submissions([number], records=records).submissions):
            raise NotFound("submission", str(number))
        return found[0]

    def run(self, job: JobSource, *, timeout_s: float | None = None) -> Submission:
        """Submit a job, and `wait` for it."""
        return self.wait(self.submit(job).number, timeout_s=timeout_s)

    def wait(self, number: int, *, timeout_s: float | None = None) -> Submission:
        """Wait until a submission ends, successfully or not, and return it.

        Raises the same errors as `watch`.
        """
        until = time.monotonic() + (math.inf if timeout_s is None else timeout_s)
        while True:
            for _ in self.watch([number], timeout_s=until - time.monotonic()):
                pass
            found = next(self.watch([number], records=True, timeout_s=until - time.monotonic()))
            # The submission may have been requeued between the two requests.
            if found.end_time is not None:
                return found

    def watch(
        self, numbers: Iterable[int], *, records: bool = False, timeout_s: float | None = None
    ) -> Iterator[Submission]:
        """Yield each submission now and whenever it changes, until it has ended.

        Once this client has reached a master, the iterator keeps retrying through any outage.

        Raises:
            NotFound: A submission does not exist.
            TimeoutError: `timeout_s` has passed. The submissions are not affected.
        """
        until = time.monotonic() + (math.inf if timeout_s is None else timeout_s)
        wanted, revision = set(numbers), None
        last: dict[int, Submission] = {}
        while wanted:
            began = time.monotonic()
            listing = self._poll(wanted, revision, until, records=records)
            found, revision = listing.submissions, listing.revision
            if missing := wanted.difference(*(each.numbers for each in found)):
                raise NotFound("submission", str(min(missing)))
            yield from (each for each in found if each != last.get(each.number))
            last = {each.number: each for each in found if each.end_time is None}
            if wanted := set(last):
                time.sleep(max(0.0, began + _POLL_INTERVAL_S - time.monotonic()))

    def _poll(
        self, numbers: set[int], revision: str | None, until: float, *, records: bool
    ) -> Listing:
        """List submissions, and retry the request during an outage. Raises TimeoutError."""
        # Give the first request time to finish, so that even a timeout of 0 returns the current
        # state.
        limit_s = max(until - time.monotonic(), 0.0 if revision else self._calls.timeout_s)
        cause = None
        while limit_s > 0:
            try:
                with self._within(limit_s):
                    return self.submissions(numbers, records=records, changed_from=revision)
            except Unavailable as error:
                if not self._has_connected:
                    raise
                cause = error
            time.sleep(max(0.0, min(_OUTAGE_PAUSE_S, until - time.monotonic())))
            limit_s = until - time.monotonic()
        raise TimeoutError(f"submission {min(numbers)} is not known to have ended") from cause

    def cancel(self, number: int, indices: Indices = None, *, grace_s: float | None = None) -> int:
        """Cancel a submission or some of its indices. Return the number of indices cancelled."""
        return self._act(number, "cancel", indices, grace=grace_s)

    def cancel_many(
        self, targets: Mapping[int, Indices] | Iterable[int], *, grace_s: float | None = None
    ) -> dict[int, int | MesosPyError]:
        """Cancel indices of several submissions in order, with one request per 1,000 submissions.

        `targets` has the submissions' numbers, or maps each number to its indices.
        Return, by submission number, the count of cancelled indices or the master's refusal.
        """
        return self._act_on_many(targets, "cancel", grace=grace_s)

    def requeue(self, number: int, indices: Indices = None, *, failed: bool = False) -> int:
        """Run indices again, and return their count. `failed` selects only unsuccessful indices."""
        return self._act(number, "requeue", indices, failed=failed)

    def hold(self, number: int) -> int:
        """Keep a submission's waiting indices from starting, and return their count."""
        return self._act(number, "hold", None)

    def release(self, number: int) -> int:
        """Remove a submission's hold and start time. Return the number of waiting indices."""
        return self._act(number, "release", None)

    def defer(self, number: int, start_at: float) -> int:
        """Hold a submission's waiting indices until a Unix time, and return their count."""
        return self._act(number, "defer", None, start_at=start_at)

    def move_to_front(self, number: int) -> int:
        """Put a submission's waiting indices first in its owner's queue. Return their count."""
        return self._act(number, "front", None)

    def update_submission(
        self,
        number: int,
        *,
        name: str | None = None,
        nice: int | None = None,
        name_limit: int | None = None,
        details: Mapping[str, str] | None = None,
        after: Iterable[Dependency | Receipt | int] | None = None,
        job: Mapping[str, object] | None = None,
    ) -> None:
        """Replace values that `submit` has set.

        `job` may have `timeout`, `timeout_notice` and `parallel`. Running tasks keep their limits.
        """
        needed = None if after is None else [asdict(_dependency(each)) for each in after]
        plain = {"name": name, "nice": nice, "name_limit": name_limit, "details": details}
        self._act(number, "update", None, **plain, after=needed, job=job or None)

    def extend(
        self, number: int, seconds: float, *, index: int | None = None, force: bool = False
    ) -> int:
        """Add `seconds` to the time limit of a submission's running indices. Return their count.

        With `force`, an operator overrides the role's maximum, booked starts and the calendar.
        """
        from mesos_py.model.task_states import TASK_RUNNING

        found = self.submission(number)
        index = (number - found.number or None) if index is None else index
        ids = {each.task_id for each in found.records if index in (None, each.index)}
        listed = self._repeat(lambda: self._operator.tasks(search=found.job))
        tasks = [
            each for each in listed if each.task_id.value in ids and each.state == TASK_RUNNING
        ]
        if not tasks:
            is_starting = any(e.cause == "starting" and e.task_id in ids for e in found.records)
            advice = "; its tasks are still starting, so try again later" if is_starting else ""
            raise Conflict(f"submission {number} has no running task to extend{advice}")
        self._repeat(lambda: self._operator.extend_tasks(tasks, seconds, force=force))
        return len(tasks)

    def signal(self, number: int, signal: str | int, indices: Indices = None) -> int:
        """Send a signal to a submission's running tasks. Return the number of indices affected."""
        return self._act(number, "signal", indices, signal=signal)

    def signal_many(
        self, targets: Mapping[int, Indices] | Iterable[int], signal: str | int
    ) -> dict[int, int | MesosPyError]:
        """Signal indices of several submissions. The result is like that of `cancel_many`."""
        return self._act_on_many(targets, "signal", signal=signal)

    def note(
        self,
        number: int,
        message: str,
        indices: Indices = None,
        *,
        cause: Literal["memory", "error"] | None = None,
    ) -> int:
        """Set the failure message of running indices. Return the number of indices affected.

        If an index then fails by exiting, its record gets `cause` instead of "exit".
        """
        return self._act(number, "note", indices, message=message, cause=cause)

    def _act(self, number: int, action: str, indices: Indices, **body: object) -> int:
        if isinstance(indices, int | str):
            body["indices"] = str(indices)
        elif indices is not None:
            if not (text := _ranges(indices)):
                return 0
            body["indices"] = text
        body = {key: value for key, value in body.items() if value is not None}
        return int(self._call("POST", f"/{number}:{action}", body=body)["count"])

    def _act_on_many(
        self, targets: Mapping[int, Indices] | Iterable[int], action: str, **body: object
    ) -> dict[int, int | MesosPyError]:
        if not isinstance(targets, Mapping):
            targets = dict.fromkeys(targets)
        texts = {
            number: None if e is None else str(e) if isinstance(e, int | str) else _ranges(e) or ()
            for number, e in targets.items()
        }
        listed = [number for number, text in texts.items() if text != ()]
        found: dict[int, int | MesosPyError] = {}
        # A job's credential may not use the route for several submissions.
        with contextlib.suppress(TooLarge, Forbidden):
            for start in range(0, len(listed) if len(listed) > 1 else 0, MAX_BATCH):
                numbers = listed[start : start + MAX_BATCH]
                entries = [{"number": each, "indices": texts[each]} for each in numbers]
                reply = self._call("POST", f":{action}", body=body | {"submissions": entries})
                for number, each in zip(numbers, reply["results"], strict=True):
                    found[number] = error_of(each["error"]) if "error" in each else each["count"]
        for number, text in texts.items():
            if number not in found or isinstance(found[number], Unavailable):
                try:
                    found[number] = self._act(number, action, text, **body)
                except (Conflict, Forbidden, InvalidValue, NotFound) as error:
                    found[number] = error
        return found

    def _call(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
    ) -> Json:
        return dict(self.request(method, f"/submissions{path}", query, body))


def _warnings(reply: Json) -> list[str]:
    texts: list[str] = reply["warnings"]
    known = reply.get("warning_fields", {})
    return [FieldWarning(text, known[text]) if text in known else text for text in texts]


def _dependency(given: Dependency | Receipt | int) -> Dependency:
    if isinstance(given, Dependency):
        return given
    return Dependency(given.number if isinstance(given, Receipt) else given)


def _whole_rows(deltas: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    row: dict[str, Any] = {}
    for delta in deltas:
        count = len(row)
        row |= delta
        if len(row) > count or None in delta.values():
            # The keys become keyword arguments, which Python matches much faster if they are
            # interned.
            row = {sys.intern(key): value for key, value in row.items() if value is not None}
        yield row.copy()


def _number_queries(numbers: Iterable[int]) -> list[dict[str, str]]:
    texts = [str(each) for each in sorted(set(map(operator.index, numbers)))]
    starts = range(0, len(texts), _NUMBERS_PER_QUERY)
    return [{"number": ",".join(texts[start : start + _NUMBERS_PER_QUERY])} for start in starts]


def _ranges(indices: Iterable[int]) -> str:
    spans: list[list[int]] = []
    for index in sorted(set(indices)):
        if spans and spans[-1][1] == index - 1:
            spans[-1][1] = index
        else:
            spans.append([index, index])
    return ",".join(str(low) if low == high else f"{low}-{high}" for low, high in spans)
