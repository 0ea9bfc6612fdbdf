"""Count an agent's GPUs as work that requires one model sees them.

The ledger has only `gpus`. On an agent with A100s and T4s, work that requires T4s must not wait
for, keep or preempt anything but T4s. Work that accepts any model is charged to no model here: the
agent gives it the models that waiting work requires last.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from master.allocator.quantities import Quantities
from mesos_py.allocation import Tenant
from mesos_py.resources.gpus import has_model
from mesos_py.resources.vector import MILLI

# See `ClusterView.mixed_gpus`.
type Gpus = Sequence[tuple[str, tuple[str, str] | None]]


def limit(
    room: Quantities,
    gpus: Gpus,
    model: str,
    stopped: Iterable[Tenant],
    taken: Iterable[tuple[str, Quantities]],
) -> Quantities:
    """Limit the GPUs in `room` to those of `model` that are free or held by `stopped` tasks.

    `taken` has the required model and the amounts of each booking that comes first.
    """
    own = [(name, holder) for name, holder in gpus if has_model(name, model)]
    leaving = {None, *((each.framework_id, each.task_id) for each in stopped)}
    free = MILLI * sum(holder in leaving for _, holder in own)
    for other, amounts in taken:
        if other and any(has_model(name, other) for name, _ in own):
            free -= amounts.get("gpus", 0)
    return _with_at_most(room, free)


def freed_by(task: Tenant, gpus: Gpus, model: str) -> Quantities:
    """Return what the exit of a task frees for work that requires `model`, which may be empty."""
    key = task.framework_id, task.task_id
    held = [name for name, holder in gpus if holder == key] if model else []
    if not held:
        return task.reusable.scalars
    return _with_at_most(task.reusable.scalars, MILLI * sum(has_model(n, model) for n in held))


def _with_at_most(amounts: Quantities, milli: int) -> Quantities:
    others = {name: each for name, each in amounts.items() if name != "gpus"}
    left = min(amounts.get("gpus", 0), milli)
    return others | {"gpus": left} if left > 0 else others
