"""Resolve command-line arguments to jobs and submissions. The functions raise MesosPyError."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeVar

from frameworks.jobs.protocol import job_path
from mesos_py.cli import work
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.model.work_names import NUMBER, Work, index_in

if TYPE_CHECKING:
    from frameworks.jobs.client import Dependency, JobClient, Submission

_Given = TypeVar("_Given", int, str)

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


def find(
    client: JobClient,
    text: str,
    field: str = "NUMBER",
    *,
    live: bool = False,
    changes: bool = False,
) -> Target:
    """Look up the submission that a command-line argument names.

    With `live`, a name prefers a submission that has not ended. With `changes`, a name must not
    select another user's submission.
    """
    if match := NUMBER.fullmatch(text):
        # Only a submission will do, so ignore a job whose name is this number.
        if not (listed := client.submissions([int(match[1])], records=False).submissions):
            raise NotFound("submission", text, _why_missing(client, text))
        submission = listed[0]
        return Target(submission, index_in(text, submission.number, submission.count, field))
    found = work.resolve(client.request, text, live=live, kind="submission")
    if found is None or found.number is None:
        raise NotFound("submission", text, _why_missing(client, text))
    if changes:
        work.require_certain(found, text)
    return target_of(client, found)


def _why_missing(client: JobClient, text: str) -> str:
    if match := re.fullmatch(r"([0-9]+)_\[?([0-9]+[-,][-,0-9]+)]?", text):
        return f"to cancel or requeue several indices, write `{match[1]} --index {match[2]}`"
    if (found := work.resolve(client.request, text)) and found.job:
        return f"is a named job, not a submission; to stop it, use `mesos-py job stop {found.job}`"
    # Work that the caller may not view gets the same answer as work that does not exist.
    return "you have no such submission"


def target_of(client: JobClient, found: Work) -> Target:
    """Load the submission of resolved work."""
    assert found.number is not None
    submission = client.submission(found.number, records=False)
    is_whole = found.match == "task" and submission.count == 1
    return Target(submission, None if is_whole else found.only)


def resolve(client: JobClient, text: str, *, live: bool = False, changes: bool = False) -> Work:
    """Look up a job or submission. The options are those of `find`.

    An unknown name is returned as a job's name, so that the jobs API can say why it is missing.
    """
    if (found := work.resolve(client.request, text, live=live)) is None:
        if NUMBER.fullmatch(text):
            # Let the submissions API raise the error: it is Unavailable if the registry is lost.
            find(client, text)
        job_path(text)  # Validates the name.
        return Work("job", text)
    if changes:
        work.require_certain(found, text)
    return found


def job_name(client: JobClient, text: str, *, changes: bool = False) -> str:
    """Return the job's name, for a command that reads or changes a whole job."""
    found = resolve(client, text, changes=changes)
    if found.job is None and found.match != "job":
        raise NotFound("job", text, f"not found; see `mesos-py job submissions {found.number}`")
    if changes and found.only is not None and found.instances > 1:
        raise InvalidValue("NAME", text, f"is one index; name the whole job, {found.job}")
    return found.job or text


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
            submission, index = find(client, text, "--after", changes=True)
        except NotFound:
            raise InvalidValue("--after", value, "names no submission") from None
        found.append(Dependency(submission.number, outcome, index))
    return found
