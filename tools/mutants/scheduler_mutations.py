"""Allocator mutations that `tests.kit.sharing` must detect. Each breaks one sharing rule."""

from __future__ import annotations

from typing import Final, NamedTuple


class Mutation(NamedTuple):
    """A replacement of `old` by `new` in a file of `master/allocator`."""

    name: str
    file: str
    old: str
    new: str

    @property
    def path(self) -> str:
        return f"master/allocator/{self.file}"

    def apply(self, source: str) -> str:
        """Return the mutated source. Raises ValueError unless `old` occurs exactly once."""
        if (count := source.count(self.old)) != 1:
            raise ValueError(
                f"mutation {self.name!r}: {self.old!r} occurs {count} times in {self.path}"
            )
        return source.replace(self.old, self.new)


MUTATIONS: Final = (
    Mutation(
        "the oldest task is killed first",
        "scheduler/prices.py",
        "max(0.0, model.now_s - task.since_s)",
        "1e6 / max(1.0, model.now_s - task.since_s)",
    ),
    Mutation(
        "a gang's cost counts one member",
        "scheduler/prices.py",
        "    for task in unit.tasks:\n        ran_s",
        "    for task in unit.tasks[:1]:\n        ran_s",
    ),
    Mutation(
        "tasks are killed although time limits free as much",
        "scheduler/victims.py",
        "        if unit.is_leaving or ends_in_time:\n",
        "        if ends_in_time:\n            return None\n        if unit.is_leaving:\n",
    ),
    Mutation(
        "victims may be exactly at their share",
        "scheduler/rights.py",
        "node.excess(name) > lost - sizes[name]",
        "node.excess(name) >= lost - sizes[name]",
    ),
    Mutation(
        "claimants may be beyond their share",
        "scheduler/shares.py",
        "{n: self.share.get(n, 0) - self.held.get(n, 0) for n in size}",
        "{n: self.share.get(n, 0) - self.held.get(n, 0) + size[n] for n in size}",
    ),
    Mutation(
        "every task is cheap",
        "scheduler/units.py",
        "CHEAP_S: Final = 60.0",
        "CHEAP_S: Final = 1e9",
    ),
    Mutation(
        "preemptible tasks are not cheap",
        "scheduler/rights.py",
        "is_ripe = unit.is_preemptible or is_young",
        "is_ripe = is_young",
    ),
    Mutation(
        "the fair-share wait never ends",
        "scheduler/rights.py",
        "self._wait.ripe_s(self._model.now_s, patience_s)",
        "math.inf",
    ),
    Mutation(
        "min_ready is ignored",
        "scheduler/rights.py",
        "if not task.unit.service or self._wait.need.service:",
        "if True:",
    ),
    Mutation(
        "services are lost before batch work",
        "scheduler/rights.py",
        "if unit.rank <= ORDINARY or (unit.is_preemptible and not task.unit.service):",
        "if True:",
    ),
    Mutation(
        "a user's work preempts its equals",
        "scheduler/rights.py",
        "if task.unit.priority < need.priority or (",
        "if task.unit.priority <= need.priority or (",
    ),
    Mutation(
        "a guarantee does not preempt",
        "scheduler/rights.py",
        "is_due = self._is_due(unit, pool, self._entitled_s, is_guaranteed=True)",
        "is_due = False",
    ),
    Mutation(
        "offers ignore weights",
        "sorter.py",
        "self._shares.scaled(role.weight)",
        "self._shares.scaled(1.0)",
    ),
    Mutation(
        "shares ignore weights",
        "scheduler/shares.py",
        "round(min(each.weight, 1e12) * RATIO_SCALE)",
        "RATIO_SCALE",
    ),
    Mutation(
        "shares have no user level",
        "scheduler/shares.py",
        'user = (row.user if row is not None else "") or framework_id',
        "user = framework_id",
    ),
    Mutation(
        "offers have no user level",
        "roles.py",
        "return 1 < len(self.users) < len(self.members)",
        "return False",
    ),
    Mutation(
        "a guarantee replaces the share",
        "scheduler/shares.py",
        "if n in parts and parts[n] < floor}",
        "if n in parts}",
    ),
    Mutation(
        "a user's work ignores priorities",
        "scheduler/order.py",
        "return first, -need.priority, not (need.service or need.interactive),",
        "return first, 0, False,",
    ),
    Mutation(
        "interactive work waits its turn",
        "scheduler/order.py",
        "not (need.service or need.interactive)",
        "not need.service",
    ),
    Mutation(
        "GPUs do not count in the order",
        "scheduler/shares.py",
        "if name not in unfair}",
        'if name != "gpus"}',
    ),
    Mutation(
        "fragments protect preemptible work",
        "scheduler/rights.py",
        "yields = unit.is_preemptible and",
        "yields = False and",
    ),
    Mutation(
        "preemptible work yields to anyone",
        "scheduler/rights.py",
        "return lead > (-_EPSILON if is_earlier else _EPSILON)",
        "return True",
    ),
    Mutation(
        "a booking ignores old tasks",
        "scheduler/future.py",
        "elif task.since_s >= gave_up_s:",
        "elif task.since_s >= now_s - 60:",
    ),
    Mutation(
        "a booking loses its place",
        "scheduler/passes.py",
        "        self._serve_bookings()\n",
        "",
    ),
    Mutation(
        "no booking",
        "scheduler/passes.py",
        "self._booker.book(wait, verdict)",
        "pass",
    ),
    Mutation(
        "backfill ignores time limits",
        "scheduler/model.py",
        "return self.now_s + (wait.need.max_task_s or math.inf)",
        "return self.now_s",
    ),
    Mutation(
        "no backfill",
        "scheduler/model.py",
        "return self.now_s + (wait.need.max_task_s or math.inf)",
        "return math.inf",
    ),
    Mutation(
        "work of any length may pause",
        "scheduler/waits.py",
        "(self.need.max_task_s or math.inf) <= MAX_SHORT_LIMIT_S",
        "(self.need.max_task_s or math.inf) <= 2 * MAX_SHORT_LIMIT_S",
    ),
    Mutation(
        "short work never pauses",
        "scheduler/lending.py",
        'if not (self._is_enabled and wait.is_short and "cpus" in wait.size):',
        "if True:",
    ),
    Mutation(
        "pauses have no bound",
        "scheduler/lending.py",
        "longest_loan_s(task.recent_loans, now_s)",
        "longest_loan_s((), now_s)",
    ),
    Mutation(
        "owners within their shares are paused",
        "scheduler/rights.py",
        "    if not is_within or any(node.is_within_guarantee(task.resources.scalars) for node in theirs):\n",
        "    if is_within:\n        return True\n    if not is_within:\n",
    ),
    Mutation(
        "a higher priority never pauses its owner's work",
        "scheduler/rights.py",
        "    if mine[-2] is theirs[-2]:\n        return unit.rank < wait.rank\n",
        "    if mine[-2] is theirs[-2]:\n        return False\n",
    ),
    Mutation(
        "loans end only at their bound",
        "scheduler/lending.py",
        "yield Pause(task.framework_id, task.agent_id, task.task_id, None)",
        "pass",
    ),
    Mutation(
        "limited tasks start into a window",
        "scheduler/windows.py",
        "return ends_s > window.start_s",
        "return now_s >= window.start_s",
    ),
    Mutation(
        "a window keeps out tasks that end before it",
        "scheduler/windows.py",
        "return ends_s > window.start_s",
        "return True",
    ),
    Mutation(
        "a window is open to unlimited tasks until it starts",
        "scheduler/windows.py",
        "now_s >= min(window.closed_s, window.start_s)",
        "now_s >= window.start_s",
    ),
    Mutation(
        "notice for a reservation is given at its start",
        "scheduler/windows.py",
        "w.start_s - notice_s <= now_s < w.end_s",
        "w.start_s <= now_s < w.end_s",
    ),
    Mutation(
        "free GPUs keep nothing",
        "holds.py",
        "if contender.gpu_capable or not free_gpus:",
        "if True:",
    ),
    Mutation(
        "past usage is ignored",
        "past_usage.py",
        "        self.of_owner = by_owner\n",
        "        self.of_owner = by_owner = {}\n",
    ),
)
