"""Read the records of the submissions that a command names, and wait for their results."""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from frameworks.jobs.cli import display
from frameworks.jobs.cli.submissions import tables
from frameworks.jobs.cli.submissions.targets import Target
from mesos_py.base.exit_codes import Exit
from mesos_py.model.run_states import ENDED, RunState

if TYPE_CHECKING:
    from frameworks.jobs.client import JobClient, Submission

_REPORT_INTERVAL_S: Final = 1.0


def _selected(targets: Sequence[Target]) -> dict[int, set[int | None]]:
    """Return the selected indices by submission. None stands for the whole submission."""
    found = defaultdict(set)
    for submission, index in targets:
        found[submission.number].add(index)
    return dict(found)


def narrowed(submissions: list[Submission], targets: Sequence[Target]) -> list[Submission]:
    """Keep only the records of the indices that `targets` select in each submission."""
    selected = _selected(targets)
    for each in submissions:
        if None not in (indices := selected.get(each.number, {None})):
            each.records = [record for record in each.records if record.index in indices]
    return submissions


def read(client: JobClient, targets: Sequence[Target]) -> list[Submission]:
    """Return the submissions with their selected records."""
    return narrowed(client.submissions(_selected(targets)).submissions, targets)


def wait(client: JobClient, targets: Sequence[Target], timeout_s: float | None) -> Exit:
    """Report progress on stderr until all targets have ended, and return the exit code."""
    until_s = time.monotonic() + (math.inf if timeout_s is None else timeout_s)
    code = Exit.OK
    for target in targets:
        try:
            if _follow(client, target, until_s) != RunState.SUCCEEDED:
                code = Exit.NEGATIVE
        except TimeoutError as error:
            display.say(f"--wait-timeout expired: {error}")
            return Exit.TIMED_OUT
    return code


def _follow(client: JobClient, target: Target, until_s: float) -> str:
    """Return the final state of a submission or index. Raises TimeoutError."""
    number, index = target.submission.number, target.only
    title = str(number) if index is None else f"{number}_{index}"
    state, last, warning, said_s = "", "", "", -math.inf
    for each in client.watch(
        [number], records=index is not None, timeout_s=until_s - time.monotonic()
    ):
        part = each if index is None else each.records[index]
        is_new, state = state != part.run_state, part.run_state
        counts = (
            f" ({tables.progress(tables.row_of(each))})" if part is each and each.count > 1 else ""
        )
        text = display.with_message(f"{title}: {state}{counts}", {"message": part.message})
        if text != last and (is_new or time.monotonic() - said_s >= _REPORT_INTERVAL_S):
            last, said_s = text, time.monotonic()
            display.say(text)
        if each.warning and each.warning != warning:
            display.say(f"warning: {(warning := each.warning)}")
        if index is not None and state in ENDED:
            break
    if each.results:
        display.say(f"{number}: {each.results}")
    if state == RunState.FAILED:
        display.say(f"see `mesos-py job submissions {title}` and `mesos-py job logs {title}`")
    return state
