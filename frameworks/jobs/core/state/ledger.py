"""The store of active and ended submissions, with lookup tables and storage accounting."""

from __future__ import annotations

import bisect
import json
from collections.abc import Iterator, Mapping
from typing import Final

from frameworks.jobs.core.state import store
from frameworks.jobs.core.state.budget import Budget
from frameworks.jobs.core.state.recipes import Recipe
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.submission import RUN, Ending, Result, Submission
from mesos_py.errors import InvalidValue
from mesos_py.model.job_credentials import credential_key

MAX_ACTIVE_BYTES: Final = 256 * 1024 * 1024
MAX_OWNER_ACTIVE_BYTES: Final = 64 * 1024 * 1024
MAX_HISTORY_BYTES: Final = 64 * 1024 * 1024
# The storage that an active submission reserves for the future result of each index.
RESULT_BYTES: Final = 256
# An attached submission forgets its oldest endings beyond this number.
MAX_ENDINGS: Final = 50_000

_NEXT_KEY: Final = f"{store.SUBMISSIONS}next"
_RECORD: Final = f"{store.SUBMISSIONS}record/"
# Marks a submission whose results are being deleted, which takes several writes.
_FORGOTTEN: Final = "forgotten"
_ENDING: Final = "ending/"
_RECIPE: Final = "recipe"


def _key(number: int, index: int | str | None = None) -> str:
    return f"{_RECORD}{number:012}" + ("" if index is None else f"/{index}")


def _ending_key(number: int, serial: int) -> str:
    return f"{_key(number)}/{_ENDING}{serial:012}"


def charge_for(submission: Submission, version: Version) -> int:
    """Return the bytes that an active submission counts against the storage limits.

    Files that submissions share are counted separately.
    """
    stored = len(store.encode(submission)) + len(store.encode(version))
    endings = submission.count * submission.members if submission.is_attached else 0
    return max(store.MIN_JOB_BYTES, stored + RESULT_BYTES * (submission.count + endings))


def _attach(job: Job, submission: Submission | None) -> None:
    job.submission = submission
    if RUN in job.runs:
        job.runs[RUN].submission = submission


class Ledger:
    """The submissions by number, in ascending order.

    Attributes:
        changes: A number that grows whenever a submission changes, even if only in memory.
        unfinished: The numbers of the submissions that have not ended.
        untold: The numbers of the submissions that have `is_loss_untold`.
        active: The storage used by each active submission and by each shared file.
        history: The storage used by each ended submission.
        waiters: Maps (submission number, index) to the jobs that wait for that index to end. The
            index is None for jobs that wait for the whole submission.
    """

    def __init__(
        self, records: Mapping[str, bytes], journal: store.Journal, jobs: Mapping[str, Job]
    ) -> None:
        """Load the submissions and attach them to their jobs. Raises InvalidValue."""
        self._journal, self._jobs = journal, jobs
        self.next_number = int(records.get(_NEXT_KEY, b"1"))
        self.all = _load(records)
        self.unfinished: set[int] = set()
        self.active: Budget[int | str] = Budget()
        self.history: Budget[int] = Budget()
        self.waiters: dict[tuple[int, int | None], dict[Job, None]] = {}
        self._numbers = list(self.all)
        self._requests = {(e.owner, e.request_id): e for e in self.all.values() if e.request_id}
        self.untold = {each.number for each in self.all.values() if each.is_loss_untold}
        self.changes = 0
        for each in sorted(self.all.values(), key=lambda each: each.end_s or 0):
            if (job := self.job_of(each)) is not None:
                _attach(job, each)
            if each.state == _FORGOTTEN:
                self.forget(each)
            else:
                self.recharge(each)

    def job_of(self, submission: Submission) -> Job | None:
        """Return a submission's job, or None if the job has been deleted."""
        job = self._jobs.get(submission.job)
        return job if job is not None and job.id == submission.job_id else None

    def containing(self, number: int) -> Submission | None:
        """Return the submission that `number` belongs to, or None.

        Each index has its own number. For example, submission 41 with three indices has 41 to 43.
        """
        position = bisect.bisect_right(self._numbers, number)
        found = self.all[self._numbers[position - 1]] if position else None
        return found if found is not None and number < found.number + found.count else None

    def before(self, number: int, lowest: int) -> Iterator[Submission]:
        """Yield the submissions below `number` and from `lowest`, newest first."""
        start, end = (bisect.bisect_left(self._numbers, each) for each in (lowest, number))
        return (self.all[self._numbers[position]] for position in reversed(range(start, end)))

    def made_by(self, owner: str | None, request_id: str) -> Submission | None:
        """Return the submission that the owner created with this request ID, if any."""
        return self._requests.get((owner, request_id))

    def take_waiters(self, submission: Submission) -> dict[Job, None]:
        """Remove and return the jobs that wait for a submission or for any of its indices."""
        indices = (None, *range(submission.count)) if self.waiters else ()
        return {j: None for i in indices for j in self.waiters.pop((submission.number, i), ())}

    def add(self, submission: Submission, job: Job) -> None:
        """Add a submission, whose number must be `next_number`."""
        self.all[submission.number] = submission
        self._numbers.append(submission.number)
        if submission.request_id:
            self._requests[submission.owner, submission.request_id] = submission
        self.skip_numbers(submission.count)
        _attach(job, submission)

    def skip_numbers(self, count: int) -> None:
        """Advance the next submission number by `count`."""
        self.next_number += count
        self._journal.put(_NEXT_KEY, self.next_number)

    def touch(self, submission: Submission) -> None:
        """Tell long polls that a submission has changed."""
        submission.stamp = self.changes = self.changes + 1

    def save(self, submission: Submission, index: int | None = None) -> None:
        """Store a submission's own record, or store or delete the result of an index."""
        record = submission if index is None else submission.results.get(index)
        self._journal.put(_key(submission.number, index), record)
        self.touch(submission)

    def save_recipe(self, submission: Submission, recipe: Recipe) -> None:
        """Store what is needed to repeat a submission once its job has been deleted."""
        submission.recipe = store.encode(recipe)
        self._journal.put(_key(submission.number, _RECIPE), submission.recipe)

    def add_ending(self, submission: Submission, ending: Ending) -> None:
        """Store how a task of an attached submission ended."""
        serial, endings = submission.next_ending, submission.endings
        endings[serial] = ending
        self._journal.put(_ending_key(submission.number, serial), ending)
        if endings.pop(serial - MAX_ENDINGS, None) is not None:
            self._journal.put(_ending_key(submission.number, serial - MAX_ENDINGS), None)
        self.touch(submission)

    def set_token(self, submission: Submission, token: str) -> None:
        """Replace the access token of a submission's tasks, and the stored credential record."""
        if submission.token:
            self._journal.put(credential_key(submission.token), None)
        if token:
            record = {"number": submission.number, "owner": submission.owner}
            self._journal.put(credential_key(token), record)
        submission.token = token
        self.save(submission)

    def recharge(self, submission: Submission) -> None:
        """Update the storage that a submission is charged for.

        An ended submission is charged to `history` for the size of its stored records. Call
        `Journal.seal` first in that case, so that the sizes are up to date.
        """
        number, job = submission.number, self.job_of(submission)
        submission.size = self._journal.size_of(_key(number)) or len(store.encode(submission))
        self.active.discard(number)
        self.history.discard(number)
        self.unfinished.add(number)
        if submission.end_s is not None:
            self.unfinished.remove(number)
            size = sum(map(self._journal.size_of, _keys_of(submission)))
            self.history.add(submission.payer, number, size)
        elif job is not None:
            self.active.add(submission.payer, number, charge_for(submission, job.current))

    def forget(self, submission: Submission) -> None:
        """Delete an ended submission and its results."""
        submission.state = _FORGOTTEN
        self._journal.write(_key(submission.number), submission)
        for key in _keys_of(submission):
            self._journal.write(key, None)
        del self.all[submission.number]
        self.untold.discard(submission.number)
        del self._numbers[bisect.bisect_left(self._numbers, submission.number)]
        self._requests.pop((submission.owner, submission.request_id), None)
        self.history.discard(submission.number)
        if (job := self.job_of(submission)) is not None:
            _attach(job, None)


def _keys_of(submission: Submission) -> Iterator[str]:
    yield from (_ending_key(submission.number, serial) for serial in submission.endings)
    if submission.recipe:
        yield _key(submission.number, _RECIPE)
    yield from (_key(submission.number, index) for index in (*submission.results, None))


def _load(records: Mapping[str, bytes]) -> dict[int, Submission]:
    found: dict[int, Submission] = {}
    for key in sorted(key for key in records if key.startswith(_RECORD)):
        number, _, index = key.removeprefix(_RECORD).partition("/")
        try:
            if index == _RECIPE:
                found[int(number)].recipe = records[key]
                continue
            values = json.loads(records[key])
            if index.startswith(_ENDING):
                found[int(number)].endings[int(index.removeprefix(_ENDING))] = Ending(**values)
            elif index:
                found[int(number)].results[int(index)] = Result(**values)
            else:
                found[int(number)] = Submission(**values)
        except KeyError, TypeError, ValueError:
            raise InvalidValue("registry", key, "is not a valid submission record") from None
    return found
