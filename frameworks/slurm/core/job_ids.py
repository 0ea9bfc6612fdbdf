"""Job IDs such as `12`, `12_3` and `12_[1-5]`, and the indices of a submission that they name."""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import NamedTuple

from frameworks.jobs.client import Submission
from frameworks.slurm.core import ranges
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.values import is_number


class JobId(NamedTuple):
    """A parsed Slurm job ID: the job number, and optional array task IDs and step."""

    text: str
    number: int
    tasks: Sequence[int] | None
    step: str | None


def parse(text: str, *, steps: bool = False) -> list[JobId]:
    """Parse a list of job IDs that are separated by commas or spaces."""
    found = []
    for word in re.findall(r"(?:\[[^\]]*\]|[^,\s])+", text):
        match = re.fullmatch(r"(\d{1,15})(?:_(?:\*|(\d+)|\[([^%]+)(?:%\d+)?\]))?(?:\.(\w+))?", word)
        if not match or not int(match[1]):
            raise SlurmError(f"Invalid job id {word!r}")
        if match[4] and not steps:
            raise SlurmError(f"Invalid job id {word!r}: single steps are not supported")
        tasks = match[2] or match[3]
        found.append(
            JobId(word, int(match[1]), ranges.parse_ids(tasks) if tasks else None, match[4])
        )
    return found


def task_ids(submission: Submission) -> Sequence[int] | None:
    """Return the array task ID of each index, or None if the submission is not an array."""
    if text := submission.details.get("array"):
        # Ignore an invalid value. Any API client can set `details`, and one bad value must not
        # break every user's listings.
        try:
            if len(ids := ranges.parse_ids(text.partition("%")[0])) == submission.count:
                return ids
        except SlurmError:
            pass
    return range(submission.count) if submission.count > 1 else None


def array_number(submission: Submission) -> int:
    """Return the job ID of the array that a submission is, or is an element of.

    In an array with several nodes, each element is a submission. The detail `array-job` is 0 in the
    first element, and the first element's number in the others.
    """
    text = submission.details.get("array-job", "")
    return (is_number(text) and int(text)) or submission.number


def resolve(job: JobId, submissions: list[Submission]) -> list[tuple[Submission, Sequence[int]]]:
    """Return the submissions and indices that a job ID refers to.

    `submissions` must be sorted by number. An array's own number refers to all of its indices.
    """
    after = bisect_right(submissions, job.number, key=lambda each: each.number)
    found = submissions[after - 1 : after]
    if not found or "array-job" in found[0].details:
        owners = {(each.owner, each.user) for each in found or submissions}
        others = (each for each in submissions[after:] if array_number(each) == job.number)
        found += [each for each in others if (each.owner, each.user) in owners]
    return [(each, indices) for each in found if (indices := _indices(job, each))]


def _indices(job: JobId, submission: Submission) -> Sequence[int]:
    offset = max(0, job.number - submission.number)
    if job.tasks is None and offset < submission.count:
        return [offset] if offset else range(submission.count)
    if offset or not (ids := task_ids(submission)):
        return []
    places = ((bisect_left(ids, task), task) for task in job.tasks or ())
    return [index for index, task in places if index < len(ids) and ids[index] == task]
