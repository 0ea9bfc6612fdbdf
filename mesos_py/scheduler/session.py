"""The I/O-free protocol state of a scheduler.

The caller opens a stream and writes `opening()`. It passes incoming events to `receive`, writes the
batches from `take_calls`, delivers `take_items` in order, and calls `lost` when the stream ends.
One session spans all reconnects:

- Offers expire with their subscription. A launch on an expired offer fails locally, with the status
  that the master would have sent.
- A launch that may have been lost is reconciled until an update for the task arrives.
- Kills are resent until the task is known to have ended.
- Acknowledgements and reconciliations are queued while disconnected. Reconciliations that may have
  been lost are resent (see `unconfirmed_calls`), as are unanswered ones with `until_answered`.
- Needs, suppressed roles and filters are resent on each subscription (see `preferences`).
- The cell is watched again on each subscription, and commits without a final result are resent.
- A duplicate of an acknowledged update is acknowledged again but not delivered.

A standby neither sends nor queues calls, because promotion may come weeks later, when a queued kill
could hit a different task. Its pending and new calls get REFUSED, and its launches fail as above.
Its acknowledgements are dropped, because the agent resends updates to the active instance.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from mesos_py.base.clock import Clock
from mesos_py.cell.session import CellSession
from mesos_py.cell.view import CellView
from mesos_py.errors import (
    Forbidden,
    InvalidResources,
    InvalidValue,
    MesosPyError,
    Unavailable,
    UnsupportedProtocol,
)
from mesos_py.model.task_states import TERMINAL
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler import local_updates, needs, validation
from mesos_py.scheduler.kinds import KEPT, SHOWN, STATE
from mesos_py.scheduler.offers import OfferBook
from mesos_py.scheduler.preferences import Wants
from mesos_py.scheduler.reconciliation import Reconciliation
from mesos_py.scheduler.tasks import News, TaskBook
from mesos_py.scheduler.unconfirmed_calls import Written
from mesos_py.transport import rpc
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1.cell_pb2 import Commit, CommitResult, Rejection, Watch
from mesos_py.v1.types_pb2 import (
    Filters,
    FrameworkInfo,
    Offer,
    OfferID,
    Request,
    Resource,
    TaskInfo,
    TaskStatus,
)

Call = pb.Call
Event = pb.Event

# Leave space for the batch envelope around the largest call.
MAX_CALL_BYTES: Final = rpc.MAX_MESSAGE_BYTES - 64 * 1024
BATCH_CALLS: Final = 10_000
BATCH_BYTES: Final = 4 * 1024 * 1024
# Maximum number of calls queued while disconnected. Further calls raise, except that
# acknowledgements are dropped because the agent resends the update.
MAX_KEPT: Final = 100_000
RECONCILE_AT_ONCE: Final = 1_000
# Mesos DEFAULT_HEARTBEAT_INTERVAL, used if the master reports no interval.
DEFAULT_HEARTBEAT_S: Final = 15.0

_BASE_CALL_BYTES: Final = 256
_STANDBY_REASON: Final = "this instance is a standby; another instance of the framework is active"


@dataclass(frozen=True, slots=True)
class Disconnected:
    """Notification that the connection to the master was lost and is being re-established."""

    reason: str


type Item = pb.Event | Disconnected


class SchedulerSession:
    """A scheduler's offers, pending calls and undelivered events. The owner must lock around it."""

    def __init__(
        self,
        framework: FrameworkInfo,
        *,
        clock: Clock,
        client: str,
        instance: str,
        implicit_acknowledgements: bool = True,
        standby: bool = False,
        max_call_bytes: int = MAX_CALL_BYTES,
    ) -> None:
        # Leave half of the limit for offer filters.
        validation.checked_size("framework", framework.ByteSize(), max_call_bytes // 2)
        self.wants = Wants(framework)
        self.offers = OfferBook()
        # Mutually exclusive: active or standby.
        self.subscribed = False
        self.standing_by = False
        # Whether this instance was active, not a standby, when last connected.
        self.was_active = False
        self.heartbeat_s = DEFAULT_HEARTBEAT_S
        self.guaranteed_share: Resources = EMPTY
        # The error that rules out resubscribing.
        self.fatal: MesosPyError | None = None
        # Once closed, calls are ignored.
        self.closed = False
        self.tearing_down = False
        self.ignored = 0
        self._standby = standby
        # Whether the framework's settings changed after the last SUBSCRIBE was built.
        self._settings_changed = False
        self._clock = clock
        self._client = client
        # Lets the master distinguish this process from other instances of the framework.
        self._instance = instance
        self._attempts = 0
        self._max_call_bytes = max_call_bytes
        self._outgoing: deque[tuple[pb.Call, int]] = deque()
        self._items: list[Item] = []
        self._unconfirmed = Written()
        self._reconciliation = Reconciliation()
        self._tasks = TaskBook(implicit_acknowledgements)
        self._heartbeats = 0
        self._cell = CellSession()
        self._transactions = 0

    @property
    def framework_id(self) -> str:
        return self.wants.framework_id

    @property
    def linked(self) -> bool:
        """Whether a master has accepted this instance, as active or standby."""
        return self.subscribed or self.standing_by

    @property
    def writable(self) -> bool:
        """Whether `take_calls` would return a batch."""
        return self.subscribed and bool(self._outgoing)

    # ---- The stream ---------------------------------------------------------

    def opening(self) -> pb.Calls:
        """Return the SUBSCRIBE call that starts a new stream."""
        self._attempts += 1
        subscribe = self.wants.subscribe(self._client)
        subscribe.instance, subscribe.attempt = self._instance, self._attempts
        if self._standby:
            subscribe.standby, subscribe.was_active = True, self.was_active
        self._settings_changed = False
        call = self._call(Call.SUBSCRIBE, subscribe=subscribe)
        return pb.Calls(calls=[call])

    def receive(self, events: Iterable[pb.Event]) -> None:
        for event in events:
            kind = event.type
            if kind == Event.UPDATE:
                if self._receive_update(event.update.status):
                    self._items.append(event)
            elif kind == Event.HEARTBEAT:
                self._heartbeat()
            elif kind == Event.SUBSCRIBED:
                self._receive_subscribed(event)
            elif kind == Event.STANDBY:
                self._receive_standby(event)
            elif kind == Event.ERROR:
                self.fatal = local_updates.fatal_error(event.error)
            elif kind == Event.REFUSED and (error := self._fatal_error_of(event.refused)):
                self.fatal = error
            elif kind == Event.CELL:
                self._receive_cell(event)
            elif kind == Event.COMMIT_RESULT:
                self._receive_result(event)
            elif kind in SHOWN:
                self._track_event(event)
                self._items.append(event)
            else:
                # An unknown event type from a newer protocol version.
                self.ignored += 1

    def lost(self, reason: str) -> None:
        """Handle a closed or failed stream: invalidate offers, and requeue or fail pending
        calls.
        """
        was_linked = self.linked
        self.subscribed = self.standing_by = False
        self.offers.lose_all("its subscription has ended")
        self._tasks.lost()
        self._cell.replica.ready = False
        to_resend = self._unconfirmed.lost(self._clock.now().monotonic_s, self._items)
        waiting, self._outgoing = [*to_resend, *self._outgoing], deque()
        for call, size in waiting:
            if not self.tearing_down:
                self._queue_or_fail(
                    call, size, "the connection to the master was lost", requeued=True
                )
        if was_linked and self.fatal is None:
            self._items.append(Disconnected(reason))

    def take_calls(
        self, max_calls: int = BATCH_CALLS, max_bytes: int = BATCH_BYTES
    ) -> pb.Calls | None:
        """Remove and return the next batch of calls to write, or None if there is none."""
        if not self.writable:
            return None
        batch: list[pb.Call] = []
        total, now_s = 0, self._clock.now().monotonic_s
        while self._outgoing and len(batch) < max_calls:
            call, size = self._outgoing[0]
            if batch and total + size > max_bytes:
                break
            self._outgoing.popleft()
            batch.append(call)
            total += size
            self._unconfirmed.note(call, size, now_s)
            if call.type == Call.ACCEPT:
                self._tasks.wrote(call.accept)
            elif call.type == Call.COMMIT:
                self._wrote_commit(call.commit)
        return pb.Calls(calls=batch)

    def take_items(self) -> list[Item]:
        """Remove and return the events to deliver to the framework, in order."""
        items, self._items = self._items, []
        return items

    # --- Events ----------------------------------------------------------------------------------

    def _receive_subscribed(self, event: pb.Event) -> None:
        subscribed = event.subscribed
        self.wants.framework_id = subscribed.framework_id.value
        self.heartbeat_s = subscribed.heartbeat_interval_seconds or DEFAULT_HEARTBEAT_S
        self._set_guarantee(subscribed.guaranteed_share)
        self.subscribed = self.was_active = True
        self.standing_by = False
        self._heartbeats = 0
        self._reconciliation.restart(self._clock.now().monotonic_s)
        waiting, self._outgoing = self._outgoing, deque()
        if self.tearing_down:
            self._outgoing.append((self._call(Call.TEARDOWN), _BASE_CALL_BYTES))
            return
        # Commits go first, because a kill may refer to one of their tasks.
        self._outgoing.extend((each.call, each.size) for each in self._cell.commits.values())
        queued_ids = {id(call) for call, _ in waiting}
        for call in self._tasks.kills.values():
            if id(call) not in queued_ids:
                self._outgoing.append((call, _BASE_CALL_BYTES))
        self._outgoing.extend(waiting)
        if self._settings_changed:
            self._settings_changed = False
            self._update_framework()
        if self.wants.stated:
            # Send even an empty list, because the master keeps the previous needs.
            self._request()
        if self._cell.watch is not None:
            self.say(Call.WATCH_CELL, watch_cell=self._cell.watch)
        self._items.append(event)

    def _fatal_error_of(self, refusal: pb.Event.Refused) -> MesosPyError | None:
        if not self.linked:
            return local_updates.error_of(refusal)
        if self._cell.required and refusal.call == Call.WATCH_CELL:
            if refusal.code == Forbidden.code:
                return Forbidden(refusal.message)
            return UnsupportedProtocol(
                f"the master does not accept transactions: {refusal.message}"
            )
        return None

    def _receive_standby(self, event: pb.Event) -> None:
        self.heartbeat_s = event.standby.heartbeat_interval_seconds or DEFAULT_HEARTBEAT_S
        self.standing_by = True
        # Cancel any pending teardown: another instance now owns the framework.
        self.subscribed = self.was_active = self.tearing_down = False
        waiting, self._outgoing = self._outgoing, deque()
        kills, self._tasks.kills = self._tasks.kills, {}
        self._reconciliation.clear()
        queued_ids = {id(call) for call, _ in waiting}
        for call in [
            *(c for c in kills.values() if id(c) not in queued_ids),
            *(c for c, _ in waiting),
        ]:
            self._queue_or_fail(call, _BASE_CALL_BYTES, _STANDBY_REASON)
        self._fail_commits()
        self._items.append(event)

    def _receive_update(self, status: TaskStatus) -> bool:
        """Record a status update. Return whether to deliver it to the framework."""
        kind = self._tasks.look_at(status)
        if kind is News.ACKNOWLEDGED:
            self._acknowledge(status)
        elif kind is News.NEW:
            self._resolve_pending(status)
        elif kind is News.OBSOLETE:
            self._reconciliation.discard(status.task_id.value)
        return kind is News.NEW

    def _resolve_pending(self, status: TaskStatus) -> None:
        """Clear the pending launch, kill and reconciliation that `status` resolves."""
        self._tasks.heard(status)
        self._unconfirmed.heard(status)
        self._reconciliation.discard(status.task_id.value)

    def _track_event(self, event: pb.Event) -> None:
        if event.type == Event.OFFERS:
            self.offers.add(event.offers.offers)
        elif event.type == Event.RESCIND:
            self.offers.rescind(event.rescind.offer_id.value)
        elif event.type == Event.GUARANTEE:
            self._set_guarantee(event.guarantee.resources)
        elif event.type == Event.REFUSED and event.refused.call == Call.KILL:
            self._tasks.kills.pop(event.refused.value, None)

    def _heartbeat(self) -> None:
        self._heartbeats += 1
        # Skip the first heartbeat, which directly follows SUBSCRIBED. A new master has no agents
        # yet and would report their tasks as lost.
        doubtful = self._tasks.doubtful
        if self.subscribed and doubtful and self._heartbeats > 1:
            self.reconcile(list(doubtful.items()))

    def _set_guarantee(self, share: Iterable[Resource]) -> None:
        try:
            self.guaranteed_share = Resources.from_proto("guaranteed_share", share)
        except InvalidResources:
            self.guaranteed_share = EMPTY

    # ---- Calls about offers -------------------------------------------------

    def accept(
        self,
        offer_ids: list[str],
        operations: Sequence[Offer.Operation],
        filters: Filters | None,
    ) -> None:
        """Queue an ACCEPT, or a DECLINE if there are no tasks or other operations."""
        accept = Call.Accept(
            offer_ids=[OfferID(value=offer_id) for offer_id in offer_ids],
            operations=operations,
            filters=filters,
        )
        gone = self.offers.gone(offer_ids)
        if gone is not None:
            validation.settle_tasks(accept.operations, None)
            self._fail_accept(accept, *gone)
            return
        held = self.offers.common(offer_ids)
        tasks = validation.settle_tasks(accept.operations, held.agent_id)
        if not tasks and all(item.type == item.LAUNCH for item in operations):
            self.decline(offer_ids, filters)
            return
        call = self._call(Call.ACCEPT, accept=accept)
        size = validation.checked_size("the call", call.ByteSize(), self._max_call_bytes)
        self.offers.use(offer_ids, "accepted")
        self._launching(tasks)
        self._send(call, size)

    def decline(self, offer_ids: list[str], filters: Filters | None) -> None:
        self.offers.gone(offer_ids)
        self._decline(offer_ids, filters)

    def _decline(self, offer_ids: Iterable[str], filters: Filters | None) -> None:
        # Decline rescinded offers too, to show the master that the framework is responsive.
        declined_ids = self.offers.decline(offer_ids)
        if not declined_ids:
            return
        decline = Call.Decline(
            offer_ids=[OfferID(value=offer_id) for offer_id in declined_ids], filters=filters
        )
        self._send(self._call(Call.DECLINE, decline=decline), 64 + 80 * len(declined_ids))

    def answer_inverse(self, offer_ids: list[str], accept: bool, filters: Filters | None) -> None:
        ids = [OfferID(value=offer_id) for offer_id in offer_ids]
        if accept:
            accepted = Call.AcceptInverseOffers(inverse_offer_ids=ids, filters=filters)
            self.say(Call.ACCEPT_INVERSE_OFFERS, accept_inverse_offers=accepted)
        else:
            refused = Call.DeclineInverseOffers(inverse_offer_ids=ids, filters=filters)
            self.say(Call.DECLINE_INVERSE_OFFERS, decline_inverse_offers=refused)

    # --- Shared state ----------------------------------------------------------------------------

    def watch_cell(self, watch: Watch | None, *, required: bool = False) -> None:
        """Start, change or (with None) stop watching the cell."""
        self._cell.required = required
        if watch != self._cell.watch:
            self._cell.watch, self._cell.replica.ready = watch, False
            self.say(Call.WATCH_CELL, watch_cell=Watch(stop=True) if watch is None else watch)

    def cell(self) -> CellView | None:
        """Return the cell state, and allow the next CELL event."""
        self._cell.notified = False
        return self._cell.replica.view() if self._cell.watch is not None else None

    def notify_cell(self) -> None:
        """Queue a CELL event, unless the scheduler has yet to react to the previous one."""
        state = self._cell
        if state.watch is not None and state.replica.ready and not state.notified:
            state.notified = True
            self._items.append(Event(type=Event.CELL))

    def commit(self, commit: Commit) -> str:
        """Queue a COMMIT and return its transaction ID."""
        if not commit.claims:
            raise InvalidValue("claims", 0, "the transaction has no tasks")
        call = self._call(Call.COMMIT, commit=commit)
        if not commit.transaction_id:
            self._transactions += 1
            call.commit.transaction_id = f"{self._instance}-{self._transactions}"
        size = validation.checked_size("the transaction", call.ByteSize(), self._max_call_bytes)
        if not self.closed:
            self._cell.open(call, size)
            self._launching([claim.task for claim in commit.claims])
            self._send(call, size)
            if self.standing_by:
                self._fail_commits()
        return call.commit.transaction_id

    def _wrote_commit(self, commit: Commit) -> None:
        found = self._cell.commits.get(commit.transaction_id)
        if found is not None:
            found.sent += 1
            if found.sent == 1:
                self._tasks.wrote_commit(commit)

    def _receive_cell(self, event: pb.Event) -> None:
        self._cell.replica.apply(event.cell)
        self.say(Call.ACKNOWLEDGE_CELL)
        self.notify_cell()

    def _receive_result(self, event: pb.Event) -> None:
        result = event.commit_result
        found = self._cell.answer(result)
        if found is None:
            return
        self._tasks.answered(found.call.commit, result)
        for rejection in result.rejections:
            # An invalid claim may have repeated the ID of a running task.
            if rejection.reason != Rejection.INVALID:
                self._reconciliation.discard(rejection.task_id)
        if result.outcome == CommitResult.UNKNOWN and self.subscribed:
            task_ids = (claim.task.task_id.value for claim in found.call.commit.claims)
            doubtful = self._tasks.doubtful
            if unconfirmed := [(each, doubtful[each]) for each in task_ids if each in doubtful]:
                self.reconcile(unconfirmed)
        self._items.append(event)

    def _fail_commits(self) -> None:
        """End the open commits of an instance that is now a standby."""
        for transaction_id, found in list(self._cell.commits.items()):
            result = CommitResult(transaction_id=transaction_id, message=_STANDBY_REASON)
            if not found.sent:
                result.outcome, result.reason = CommitResult.REJECTED, Rejection.STALE_EPOCH
            self._receive_result(Event(type=Event.COMMIT_RESULT, commit_result=result))

    # ---- Calls about tasks --------------------------------------------------

    def _launching(self, tasks: Sequence[TaskInfo]) -> None:
        """Discard pending calls for earlier tasks whose ids these new tasks reuse."""
        self._tasks.launching(tasks)
        for task in tasks if self._reconciliation else ():
            self._reconciliation.discard(task.task_id.value)

    def kill(self, kill: pb.Call.Kill) -> None:
        call = self._call(Call.KILL, kill=kill)
        self._send(call)
        if not self.closed and not self.standing_by:
            self._tasks.killing(call)

    def delivered(self, status: TaskStatus) -> None:
        """Stop reconciling a task once the framework has its terminal update.

        The framework may have requested reconciliation while the update was still queued. The
        master forgets a task once its terminal update is acknowledged, and would then answer that
        the task is lost.
        """
        if status.state in TERMINAL:
            self._reconciliation.discard(status.task_id.value)

    def acknowledge(self, statuses: Iterable[TaskStatus]) -> None:
        """Queue an acknowledgement for each status that has a UUID."""
        for status in statuses:
            if status.uuid:
                self.delivered(status)
                self._tasks.acknowledged(status)
                self._acknowledge(status)

    def _acknowledge(self, status: TaskStatus) -> None:
        acknowledge = Call.Acknowledge(
            agent_id=status.agent_id, task_id=status.task_id, uuid=status.uuid
        )
        self._send(self._call(Call.ACKNOWLEDGE, acknowledge=acknowledge))

    def reconcile(self, tasks: Sequence[validation.ReconcileLike]) -> None:
        """Queue RECONCILE calls for `tasks`. An empty list reconciles all tasks."""
        entries = validation.reconcile_entries(tasks)
        for start in range(0, len(entries), RECONCILE_AT_ONCE) or (0,):
            part = entries[start : start + RECONCILE_AT_ONCE]
            call = self._call(Call.RECONCILE, reconcile=Call.Reconcile(tasks=part))
            self._send(call, 64 + 160 * len(part))

    def reconcile_until_answered(self, tasks: Sequence[validation.ReconcileLike]) -> None:
        """Reconcile tasks repeatedly until each has a status update. Ignores an empty list."""
        entries = validation.reconcile_entries(tasks)
        pairs = [(each.task_id.value, each.agent_id.value) for each in entries]
        if pairs and self.standing_by:
            self.reconcile(pairs)  # On a standby, this call reports REFUSED.
        elif pairs:
            self._reconciliation.add(pairs, self._clock.now().monotonic_s)

    @property
    def reconciling(self) -> bool:
        """Whether the caller should keep calling `repeat_reconciliation`."""
        return bool(self._reconciliation) and not self.closed

    def repeat_reconciliation(self) -> None:
        """Queue RECONCILE calls for the unanswered tasks, if a request is due."""
        now_s = self._clock.now().monotonic_s
        if self.subscribed and (due := self._reconciliation.take_due(now_s)):
            self.reconcile(due)

    def message(self, message: pb.Call.Message) -> None:
        size = validation.checked_size("data", len(message.data), self._max_call_bytes)
        self._send(self._call(Call.MESSAGE, message=message), _BASE_CALL_BYTES + size)

    def say(self, kind: pb.Call.Type.ValueType, **parts: object) -> None:
        """Queue a call that does not affect the session's state."""
        self._send(self._call(kind, **parts))

    # ---- Calls about the framework ------------------------------------------

    def set_needs_offers(self, needs: bool, roles: str | Iterable[str] | None) -> None:
        role_names = self.wants.checked_roles(roles)
        if needs:
            self.wants.suppressed.difference_update(role_names)
            self._send(self._call(Call.REVIVE, revive=Call.Revive(roles=role_names)))
        elif not self.wants.suppressed.issuperset(role_names):
            self.wants.suppressed.update(role_names)
            self._send(self._call(Call.SUPPRESS, suppress=Call.Suppress(roles=role_names)))

    def request(self, stated: Iterable[needs.NeedLike]) -> None:
        self._set_needs(needs.requests_of(stated), self.wants.waiting)

    def wait_for(self, waiting: Iterable[needs.NeedLike]) -> None:
        self._set_needs(self.wants.needs, needs.requests_of(waiting, waiting=True))

    def _set_needs(self, stated: list[Request], waiting: list[Request]) -> None:
        """Update needs and waiting work together, because each REQUEST replaces both."""
        if len(stated) + len(waiting) > needs.MAX_NEEDS:
            reason = f"must be at most {needs.MAX_NEEDS} including waiting work"
            raise InvalidValue("needs", len(stated) + len(waiting), reason)
        size = Call.Request(requests=[*stated, *waiting]).ByteSize()
        validation.checked_size("needs", size, min(needs.MAX_BYTES, self._max_call_bytes))
        if (stated, waiting) != (self.wants.needs, self.wants.waiting):
            self.wants.needs, self.wants.waiting = stated, waiting
            self.wants.stated = True
            self._request()

    def _request(self) -> None:
        call = self._call(Call.REQUEST, request=Call.Request(requests=self.wants.requests))
        self._send(call, call.ByteSize())

    def set_filters(
        self,
        hosts: Sequence[str] | None,
        min_free: Resources | Sequence[Resources] | None,
        constraints: validation.RoleConstraints | None,
    ) -> None:
        self.wants.set_filters(hosts, min_free, constraints)
        self._update_framework()

    def update_framework(self, info: FrameworkInfo) -> None:
        """Queue an UPDATE_FRAMEWORK. `info` must come from `validation.complete_framework`."""
        validation.checked_size("framework", info.ByteSize(), self._max_call_bytes // 2)
        self.wants.replace_info(info)
        self._update_framework()

    def _update_framework(self) -> None:
        update = self.wants.update_framework()
        call = self._call(Call.UPDATE_FRAMEWORK, update_framework=update)
        self._send(call, call.ByteSize())

    def close(self, *, teardown: bool) -> None:
        """Ignore all further calls.

        With `teardown`, send TEARDOWN after the queued calls, resubscribing first if necessary.
        """
        if self.closed:
            return
        if teardown:
            self._send(self._call(Call.TEARDOWN))
            self.tearing_down = True
        self.closed = True

    # ---- Sending ------------------------------------------------------------

    def _call(self, kind: pb.Call.Type.ValueType, **parts: object) -> pb.Call:
        call = pb.Call(type=kind, **parts)  # type: ignore[arg-type]
        if self.wants.framework_id:
            call.framework_id.value = self.wants.framework_id
        return call

    def _send(self, call: pb.Call, size: int = _BASE_CALL_BYTES) -> None:
        if self.closed:
            return
        if self.subscribed:
            self._outgoing.append((call, size))
        else:
            reason = _STANDBY_REASON if self.standing_by else "not connected to a master"
            self._queue_or_fail(call, size, reason)

    def _queue_or_fail(self, call: pb.Call, size: int, reason: str, requeued: bool = False) -> None:
        """Queue, fail or drop a call that cannot be sent now, depending on its type.

        `requeued` calls were accepted before the disconnect and are exempt from the queue limit.
        """
        kind = call.type
        if kind in STATE:
            self._settings_changed = True
        elif kind == Call.ACCEPT:
            self._fail_accept(call.accept, call.accept.offer_ids[0].value, reason)
        elif kind == Call.MESSAGE or (kind in KEPT and self.standing_by):
            if kind != Call.ACKNOWLEDGE:
                self._items.append(
                    local_updates.refused(kind, *local_updates.subject_of(call), reason)
                )
        elif kind in KEPT:
            if requeued or len(self._outgoing) < MAX_KEPT:
                self._outgoing.append((call, size))
            elif kind != Call.ACKNOWLEDGE:
                raise Unavailable(f"{reason}, and {MAX_KEPT} calls are already queued")

    def _fail_accept(self, accept: pb.Call.Accept, offer_id: str, reason: str) -> None:
        """Fail an ACCEPT locally, with the events that the master sends for an invalid offer."""
        for status in local_updates.lost_launches(
            accept,
            f"offer {offer_id} is gone: {reason}",
            partition_aware=self.wants.partition_aware,
            wall_s=self._clock.now().wall_s,
        ):
            self._resolve_pending(status)
            self._items.append(Event(type=Event.UPDATE, update=Event.Update(status=status)))
        self._items.extend(local_updates.lost_others(accept, offer_id, f"is gone: {reason}"))
        # Like the master, release the call's other offers without a filter.
        self._decline([item.value for item in accept.offer_ids], Filters(refuse_seconds=0))


__all__ = ["Disconnected", "Item", "SchedulerSession"]
