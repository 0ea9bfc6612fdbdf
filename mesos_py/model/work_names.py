"""The request and reply with which a client asks the master what a name means.

The rules are in "Naming work" of docs/reference/jobs/submissions.md.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple, Self

from mesos_py.errors import InvalidValue

RESOLVE_PATH: Final = "/jobs:resolve"
# NUMBER or NUMBER_INDEX.
NUMBER: Final = re.compile(r"([1-9][0-9]{0,11})(?:_([0-9]{1,9}))?")
# The ID of a job's task. The groups are the job's task prefix, the run and the index.
TASK_ID: Final = re.compile(r"(.+\.[0-9a-f]{8}\.)([0-9]{1,12})\.([0-9]{1,12})\.[0-9a-f]+")
JOB_FRAMEWORK_ID: Final = re.compile(r"jobs-[0-9a-f]{16}")
# The task label that holds the number of the task's submission.
SUBMISSION_LABEL: Final = "mesos_py.submission"
# The most names of other users' work that a reply suggests.
MAX_NAMESAKES: Final = 3

# What a command can act on: submissions, all jobs, or also the tasks of other frameworks.
type Kind = Literal["submission", "job", "any"]


class Work(NamedTuple):
    """A job or submission that a name means.

    Attributes:
        match: Whether the text is a job's name, a number, a task's ID or a submission's name.
        job: The job's name, or None if the job has been deleted.
        number: The number of the submission, if the work is one.
        only: The index that the text selects, if any.
        instances: The number of indices, gang members or instances.
        task_prefix: The start of the IDs of the work's tasks.
    """

    match: Literal["job", "number", "task", "name"]
    job: str | None
    number: int | None = None
    only: int | None = None
    instances: int = 1
    task_prefix: str = ""
    is_gang: bool = False
    is_own: bool = False
    is_active: bool = True

    def selection(self, option: int | None) -> int | None:
        """Return the index in the text, or else the value of --index. Raises InvalidValue."""
        if option is not None and self.only is not None:
            raise InvalidValue("--index", option, f"the name already selects index {self.only}")
        return option if self.only is None else self.only


class TaskKey(NamedTuple):
    """The two IDs that identify a task."""

    framework_id: str
    task_id: str


class Resolution(NamedTuple):
    """All that a name means: `works`, or `tasks`, or nothing. Both are sorted oldest first.

    Attributes:
        left_out: The number of the owner's other submissions that have the name too.
        namesakes: If the name means nothing, NAME@OWNER for other users' work of that name.
    """

    works: Sequence[Work] = ()
    tasks: Sequence[TaskKey] = ()
    left_out: int = 0
    namesakes: Sequence[str] = ()

    def to_json(self) -> dict[str, Any]:
        # Clients of 0.5.0 require these two keys, and are upgraded after the masters.
        works = [each._asdict() | {"submit_time": 0.0, "hides": None} for each in self.works]
        optional = {
            "overlapping": works[:-1],
            "tasks": [each._asdict() for each in self.tasks],
            "left_out": self.left_out,
            "namesakes": self.namesakes,
        }
        given = {key: value for key, value in optional.items() if value}
        return {"work": works[-1] if works else None, **given}

    @classmethod
    def from_json(cls, reply: Mapping[str, Any]) -> Self:
        works = [*reply.get("overlapping", ()), reply["work"]] if reply["work"] else []
        return cls(
            [Work._make(each[key] for key in Work._fields) for each in works],
            [TaskKey(each["framework_id"], each["task_id"]) for each in reply.get("tasks", ())],
            reply.get("left_out", 0),
            reply.get("namesakes", ()),
        )


class Asker(NamedTuple):
    """The principal and the Unix user of the person who gives a name."""

    principal: str | None
    user: str | None

    def owns(self, owner: str | None, user: str) -> bool:
        """Return whether work is the asker's own. Unless both have a login, the Unix user decides.

        The client states its Unix user, so this only selects work, and grants no access to it.
        """
        return owner == self.principal if owner and self.principal else user == self.user


def latest_group[T](
    runs: Sequence[T], start_of: Callable[[T], float], end_of: Callable[[T], float]
) -> Sequence[T]:
    """Return the last run and all that overlap it in time, directly or through other runs.

    `runs` must be sorted by their start. Of the runs 1-2, 3-6, 4-5 and 6-9, the group has the last
    three. A new group begins wherever a run starts after all earlier runs have ended.
    """
    first, busy_until = 0, float("-inf")
    for position, run in enumerate(runs):
        if start_of(run) > busy_until:
            first = position
        busy_until = max(busy_until, end_of(run))
    return runs[first:]


def run_prefix(task_id: str) -> str | None:
    """Return the start that the ID of a job's task shares with the other tasks of its run."""
    match = TASK_ID.fullmatch(task_id)
    return f"{match[1]}{match[2]}." if match else None


def index_in(text: str, number: int, count: int, field: str) -> int | None:
    """Return the index that NUMBER or NUMBER_INDEX selects in a submission. Raises InvalidValue."""
    given, _, index = text.partition("_")
    offset = int(given) - number
    if not index:
        return offset or None
    if offset or int(index) >= count:
        raise InvalidValue(field, text, f"must be from {number}_0 to {number}_{count - 1}")
    return int(index)
