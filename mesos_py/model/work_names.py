"""The request and reply with which a client asks the job scheduler what a name means."""

from __future__ import annotations

import re
from typing import Final, Literal, NamedTuple

from mesos_py.errors import InvalidValue

RESOLVE_PATH: Final = "/jobs:resolve"
# NUMBER or NUMBER_INDEX.
NUMBER: Final = re.compile(r"([1-9][0-9]{0,11})(?:_([0-9]{1,9}))?")
# The ID of a job's task. The groups are the job's task prefix, the run and the index.
TASK_ID: Final = re.compile(r"(.+\.[0-9a-f]{8}\.)([0-9]{1,12})\.([0-9]{1,12})\.[0-9a-f]+")
JOB_FRAMEWORK_ID: Final = re.compile(r"jobs-[0-9a-f]{16}")
# The task label that holds the number of the task's submission.
SUBMISSION_LABEL: Final = "mesos_py.submission"


class Work(NamedTuple):
    """The job or submission that a name means.

    Attributes:
        match: Whether the text is a job's name, a number, a task's ID or a submission's name.
        job: The job's name, or None if the job has been deleted.
        number: The number of the submission, if the work is one.
        only: The index that the text selects, if any.
        instances: The number of indices, gang members or instances.
        task_prefix: The start of the IDs of the work's tasks.
        hides: An unambiguous name of another user's work that the text also matches.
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
    submit_time: float = 0.0
    hides: str | None = None

    @property
    def is_guess(self) -> bool:
        """Whether the text only matches the name of another user's submission."""
        return self.match == "name" and not self.is_own

    def selection(self, option: int | None) -> int | None:
        """Return the index in the text, or else the value of --index. Raises InvalidValue."""
        if option is not None and self.only is not None:
            raise InvalidValue("--index", option, f"the name already selects index {self.only}")
        return option if self.only is None else self.only


def index_in(text: str, number: int, count: int, field: str) -> int | None:
    """Return the index that NUMBER or NUMBER_INDEX selects in a submission. Raises InvalidValue."""
    given, _, index = text.partition("_")
    offset = int(given) - number
    if not index:
        return offset or None
    if offset or int(index) >= count:
        raise InvalidValue(field, text, f"must be from {number}_0 to {number}_{count - 1}")
    return int(index)
