"""Predict what happens to the submissions that wait for cancelled work."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from frameworks.jobs.core.api.previews.texts import title
from frameworks.jobs.core.api.submissions.queries import may_view
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Submission
from frameworks.jobs.core.submissions.progress import ENDED, Progress
from mesos_py.base.human_units import counted, listed
from mesos_py.security.caller import Caller


def unfinished(s: State, submission: Submission) -> int:
    """Return the bit set of a submission's indices that have not ended."""
    state_of = Progress(s, submission).last_known_state_of
    return index_sets.of(i for i in range(submission.count) if state_of(i) not in ENDED)


def describe(s: State, caller: Caller, ending: Mapping[Submission, int]) -> list[str]:
    """Describe the effect on other submissions if some indices end without success.

    `ending` has the bit set of those indices for each submission. The rules are those of
    `submissions.conditions`.
    """
    children = defaultdict(list)
    for number in sorted(s.ledger.unfinished):
        for parent_number, index, outcome in s.ledger.all[number].after:
            children[parent_number].append((s.ledger.all[number], index, outcome))
    cancelled: dict[Submission, None] = {}
    released: dict[Submission, None] = {}
    queue = list(ending.items())
    for parent, indices in queue:
        has_survivors = bool(children[parent.number] and unfinished(s, parent) & ~indices)
        for child, index, outcome in children[parent.number]:
            is_affected = index is None or index_sets.has(indices, index)
            if not is_affected or child in ending or child in cancelled:
                continue
            if outcome == "success":
                cancelled[child] = None
                queue.append((child, unfinished(s, child)))
            elif index is not None or not has_survivors:
                released[child] = None
    lines = []
    if cancelled:
        lines.append(
            f"it would also cancel the work that depends on it: {_names(caller, cancelled)}"
        )
    if freed := [each for each in released if each not in cancelled]:
        lines.append(f"this work would stop waiting for it: {_names(caller, freed)}")
    return lines


def _names(caller: Caller, found: Iterable[Submission]) -> str:
    everyone = list(found)
    names = [title(each) for each in everyone if may_view(caller, each.owner, each.user)]
    hidden = len(everyone) - len(names)
    others = f"{counted(hidden, 'submission')} that you may not view" if hidden else ""
    return ", and ".join(filter(None, (listed(names), others)))
