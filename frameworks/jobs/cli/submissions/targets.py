"""Resolve command-line arguments to submissions. The functions raise MesosPyError."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeVar

from frameworks.jobs.protocol import job_path
from mesos_py.errors import InvalidValue, NotFound, UnsupportedProtocol

if TYPE_CHECKING:
    from frameworks.jobs.client import Dependency, JobClient, Submission

_Given = TypeVar("_Given", int, str)

_NUMBER: Final = re.compile(r"([1-9][0-9]{0,11})(?:_([0-9]{1,9}))?")
_OUTCOMES: Final[tuple[Literal["success", "failure", "any"], ...]] = ("success", "failure", "any")


class Target(NamedTuple):
    """The submission that an argument names. `only` is the index that it selects, if any.

    The submission is loaded without the records of its indices.
    """

    submission: Submission
    only: int | None

    def selection(self, option: _Given | None) -> _Given | int | None:
        """Return the index in the command's argument, or else `option`, the value of --index.

        Raises InvalidValue if both are given.
        """
        if option is not None and self.only is not None:
            reason = f"the number already selects index {self.only} of {self.submission.number}"
            raise InvalidValue("--index", option, reason)
        return option if self.only is None else self.only


def find(client: JobClient, text: str, field: str = "NUMBER") -> Target:
    """Look up the submission that a command-line argument names.

    `text` is NUMBER, NUMBER_INDEX, the number assigned to one index, or the name of the
    submission's job.
    """
    if (match := _NUMBER.fullmatch(text)) is None:
        if not (named := client.submissions(job=text, records=False).submissions):
            raise NotFound("submission", text)
        return Target(named[-1], None)
    found = client.submission(int(match[1]), records=False)
    offset = int(match[1]) - found.number
    if match[2] is None:
        return Target(found, offset or None)
    if offset or int(match[2]) >= found.count:
        reason = f"must be from {found.number}_0 to {found.number}_{found.count - 1}"
        raise InvalidValue(field, text, reason)
    return Target(found, int(match[2]))


def unless_job(client: JobClient, name: str) -> Target | None:
    """Return the submission with the number `name`, unless a job has that name."""
    if _NUMBER.fullmatch(name):
        try:
            client.request("GET", job_path(name), {"limit": "0"})
        except NotFound:
            with contextlib.suppress(UnsupportedProtocol):
                return find(client, name, "NAME")
    return None


def dependencies(client: JobClient, values: Iterable[str]) -> list[Dependency]:
    """Convert the values of --after."""
    from frameworks.jobs.client import Dependency

    found = []
    for value in values:
        given, _, text = value.rpartition(":")
        outcome = next((each for each in _OUTCOMES if each == (given or "success")), None)
        if outcome is None:
            raise InvalidValue("--after", value, "the outcome must be success, failure or any")
        try:
            submission, index = find(client, text, "--after")
        except NotFound:
            raise InvalidValue("--after", value, "names no submission") from None
        found.append(Dependency(submission.number, outcome, index))
    return found
