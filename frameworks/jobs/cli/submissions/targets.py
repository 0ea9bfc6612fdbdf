"""Resolve command-line arguments to jobs and submissions. The functions raise MesosPyError."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeVar

from frameworks.jobs.protocol import job_path
from mesos_py.base.human_units import listed
from mesos_py.cli import work
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.model.work_names import NUMBER, Work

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


def find_all(
    client: JobClient,
    texts: Iterable[str],
    field: str = "NUMBER",
    *,
    live: bool = False,
    changes: bool = False,
) -> list[Target]:
    """Look up the submissions that command-line arguments name, each one once.

    With `live`, a name means only those that have not ended, if there are any. With `changes`, the
    error for a named job says how to stop that job.
    """
    found = {}
    for text in texts:
        for each in load(client, _submissions(client, text, field, live=live, changes=changes)):
            found[each.submission.number, each.only] = each
    return list(found.values())


def find(
    client: JobClient,
    text: str,
    field: str = "NUMBER",
    *,
    live: bool = False,
    changes: bool = False,
) -> Target:
    """Look up one submission like `find_all`. Raises Conflict if `text` names several."""
    works = _submissions(client, text, field, live=live, changes=changes)
    return load(client, [work.only(works, text)])[0]


def _submissions(
    client: JobClient, text: str, field: str, *, live: bool, changes: bool
) -> Sequence[Work]:
    try:
        found = work.resolve(client.request, text, live=live, kind="submission")
    except InvalidValue as error:
        raise InvalidValue(field, error.value, error.reason) from None
    if works := [each for each in found.works if each.number is not None]:
        return works
    raise work.not_found("submission", text, found, _why_missing(client, text, changes=changes))


def _why_missing(client: JobClient, text: str, *, changes: bool) -> str:
    if match := NUMBER.fullmatch(text):
        # This raises Unavailable if the registry is lost, and the submission may exist after all.
        client.submissions([int(match[1])], records=False)
    if match := re.fullmatch(r"([0-9]+)_\[?([0-9]+[-,][-,0-9]+)]?", text):
        return f"to cancel or requeue several indices, write `{match[1]} --index {match[2]}`"
    for each in work.resolve(client.request, text, kind="job").works:
        advice = "to stop it, use `mesos-py job stop" if changes else "see `mesos-py job status"
        return f"is a named job, not a submission; {advice} {each.job}`"
    # Work that the caller may not view gets the same answer as work that does not exist.
    return "you have no such submission"


def load(client: JobClient, works: Sequence[Work]) -> list[Target]:
    """Load the submissions of resolved work."""
    by_number = {each.number: each for each in works if each.number is not None}
    targets = []
    for submission in client.submissions(by_number, records=False).submissions:
        found = by_number.pop(submission.number)
        is_whole = found.match == "task" and submission.count == 1
        targets.append(Target(submission, None if is_whole else found.only))
    if by_number:
        raise NotFound("submission", str(min(by_number)), "is no longer stored")
    return targets


def resolve(client: JobClient, text: str) -> Sequence[Work]:
    """Look up a job, or the submissions of a name.

    An unknown name is returned as a job's name, so that the jobs API can say why it is missing.
    """
    found = work.resolve(client.request, text, kind="job")
    if found.works:
        return found.works
    if NUMBER.fullmatch(text):
        raise NotFound("submission", text, _why_missing(client, text, changes=False))
    if found.namesakes:
        raise work.not_found("job", text, found, "not found")
    job_path(text)  # Validates the name.
    return [Work("job", text)]


def job_name(client: JobClient, text: str, *, changes: bool = False) -> str:
    """Return the job's name, for a command that reads or changes a whole job."""
    found = work.only(resolve(client, text), text)
    if found.job is None and found.match != "job":
        raise NotFound("job", text, f"not found; see `mesos-py job submissions {found.number}`")
    if changes and found.only is not None and found.instances > 1:
        raise InvalidValue("NAME", text, f"is one index; name the whole job, {found.job}")
    return found.job or text


def dependencies(client: JobClient, values: Iterable[str]) -> list[Dependency]:
    """Convert the values of --after."""
    from frameworks.jobs.client import Dependency

    found: list[Dependency] = []
    for value in values:
        given, _, text = value.rpartition(":")
        outcome = next((each for each in _OUTCOMES if each == (given or "success")), None)
        if outcome is None:
            raise InvalidValue("--after", value, "the outcome must be success, failure or any")
        try:
            parents = find_all(client, [text], "--after")
        except NotFound as error:
            raise InvalidValue("--after", value, f"names no submission: {error.reason}") from None
        if outcome == "failure" and len(parents) > 1:
            # All dependencies must be met, so this would wait for every one of the runs to fail.
            numbers = listed([str(each.submission.number) for each in parents])
            raise InvalidValue("--after", value, f"names the submissions {numbers}; choose one")
        found += (Dependency(each.submission.number, outcome, each.only) for each in parents)
    return found


def source(client: JobClient, text: str) -> Dependency:
    """Convert the value of --from."""
    from frameworks.jobs.client import Dependency

    try:
        found = find(client, text, "--from")
    except NotFound as error:
        raise InvalidValue("--from", text, f"names no submission: {error.reason}") from None
    return Dependency(found.submission.number, index=found.only)
