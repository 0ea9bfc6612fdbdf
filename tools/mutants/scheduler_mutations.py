"""Allocator mutations that the tests must detect. Each breaks one sharing rule."""

from __future__ import annotations

from typing import Final, NamedTuple


class Mutation(NamedTuple):
    """A replacement of `old` by `new` in a file of `master/allocator`.

    Attributes:
        test: The test that must fail, if the quick seeds accept the mutant's schedule. Without one,
            the mutation must break an invariant of `tests.kit.sharing`.
    """

    name: str
    file: str
    old: str
    new: str
    test: str = ""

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


def _unit(module: str, name: str) -> str:
    return f"tests/unit/master/allocator/scheduler/test_{module}.py::test_{name}"


def _example(name: str) -> str:
    return f"tests/property/sharing/test_examples.py::test_{name}"


MUTATIONS: Final = (
    # Caught by the quick seeds
    Mutation(
        "min_ready is ignored",
        "scheduler/rights.py",
        "if not task.unit.service or self._wait.need.service:",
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
        "work of any length may pause",
        "scheduler/waits.py",
        "(self.need.max_task_s or math.inf) <= MAX_SHORT_LIMIT_S",
        "(self.need.max_task_s or math.inf) <= 2 * MAX_SHORT_LIMIT_S",
    ),
    Mutation(
        "pauses have no bound",
        "scheduler/lending.py",
        "longest_loan_s(task.recent_loans, now_s)",
        "longest_loan_s((), now_s)",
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
        "a fair share preempts any work",
        "scheduler/rights.py",
        "if terms.is_prompt or self._has_notice(unit):\n            return True",
        "if True:\n            return True",
    ),
    Mutation(
        "a distant booking idles resources",
        "scheduler/future.py",
        "if not verdict.is_near:",
        "if False:",
    ),
    Mutation(
        "a certain booking idles nothing until it is near",
        "scheduler/future.py",
        "return not search.is_guess or search.start_s <=",
        "return search.start_s <=",
    ),
    Mutation(
        "an estimate is promised",
        "scheduler/future.py",
        "first.is_certain and self._may_promise(",
        "self._may_promise(",
    ),
    Mutation(
        "a restart forgets the places",
        "scheduler/waits.py",
        "self._restore(self.restored.pop())",
        "self.restored.pop()",
    ),
    Mutation(
        "preemptible work leaves kept resources idle",
        "work.py",
        "return need.preemptible and options.victims != OFF",
        "return False",
    ),
    Mutation(
        "any work uses kept resources",
        "work.py",
        "return need.preemptible and options.victims != OFF",
        "return True",
    ),
    Mutation(
        "preemptible work does not yield to a booking",
        "scheduler/rights.py",
        "if is_first and yields_to_booking(self._model, wait, unit) and",
        "if False and",
    ),
    Mutation(
        "any work takes what a guarantee keeps",
        "allowance.py",
        "- {Rule.GUARANTEE} if work.is_guest else",
        "- {Rule.GUARANTEE} if True else",
    ),
    # Caught by a named test
    Mutation(
        "the oldest task is killed first",
        "scheduler/prices.py",
        "max(0.0, model.now_s - task.since_s)",
        "1e6 / max(1.0, model.now_s - task.since_s)",
        _unit("victims", "default_cost_of_a_victim_is_its_size_times_its_age"),
    ),
    Mutation(
        "a gang's cost counts one member",
        "scheduler/prices.py",
        "    for task in unit.tasks:\n        ran_s",
        "    for task in unit.tasks[:1]:\n        ran_s",
        _unit("victims", "cost_of_a_gang_is_the_sum_of_its_members"),
    ),
    Mutation(
        "tasks are killed although time limits free as much",
        "scheduler/victims.py",
        "        if unit.is_leaving or ends_in_time:\n",
        "        if ends_in_time:\n            return None\n        if unit.is_leaving:\n",
        _unit("victims", "only_what_time_limits_do_not_free_is_preempted"),
    ),
    Mutation(
        "victims may be exactly at their share",
        "scheduler/rights.py",
        "node.excess(name) > lost - sizes[name]",
        "node.excess(name) >= lost - sizes[name]",
        _unit("rights", "priority_preempts_protected_work_at_once_but_not_below_its_share"),
    ),
    Mutation(
        "claimants may be beyond their share",
        "scheduler/shares.py",
        "{n: self.share.get(n, 0) - self.held.get(n, 0) for n in size}",
        "{n: self.share.get(n, 0) - self.held.get(n, 0) + size[n] for n in size}",
        _unit("rights", "remainder_of_a_share_does_not_take_a_victim_below_its_share"),
    ),
    Mutation(
        "services are lost before batch work",
        "scheduler/rights.py",
        "if unit.rank <= ORDINARY:",
        "if True:",
        _example("fair_share_spares_a_service_while_its_owner_runs_batch_work"),
    ),
    Mutation(
        "offers ignore weights",
        "sorter.py",
        "self._shares.scaled(role.weight)",
        "self._shares.scaled(1.0)",
        "tests/unit/master/allocator/test_sorter.py::test_weights_divide_the_shares_of_roles",
    ),
    Mutation(
        "shares have no user level",
        "scheduler/shares.py",
        'user = (row.user if row is not None else "") or framework_id',
        "user = framework_id",
        _unit("shares", "more_frameworks_get_a_user_no_larger_share"),
    ),
    Mutation(
        "offers have no user level",
        "roles.py",
        "return 1 < len(self.users) < len(self.members)",
        "return False",
        _unit("order", "free_resources_go_to_the_user_that_holds_less_and_not_to_a_new_framework"),
    ),
    Mutation(
        "a guarantee replaces the share",
        "scheduler/shares.py",
        "if n in parts and parts[n] < floor}",
        "if n in parts}",
        _unit("shares", "guarantee_is_a_floor_under_the_weighted_share"),
    ),
    Mutation(
        "a user's work ignores priorities",
        "scheduler/order.py",
        "return first, -need.priority, not (need.service or need.interactive),",
        "return first, 0, False,",
        _unit("order", "users_work_goes_by_priority_then_services_then_age"),
    ),
    Mutation(
        "interactive work waits its turn",
        "scheduler/order.py",
        "not (need.service or need.interactive)",
        "not need.service",
        _example("interactive_job_starts_before_its_users_earlier_batch_job"),
    ),
    Mutation(
        "GPUs do not count in the order",
        "scheduler/shares.py",
        "if name not in unfair}",
        'if name != "gpus"}',
        _example("freed_gpu_goes_to_the_user_who_holds_fewer_gpus_but_more_cpus"),
    ),
    Mutation(
        "fragments protect preemptible work",
        "scheduler/rights.py",
        "yields = unit.is_preemptible and",
        "yields = False and",
        _unit("rights", "remainder_of_a_share_preempts_only_preemptible_work"),
    ),
    Mutation(
        "no backfill",
        "scheduler/model.py",
        "return self.now_s + (wait.need.max_task_s or math.inf)",
        "return math.inf",
        _unit("bookings", "need_backfills_only_if_its_time_limit_ends_by_the_booked_start"),
    ),
    Mutation(
        "short work never pauses",
        "scheduler/lending.py",
        'if not (self._is_enabled and wait.is_short and "cpus" in wait.size):',
        "if True:",
        _unit("lending", "burst_borrows_no_more_than_its_share"),
    ),
    Mutation(
        "owners within their shares are paused",
        "scheduler/rights.py",
        "    if not is_within or any(node.is_within_guarantee(task.resources.scalars) for node in theirs):\n",
        "    if is_within:\n        return True\n    if not is_within:\n",
        _example("short_work_pauses_only_a_user_who_is_above_the_share"),
    ),
    Mutation(
        "a higher priority never pauses its owner's work",
        "scheduler/rights.py",
        "    if mine[-2] is theirs[-2]:\n        return unit.rank < wait.rank\n",
        "    if mine[-2] is theirs[-2]:\n        return False\n",
        _unit("lending", "own_task_is_paused_only_for_a_higher_priority"),
    ),
    Mutation(
        "free GPUs keep nothing",
        "holds.py",
        "if contender.gpu_capable or not free_gpus:",
        "if True:",
        _unit("placing", "cpu_work_is_offered_what_the_free_gpus_do_not_keep"),
    ),
    Mutation(
        "past usage is ignored",
        "past_usage.py",
        "        self.of_owner = by_owner\n",
        "        self.of_owner = by_owner = {}\n",
        _unit("past_usage", "free_cpus_are_divided_so_that_current_plus_past_usage_is_equal"),
    ),
    Mutation(
        "preemptible work yields to anyone",
        "scheduler/rights.py",
        "return lead > _EPSILON",
        "return True",
        _unit("rights", "remainder_of_a_share_does_not_take_a_victim_below_its_share"),
    ),
    Mutation(
        "the fair-share wait never ends",
        "scheduler/rights.py",
        "self._has_come(self._entitled_s + wait_s)",
        "False",
        _unit("long_waits", "fair_share_wait_preempts_a_task_however_close_it_is_to_its_limit"),
    ),
    Mutation(
        "a long wait brings no booking nearer",
        "scheduler/future.py",
        "_NEAR_PART: Final = 1 / 20",
        "_NEAR_PART: Final = 0",
        _unit("long_waits", "near_start_grows_to_a_twentieth_of_the_time_since_submission"),
    ),
    Mutation(
        "preemptible work books beyond its share",
        "scheduler/future.py",
        "        if verdict.is_exposed:\n",
        "        if False:\n",
        _unit("long_waits", "preemptible_work_beyond_its_share_books_nothing"),
    ),
    Mutation(
        "a start is promised into a window",
        "scheduler/future.py",
        "any(self._windows_change(wait, each) for each in bookings)",
        "False",
        _unit(
            "long_waits",
            "no_start_is_promised_for_a_time_at_which_the_task_would_run_into_maintenance",
        ),
    ),
    Mutation(
        "earlier preemptible work yields to a booking",
        "scheduler/rights.py",
        "unit.since_s > wait.lends_s and unit.is_preemptible",
        "wait.lends_s < math.inf and unit.is_preemptible",
        _example("booking_preempts_nothing_if_earlier_preemptible_work_is_also_in_its_way"),
    ),
    Mutation(
        "preemptible work runs into maintenance",
        "scheduler/windows.py",
        "if is_guest and window.role:",
        "if is_guest:",
        _unit("guests", "preemptible_work_stays_within_its_limit_and_out_of_maintenance"),
    ),
    Mutation(
        "shares ignore weights",
        "scheduler/shares.py",
        "round(min(each.weight, 1e12) * RATIO_SCALE)",
        "RATIO_SCALE",
        _unit("shares", "fair_guarantee_divides_each_resource_by_role_weight"),
    ),
    Mutation(
        "a window keeps out tasks that end before it",
        "scheduler/windows.py",
        "return ends_s > window.start_s",
        "return True",
        _unit("windows", "limited_task_starts_only_if_it_ends_before_the_window"),
    ),
    Mutation(
        "an estimated booking never idles resources",
        "scheduler/future.py",
        "return not search.is_guess or search.start_s <= self._near_until_s(wait)",
        "return not search.is_guess",
        _unit("long_waits", "booking_opens_by_itself_once_the_running_task_is_four_hours_old"),
    ),
    Mutation(
        "a fair share spares preemptible work",
        "scheduler/rights.py",
        "is_ripe = unit.is_preemptible or self._has_come(",
        "is_ripe = self._has_come(",
        _example("fair_share_preempts_preemptible_work_for_a_new_user"),
    ),
    Mutation(
        "a small task gives up its promised start",
        "scheduler/passes.py",
        "if wait.is_about_to_launch or wait.is_promised:",
        "if wait.is_about_to_launch:",
        _example("promised_small_task_starts_before_a_later_one_of_a_role_that_holds_less"),
    ),
    Mutation(
        "the fair-share wait ends at once",
        "scheduler/rights.py",
        "self._has_come(self._entitled_s + wait_s)",
        "True",
        _unit(
            "reasons", "reason_gives_the_remaining_wait_if_preemption_will_overcome_fragmentation"
        ),
    ),
)
