"""The phrases that all dry runs share."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from frameworks.jobs.core.api.waits import indices_text
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Attempt
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Submission
from frameworks.jobs.core.submissions.progress import is_out_of_contact
from mesos_py.base.human_units import counted, listed, span
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import shortened

REPEATED: Final = "this request has already been carried out, and would change nothing more"
_MAX_NAME: Final = 60


def title(submission: Submission) -> str:
    return f"{submission.number} ({shortened(submission.name, _MAX_NAME)})"


def part(submission: Submission, indices: Collection[int]) -> str:
    """Name some indices, as in "2 indices (3,7) of submission 41 (train)"."""
    whole = f"submission {title(submission)}"
    if len(indices) == submission.count:
        return whole if submission.count == 1 else f"all {submission.count} indices of {whole}"
    text = listed([indices_text([each]) for each in index_sets.to_ranges(index_sets.of(indices))])
    if array := (submission.details or {}).get("array"):
        whole += f" (counted from 0, not by the Slurm task IDs {shortened(array, _MAX_NAME)})"
    if len(indices) == 1:
        return f"index {text} of {whole}"
    return f"{len(indices)} indices ({text}) of {whole}"


def hosts_of(tasks: Iterable[Attempt]) -> str:
    return listed(sorted({agent_name(each.host) for each in tasks}))


def stopped_tasks(s: State, tasks: Iterable[Attempt]) -> list[str]:
    """Describe the tasks that a change stops, and how much work they have done."""
    live = [each for each in tasks if not each.stopping]
    absent = [each for each in live if is_out_of_contact(s, each)]
    lines = []
    if present := [each for each in live if not is_out_of_contact(s, each)]:
        lines.append(f"it would stop {_where(present)}, {_age(s, present)}")
    if absent:
        lines.append(f"it could stop {_where(absent)} only once contact with the agent returns")
    return lines


def _where(tasks: Sequence[Attempt]) -> str:
    return f"{counted(len(tasks), 'task')} on {hosts_of(tasks)}"


def _age(s: State, tasks: Sequence[Attempt]) -> str:
    which = "which" if len(tasks) == 1 else "of which the oldest"
    return f"{which} started {span(s.now.wall_s - min(e.start_s for e in tasks))} ago"


def abandoned_tasks(lost: Sequence[Attempt]) -> list[str]:
    """Describe the unreachable tasks that a change stops waiting for."""
    risk = "an unreachable task cannot be stopped, so it may still run beside its replacement"
    return [f"it would give up {_where(lost)}; {risk}"] if lost else []
