"""List the waiting work in the order in which it is expected to start."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from master.allocator.quantities import add
from master.allocator.scheduler.calendar import State
from master.allocator.scheduler.order import Order
from master.allocator.scheduler.passes import Pass
from master.allocator.scheduler.reasons import summarize
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Queued


def queue_of(done: Pass, waits: Sequence[Wait]) -> list[Queued]:
    """List the work with bookings, then the rest in fair-share order, then what cannot start."""
    model, mark, current = done.model, done.model.mark(), set(waits)
    listed = dict.fromkeys(booking.wait for booking in model.bookings)
    # Count each entry as started, so that the users take turns as they will when resources free up.
    for wait in (each for each in listed if done.verdicts[each].future is not None):
        model.count_as_started(wait)
    order = Order(model.policy, (wait for wait in model.policy.waits if wait not in listed))
    while isinstance(item := order.first(), Wait):
        listed[item] = None
        model.count_as_started(item)
        order.advance(is_done=True)
    model.undo(mark)
    return [_entry(done, wait) for wait in listed | dict.fromkeys(waits) if wait in current]


def _entry(done: Pass, wait: Wait) -> Queued:
    reason, verdict = summarize(done, wait), done.verdicts.get(wait)
    entry = Queued(wait.contender.framework_id, wait.need, wait.count, wait.submitted_s, reason)
    if verdict is None:
        return entry
    if (future := verdict.future) is None:
        # Just before the time limits that it waits for, work holds the room instead of a booking.
        units = [each.unit for each in verdict.victims]
        if not units or any(each.cause or each.unit.is_leaving for each in verdict.victims):
            return entry
        ending = [task for unit in units for task in unit.tasks]
        start_s = max(done.model.now_s, *(task.until_s for task in ending))
        return replace(entry, start_s=start_s, is_certain=wait.is_promised, waits_for=ending)
    idle: dict[str, int] = {}
    for booking in done.model.bookings:
        if booking.wait is wait and booking.state is State.FUTURE:
            add(idle, booking.charged)
    if idle.get(wait.main_resource(done.model.policy.view.cluster_total())):
        entry = replace(entry, idle=idle, idle_since_s=wait.booked_s)
    return replace(
        entry, start_s=future.start_s, is_certain=done.is_certain(wait), waits_for=future.waits_for
    )
