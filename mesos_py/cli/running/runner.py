"""The scheduler of `mesos-py run`, which connects a `Job` to the master and the terminal."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import random
import signal
import sys
import time
from collections.abc import AsyncGenerator, Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, cast

from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.base.signals import on_ending_signals
from mesos_py.cli.deadline import Deadline
from mesos_py.cli.output import discard_stdout
from mesos_py.cli.running.job import Heard, Instance, Job
from mesos_py.cli.running.local_files import LocalFiles
from mesos_py.cli.running.progress import Bar
from mesos_py.cli.running.shared import SharedOptions, SharedPlacement
from mesos_py.cli.running.stdin import StdinForwarder
from mesos_py.cli.running.watchdog import Watchdog
from mesos_py.config.types import duration_text
from mesos_py.constraints import can_run
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import FrameworkRemoved, InvalidValue, TooLarge
from mesos_py.model.image_runtimes import required_runtime
from mesos_py.model.sidecars import IN_SETUP
from mesos_py.model.stopping import grace_warning
from mesos_py.model.task_states import TASK_FAILED, TASK_FINISHED, TASK_KILLED
from mesos_py.model.time_limits import decode_limits
from mesos_py.output.copies import Copies
from mesos_py.output.multiplexer import Multiplexer
from mesos_py.output.relay import Relay
from mesos_py.output.sink import Sink
from mesos_py.scheduler import SchedulerClient
from mesos_py.scheduler.avoidance import REVIEW_S, agent_sizes
from mesos_py.scheduler.maintenance import MAINTENANCE_REFUSE_S, maintenance_in
from mesos_py.scheduler.needs import MAX_BYTES
from mesos_py.scheduler.outcomes import is_handed_back, is_maintenance
from mesos_py.transport.rpc import LinkTimeouts
from mesos_py.v1.cell_pb2 import CommitResult
from mesos_py.v1.scheduler_pb2 import Call, Event
from mesos_py.v1.types_pb2 import FrameworkInfo, Offer, TaskInfo, TaskStatus
from mesos_py.wait_reasons import WaitingLine, main_reason

CONNECT_S: Final = 10.0
# The default --failover-timeout: how long tasks keep running after the client disconnects.
FAILOVER_S: Final = 600.0
EXPLAIN_AFTER_S: Final = 2.0
EXPLAIN_AGAIN_S: Final = 5.0
# How long to collect agents' reasons for delayed launches, before printing them in one line.
GATHER_WAITS_S: Final = 0.5
# How long to wait for killed tasks after an interrupt, beyond their grace period. Tearing down the
# framework kills any remaining tasks.
KILL_WAIT_S: Final = 60.0
# How long to wait for killed tasks after --timeout. Must be below the `Deadline`'s grace period.
TIMED_OUT_WAIT_S: Final = 4.0
# How long to wait for in-flight output after a task's agent is lost.
LOST_OUTPUT_S: Final = 3.0
POLL_UNREACHABLE_S: Final = 10.0
# Signals within this interval count as a single Ctrl-C.
SAME_SIGNAL_S: Final = 0.5
# Declined resources are offered again earlier if they grow or offers are revived.
REFUSE_S: Final = 3600.0
# Each change of needs costs the master an allocation, so changes are coalesced.
RESTATE_S: Final = 0.25
# How long new work waits for other offers before it uses a machine that is due for maintenance.
LAST_RESORT_S: Final = 1.0
# How often to check whether a gang is too large for the cluster. The interval gives agents that
# start together time to register.
TOO_LARGE_S: Final = 1.0
# Cap the backoff, so that the client can try several masters within a short --failover-timeout.
_TIMEOUTS: Final = LinkTimeouts(backoff_cap_s=1.0)


@dataclass(frozen=True)
class Settings:
    """Connection, placement and display settings of a run."""

    master: str
    framework: FrameworkInfo
    hosts: tuple[str, ...] = ()
    timeout_s: float | None = None
    prefix: bool = False
    quiet: bool = False
    bar: bool = False
    # Set to launch through transactions instead of offers.
    shared: SharedOptions | None = None
    # Chooses the agents if `shared` is set.
    placement: Callable[[Job, SharedOptions], SharedPlacement] = SharedPlacement
    program: str = "mesos-py run"
    files: LocalFiles = field(default_factory=LocalFiles)


class Runner:
    """A scheduler that runs one job to completion."""

    def __init__(self, job: Job, settings: Settings, deadline: Deadline | None = None) -> None:
        self._deadline = deadline or Deadline(settings.timeout_s, settings.program)
        job.cutoff_s, job.wall_s = self._deadline.cutoff_s, time.time
        self._job = job
        self._settings = settings
        self._client = SchedulerClient(
            settings.framework,
            settings.master,
            connect_timeout_s=CONNECT_S,
            election_timeout_s=ELECTION_TIMEOUT_S,
            timeouts=_TIMEOUTS,
            on_disconnected=lambda why: self._info(f"lost the master ({why}); trying again"),
        )
        self._bar = Bar(job) if settings.bar else None
        # If stdout shares the terminal with the progress bar, print output above the bar.
        both = self._bar is not None and sys.stdout.isatty()
        self._sink = Sink(self._bar.show if self._bar is not None and both else None)
        self._relay = Relay(settings.master)
        self._finished = asyncio.Event()
        self._logs = Multiplexer(self._relay, job, self._info)
        self._copies = Copies(
            self._logs, self._sink, self._warn, self._on_broken_pipe, prefix=settings.prefix
        )
        self._stdin = StdinForwarder(job, self._relay.write_input, self._on_stdin_failed)
        # Tasks to kill because forwarding stdin to them failed. The IDs are kept so that a kill
        # request that may have been lost can be repeated.
        self._starved: set[str] = set()
        self._placement = settings.placement(job, settings.shared) if settings.shared else None
        self._signalled_at: float | None = None
        self._launched_at = 0.0
        self._waiting_line = WaitingLine()
        self._launch_waits_timer: asyncio.TimerHandle | None = None
        self._launch_waits_line = WaitingLine()
        self._warning = self._grace_warning = ""
        self._needs_timer: asyncio.TimerHandle | None = None
        # Offers from agents that are due for maintenance. They are held until `_last_resort_timer`
        # fires, in case better offers arrive.
        self._last_resort: dict[str, Offer] = {}
        self._last_resort_timer: asyncio.TimerHandle | None = None
        self._review_timer: asyncio.TimerHandle | None = None
        # The agents that are large enough for an instance. None unless a retry is waiting and the
        # cell state is known.
        self._suitable: set[str] | None = None
        # The groups of queued instances (see `Job.groups`) for which offers may have been declined.
        self._declined_for: set[frozenset[str]] = set()
        self._watchdog: Watchdog | None = None

    @property
    def framework_id(self) -> str:
        """The ID of the run's framework, once it has subscribed."""
        return self._client.framework_id

    async def run(self) -> int:
        """Run the job and return its exit code. Raises MesosPyError if it cannot subscribe."""
        spec = self._job.spec
        self._launched_at = asyncio.get_running_loop().time()
        self._client.set_filters(
            hosts=self._settings.hosts or None,
            min_free=spec.each,
            constraints=can_run(spec.container, spec.gpu_model),
        )
        if self._settings.shared is not None:
            self._client.set_needs_offers(False)
            self._client.watch_cell(tasks=self._settings.shared.preempt)
        self._job.review(None, self._launched_at)
        self._send_needs()
        helpers: list[asyncio.Task[None]] = []
        try:
            with on_ending_signals(self._on_signal):
                async with self._client:
                    helpers.append(asyncio.create_task(self._explain()))
                    helpers.append(asyncio.create_task(self._poll_unreachable()))
                    if self._settings.shared is not None and self._settings.shared.gang:
                        helpers.append(asyncio.create_task(self._reject_oversized_gang()))
                    if self._settings.timeout_s is not None:
                        helpers.append(asyncio.create_task(self._enforce_timeout()))
                    if self._bar is not None:
                        self._bar.start()
                    await self._until_finished()
                    await self._copies.finish()
                    await self._stdin.finish()
        except FrameworkRemoved:
            limit = duration_text(self._settings.framework.failover_timeout)
            self._info(
                f"the job was torn down, or out of contact for its --failover-timeout ({limit})"
            )
            raise
        finally:
            if self._review_timer is not None:
                self._review_timer.cancel()
            if self._watchdog is not None:
                # After an error, the client disconnects without removing its framework, so let the
                # watchdog process remove it.
                error = sys.exception()
                left = isinstance(error, Exception) and not isinstance(error, FrameworkRemoved)
                self._watchdog.close(teardown=left)
            if self._bar is not None:
                self._bar.stop()
            for task in helpers:
                task.cancel()
            await asyncio.gather(*helpers, return_exceptions=True)
            await self._stdin.close()
            await self._copies.close()
            await self._logs.close()
            await self._relay.close()
        if self._stdin.incomplete and self._job.given_up is None:
            return Exit.INCOMPLETE
        return self._job.exit_code or (Exit.INCOMPLETE if self._copies.incomplete else Exit.OK)

    async def _until_finished(self) -> None:
        events = asyncio.create_task(self._handle_events())
        finished = asyncio.create_task(self._finished.wait())
        try:
            await asyncio.wait({events, finished}, return_when=asyncio.FIRST_COMPLETED)
            if events.done():
                await events
        finally:
            events.cancel()
            finished.cancel()
            await asyncio.gather(events, finished, return_exceptions=True)

    # ---- Events ----------------------------------------------------------

    async def _handle_events(self) -> None:
        iterator = cast("AsyncGenerator[Event]", aiter(self._client))
        async with contextlib.aclosing(iterator) as events:
            async for event in events:
                match event.type:
                    case Event.SUBSCRIBED:
                        self._check_grace(event.subscribed)
                        self._apply_time_limits(event.subscribed)
                        self._start_watchdog()
                        live = [(each.task_id, each.agent_id) for each in self._job.live]
                        self._client.reconcile_tasks(live, until_answered=True)
                        self._kill_starved()
                        self._last_resort.clear()
                        self._await_better_offers()
                    case Event.OFFERS:
                        self._on_offers(event.offers.offers)
                    case Event.RESCIND:
                        self._last_resort.pop(event.rescind.offer_id.value, None)
                    case Event.UPDATE:
                        self._on_update(event.update.status)
                    case Event.CELL:
                        self._on_cell()
                    case Event.COMMIT_RESULT:
                        self._on_result(event.commit_result)
                    case Event.REFUSED if event.refused.call == Call.WATCH_CELL:
                        self._info(f"retries may return to a failed agent: {event.refused.message}")
                    case Event.REFUSED if event.refused.call == Call.REQUEST and not self._job.live:
                        self._fail(event.refused.message, Exit.NOT_RUN)
                    case Event.REFUSED:
                        self._info(f"the master refused a call: {event.refused.message}")
                if self._bar is not None:
                    self._bar.update()

    def _check_grace(self, subscribed: Event.Subscribed) -> None:
        if subscribed.HasField("grace_limits"):
            text = grace_warning("--kill-grace", self._job.spec.grace_s, subscribed.grace_limits)
            if text and text != self._grace_warning:
                self._info(f"warning: {text}")
            self._grace_warning = text

    def _apply_time_limits(self, subscribed: Event.Subscribed) -> None:
        """Adopt the role's default time limit, and refuse a limit above the role's maximum."""
        job = self._job
        # A run has one role. After a reconnection, new limits must not end tasks that run.
        limits = decode_limits(subscribed.time_limits, next(iter(subscribed.time_limits), ""))
        if limits is None or job.live:
            return
        limit_s = job.spec.time_limit_s or limits.default_with(job.spec.grace_s)
        try:
            limits.check("--time-limit", limit_s, job.spec.grace_s)
        except InvalidValue as error:
            self._fail(error.message, Exit.USAGE)
            return
        if job.spec.time_limit_s is None:
            self._info(f"time limit: {duration_text(limit_s)}, the default of role {limits.role!r}")
            job.set_time_limit(limit_s)
            self._update_demand()

    def _start_watchdog(self) -> None:
        if self._watchdog is None and os.name == "posix":
            try:
                self._watchdog = Watchdog(self._settings.master, self._client.framework_id)
            except OSError as error:
                self._info(f"if this command is killed, tasks stay for --failover-timeout: {error}")

    def _review(self) -> None:
        """Update the agents that waiting retries avoid, and schedule the next update if needed."""
        job, loop, shared = self._job, asyncio.get_running_loop(), self._settings.shared
        if self._review_timer is not None:
            self._review_timer.cancel()
        if not job.retrying:
            self._review_timer = self._suitable = None
            if shared is None:
                self._client.unwatch_cell()
            return
        self._review_timer = loop.call_later(REVIEW_S, self._review)
        if shared is None:
            # Watch the cell state, because offers do not show busy agents.
            self._client.watch_cell(required=False)
        if (view := self._client.cell()) is not None:
            sizes = agent_sizes(view)
            self._suitable = {each for each, size in sizes.items() if job.spec.slots_in(size)}
        before = job.groups()
        job.review(self._suitable, loop.time(), gang=shared is not None and shared.gang)
        groups = job.groups()
        if shared is not None or groups != before or not self._declined_for.issuperset(groups):
            self._revive()

    def _on_offers(self, offers: Sequence[Offer]) -> None:
        if self._last_resort_timer is not None:
            self._last_resort |= {o.id.value: o for o in offers if self._is_last_resort(o)}
            offers = [each for each in offers if each.id.value not in self._last_resort]
        for response in self._job.on_offers(offers):
            if response.tasks:
                self._launched_at = asyncio.get_running_loop().time()
                self._client.launch_tasks(response.offer, response.tasks, REFUSE_S)
            else:
                is_excluded = self._job.is_excluded(response.offer)
                refuse_s = MAINTENANCE_REFUSE_S if is_excluded else REFUSE_S
                self._client.decline_offers(response.offer, refuse_s)
        self._update_demand()

    def _is_last_resort(self, offer: Offer) -> bool:
        """Return whether maintenance might interrupt a task that is launched on this offer.

        A task with a time limit is safe, because it is never launched where it would overlap
        maintenance.
        """
        job = self._job
        return job.spec.time_limit_s is None and maintenance_in(offer).is_pending(job.wall_s())

    def _await_better_offers(self) -> None:
        if self._last_resort_timer is None:
            loop = asyncio.get_running_loop()
            self._last_resort_timer = loop.call_later(LAST_RESORT_S, self._use_last_resort)

    def _use_last_resort(self) -> None:
        offers, self._last_resort, self._last_resort_timer = self._last_resort, {}, None
        if offers and self._client.connected:
            self._on_offers(list(offers.values()))

    def _on_cell(self) -> None:
        if self._placement is None:
            if self._suitable is None:
                self._review()
            return
        view, now_s = self._client.cell(), asyncio.get_running_loop().time()
        if now_s < self._placement.not_before_s:
            self._client.recheck_cell(self._placement.not_before_s - now_s)
            return
        try:
            transaction = self._placement.decide(view) if view is not None else None
            if transaction is not None:
                self._client.commit(transaction)
            elif self._job.queued and (recheck_s := self._placement.recheck_s) < math.inf:
                self._client.recheck_cell(min(recheck_s, REFUSE_S))
                self._update_demand()
            if self._placement.warning != self._warning and self._placement.warning:
                self._warning = self._placement.warning
                self._info(f"warning: {self._warning}")
        except (InvalidValue, TooLarge) as error:
            self._placement.abandon()
            self._fail(error.message, Exit.USAGE)

    def _on_result(self, result: CommitResult) -> None:
        assert self._placement is not None
        now_s = asyncio.get_running_loop().time()
        invalid = self._placement.on_result(result, now_s, random.random())
        if result.launched:
            self._launched_at = now_s
        if result.outcome == CommitResult.PENDING and self._placement.preempting:
            self._info("preempting tasks of lower precedence")
        if invalid:
            self._fail(invalid, Exit.NOT_RUN)
        elif self._job.done:
            self._finished.set()
        self._revive()

    def _fail(self, message: str, code: int) -> None:
        self._warn(f"error: {message}")
        self._abort(code, "")

    def _update_demand(self) -> None:
        if not self._job.wants():
            self._client.set_needs_offers(False)
        if self._needs_timer is None:
            self._needs_timer = asyncio.get_running_loop().call_later(RESTATE_S, self._send_needs)

    def _send_needs(self) -> None:
        self._needs_timer = None
        needs, spec = (self._placement or self._job).needs(), self._job.spec
        example = TaskInfo(command=spec.command, container=spec.container, health_check=spec.health)
        if needs and example.ByteSize() < MAX_BYTES // 2:
            needs = [replace(needs[0], example=example), *needs[1:]]
        self._client.request_resources(needs)

    def _revive(self) -> None:
        self._declined_for = set(self._job.groups())
        if self._placement is not None:
            self._client.recheck_cell()
        elif self._job.wants():
            self._await_better_offers()
            self._client.set_needs_offers(True)
        self._update_demand()

    def _release(self, instance: Instance) -> None:
        self._job.release(instance)
        self._revive()

    def _on_update(self, status: TaskStatus) -> None:
        if self._job.is_stray(status):
            self._client.kill_task(status.task_id, status.agent_id)
            return
        loop = asyncio.get_running_loop()
        outcome = self._job.on_status(status, loop.time())
        if outcome is None:
            return
        self._connect_stdio(status, outcome)
        # A set-up step reports its own progress in the task's output.
        is_silent = status.wait_reason and not status.wait_reason.startswith(IN_SETUP)
        if is_silent and self._launch_waits_timer is None:
            self._launch_waits_timer = loop.call_later(GATHER_WAITS_S, self._print_launch_waits)
        if status.reason == status.REASON_CONTAINER_LIMITATION and not outcome.ended:
            self._info(f"{self._job.title(outcome.instance)}: {status.message}")
        if outcome.conflict:
            self._on_digest_conflict(outcome)
        self._report_outcome(outcome)
        for each in outcome.kill:
            self._client.kill_task(each.task_id, each.agent_id)
        if outcome.again and outcome.instance.attempt and self._review_timer is None:
            self._review()
        if outcome.delay_s:
            loop.call_later(outcome.delay_s, self._release, outcome.instance)
        elif outcome.again:
            self._revive()
        if outcome.ended or outcome.pause_changed:
            self._update_demand()
        if self._job.done:
            self._finished.set()

    def _on_digest_conflict(self, outcome: Heard) -> None:
        instance, spec = outcome.instance, self._job.spec
        text = f"{self._job.title(instance)}: {outcome.conflict} (on {instance.hostname})"
        if spec.together is not None:
            self._warn(f"{text}; stopping the gang")
        elif spec.is_gang:
            self._fail(f"{text}; use --pull or name a digest", Exit.NOT_RUN)
        else:
            self._warn(f"warning: {text}; use --pull or name a digest")

    def _connect_stdio(self, status: TaskStatus, outcome: Heard) -> None:
        task_id, instance, loop = status.task_id.value, outcome.instance, asyncio.get_running_loop()
        title = self._job.title(instance)
        exited = status.state in (TASK_FINISHED, TASK_FAILED, TASK_KILLED)
        lost = outcome.ended and not exited and status.source == TaskStatus.SOURCE_MASTER
        may_repeat = outcome.again or (outcome.ended and self._job.spec.together is not None)
        if may_repeat and (lost or is_maintenance(status) or not outcome.ran):
            self._copies.excuse(task_id)
        if status.outputs_warning:
            self._warn(f"warning: {title}: {status.outputs_warning}")
        has_output = outcome.ran or status.wait_reason.startswith(IN_SETUP)
        if has_output or (outcome.ended and not lost and not is_handed_back(status)):
            framework_id = self._client.framework_id
            self._copies.follow(framework_id, task_id, instance.index, title, ran=has_output)
        if outcome.ran:
            self._stdin.on_update(self._client.framework_id, task_id)
        if lost:
            loop.call_later(LOST_OUTPUT_S, self._copies.give_up, task_id, title)

    def _report_outcome(self, outcome: Heard) -> None:
        instance, job = outcome.instance, self._job
        if outcome.ran and (
            warning := job.maintenance.warning(
                instance.hostname, instance.maintenance, job.wall_s()
            )
        ):
            self._info(warning)
        if not (outcome.ended or outcome.out_of_memory or outcome.pause_changed):
            return
        title = self._job.title(instance)
        where = f" (on {instance.hostname})" if instance.hostname else ""
        text = f"{title}: {outcome.text}{where}"
        when = f" in {outcome.delay_s:g} s" if outcome.delay_s else ""
        several = len(self._job.instances) > 1
        # A task that never ran or was lost prints no error itself, so report it even with --quiet.
        is_silent = not outcome.own_code and instance.code == Exit.NOT_RUN
        is_silent |= instance.index in job.unreachable
        report = self._warn if is_silent or not outcome.ran else self._info
        if outcome.kill:
            report(f"{text}; stopping the rest of the gang")
        elif outcome.again and several and self._job.spec.together is not None:
            if not outcome.expected:
                self._info(text)
            self._info(f"restarting the gang{when}")
        elif outcome.again:
            self._info(f"{text}; trying again{when}")
        elif (
            outcome.pause_changed
            or outcome.out_of_memory
            or (instance.code and not outcome.expected and (several or not outcome.own_code))
        ):
            report(text)

    # --- Aborting --------------------------------------------------------------------------------

    def _on_signal(self, number: signal.Signals) -> None:
        now = asyncio.get_running_loop().time()
        if self._signalled_at is None:
            self._signalled_at = now
            code = Exit.INTERRUPTED if number == signal.SIGINT else of_signal(number)
            self._abort(code, "interrupted")
        elif now - self._signalled_at > SAME_SIGNAL_S:
            self._abandon()

    def _abort(self, code: int, why: str) -> None:
        self._stdin.stop()
        live = self._job.give_up(code)
        tasks = f"; killing {len(live)} task{'s' if len(live) > 1 else ''}" if live else ""
        if why:
            self._info(f"{why}{tasks}")
        for each in live:
            self._client.kill_task(each.task_id, each.agent_id)
        self._update_demand()
        if self._job.done:
            self._finished.set()
        wait_s = self._job.spec.grace_s + KILL_WAIT_S if live else LOST_OUTPUT_S
        asyncio.get_running_loop().call_later(wait_s, self._abandon)

    def _on_stdin_failed(self, task_id: str, reason: str) -> None:
        self._warn(f"error: cannot forward stdin to task {task_id}: {reason}")
        self._starved.add(task_id)
        self._kill_starved()

    def _kill_starved(self) -> None:
        self._starved = set(filter(self._job.is_live, self._starved))
        for task_id in self._starved:
            self._client.kill_task(task_id, self._job.agent_of(task_id))

    def _on_broken_pipe(self) -> None:
        discard_stdout()
        self._abort(Exit.NO_READER, "output pipe closed")

    def _abandon(self) -> None:
        """Stop waiting for tasks and output. The teardown kills any remaining tasks."""
        if self._copies.pending:
            self._warn("the remaining output was not read")
        self._copies.cancel()
        self._finished.set()

    async def _poll_unreachable(self) -> None:
        """Ask about unreachable tasks, because a restarted master does not report their end."""
        while True:
            await asyncio.sleep(POLL_UNREACHABLE_S)
            lost = [
                (each.task_id.value, each.agent_id.value) for each in self._job.unreachable.values()
            ]
            if lost and self._client.connected:
                self._client.reconcile_tasks(lost)

    async def _reject_oversized_gang(self) -> None:
        """Fail the run if the gang is too large for the cluster.

        The check waits while agents have yet to re-register after a master failover.
        """
        assert self._placement is not None
        while self._job.given_up is None:
            before = self._placement.too_large
            await asyncio.sleep(TOO_LARGE_S)
            settled = before and self._client.connected and not await self._relay.awaits_agents()
            if settled and self._placement.too_large == before and self._job.given_up is None:
                self._fail(before, Exit.NOT_RUN)

    async def _enforce_timeout(self) -> None:
        await asyncio.sleep(self._deadline.left_s())
        if waits := self._job.launch_waits:
            self._fail(f"{self._deadline.message}; {waits}", Exit.TIMED_OUT)
        else:
            self._abort(Exit.TIMED_OUT, self._deadline.message)
        # Skip the grace period while disconnected, because the kills have not been sent.
        grace_s = self._job.spec.grace_s if self._job.live and self._client.connected else 0.0
        self._deadline.extend(grace_s)
        await asyncio.sleep(grace_s + TIMED_OUT_WAIT_S)
        self._abandon()

    # --- Progress messages -----------------------------------------------------------------------

    async def _explain(self) -> None:
        """Periodically print why instances are waiting, unless a task was launched recently."""
        loop = asyncio.get_running_loop()
        pause_s = EXPLAIN_AFTER_S
        while True:
            await asyncio.sleep(pause_s)
            pause_s = max(0.1, self._launched_at + EXPLAIN_AFTER_S - loop.time())
            if pause_s > 0.1:
                continue
            pause_s = EXPLAIN_AGAIN_S
            if self._job.wants() and self._client.connected:
                await self._print_wait_reason()

    def _print_launch_waits(self) -> None:
        self._launch_waits_timer, now_s = None, asyncio.get_running_loop().time()
        if (text := self._job.launch_waits) and self._launch_waits_line.update(text, now_s):
            self._info(text)

    async def _print_wait_reason(self) -> None:
        findings = await self._relay.explain(self._client.framework_id)
        own = self._placement.wait_reason if self._placement is not None else ""
        text = main_reason(findings, own) or "no offer so far"
        maintenance = self._job.maintenance.wait_reason(self._job.wall_s())
        if maintenance and "maintenance" not in text:
            text = f"{maintenance}; {text}"
        if avoided := self._job.avoidance_reason:
            text = f"{avoided}; {text}"
        waiting = len(self._job.waiting)
        if waiting and self._waiting_line.update(text, asyncio.get_running_loop().time()):
            which = "" if len(self._job.instances) == 1 else f" for {waiting} more"
            # Report a missing image runtime even with --quiet, because the run waits until an
            # operator provides one.
            runtime = required_runtime(self._job.spec.container)
            show = self._warn if runtime and runtime.description in text else self._info
            show(f"waiting{which}: {text}")

    def _info(self, text: str) -> None:
        if not self._settings.quiet:
            self._warn(text)

    def _warn(self, text: str) -> None:
        """Print a message that --quiet does not suppress."""
        line = f"{self._settings.program}: {' '.join(text.split())}{self._stdin.newline}"
        if self._bar is not None:
            self._bar.show(line.encode())
        else:
            # A closed stderr must not keep the run from ending its tasks.
            with contextlib.suppress(OSError):
                sys.stderr.write(line)
                sys.stderr.flush()
