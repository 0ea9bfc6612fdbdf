"""The MPI scheduler, which launches all ranks together from held offers or one transaction."""

from __future__ import annotations

import asyncio
import contextlib
import random
import signal
import sys
import time
from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace
from typing import Final, cast

from frameworks.common.gang import AgentSlots, Gang, GangOffer
from frameworks.mpi.attempt import Attempt
from frameworks.mpi.cluster import Agent, MasterClient, missing_attribute, rejection_reason
from frameworks.mpi.core.contention import ContentionBackoff
from frameworks.mpi.core.job import LOST, JobResult
from frameworks.mpi.core.relaunch import Relaunch
from frameworks.mpi.core.shared import NEED, SharedGang
from frameworks.mpi.output import Output
from frameworks.mpi.settings import Settings
from frameworks.runtime import failover
from mesos_py import (
    CommitResult,
    FrameworkInfo,
    MesosPyError,
    Need,
    Offer,
    Rejection,
    Resources,
    SchedulerClient,
    TaskInfo,
)
from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.base.local_hosts import agent_name
from mesos_py.base.signals import on_ending_signals
from mesos_py.cell.transaction import with_resources
from mesos_py.cli.output import discard_stdout
from mesos_py.constraints import can_run
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.model.image_digests import digest_conflict, pin
from mesos_py.model.image_runtimes import lacks_runtime, required_runtime
from mesos_py.resources.usable import take_any
from mesos_py.scheduler.avoidance import (
    NO_AGENTS,
    describe_avoided,
)
from mesos_py.scheduler.maintenance import MAINTENANCE_REFUSE_S, maintenance_in
from mesos_py.scheduler.offers import allows_duration
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import TaskStatus
from mesos_py.wait_reasons import WaitingLine, main_reason

# The exit code of a job that exceeds the cluster or a limit of its role.
TOO_LARGE: Final = 5
CONNECT_S: Final = 10.0
# Tasks survive a disconnection of this length, and outlive a SIGKILLed runner by as much.
FAILOVER_S: Final = 5.0
POLL_INTERVAL_S: Final = 0.2
EXPLAIN_EVERY_S: Final = 5.0
EXPLAIN_AFTER_S: Final = 3.0
# Filter duration for offers that are unneeded or unusable.
REFUSE_S: Final = 3600.0
# The offer filter duration when the job declines offers that fit only some of its ranks. The master
# ignores the filter once all ranks fit.
PARTIAL_REFUSE_S: Final = 2.0
KILL_TIMEOUT_S: Final = 8.0
EXIT_TIMEOUT_S: Final = 3.0
MAX_ATTEMPTS: Final = 10
_REFINES: Final = FrameworkInfo.Capability(type=FrameworkInfo.Capability.RESERVATION_REFINEMENT)


class Runner:
    """A scheduler that runs one MPI job to completion."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._runtime = required_runtime(settings.container)
        self._master = MasterClient(settings.master, self._runtime)
        self._client = SchedulerClient(
            FrameworkInfo(
                name=settings.name,
                user=settings.user,
                role=settings.role,
                failover_timeout=FAILOVER_S,
                capabilities=[_REFINES],
            ),
            settings.master,
            connect_timeout_s=CONNECT_S,
            election_timeout_s=ELECTION_TIMEOUT_S,
            on_disconnected=self._disconnected,
        )
        self._client.set_filters(constraints=can_run(settings.container))
        self._image_digest = ""
        self._gang = Gang(settings.request)
        self._shared = SharedGang(settings.request, settings.limit_s) if settings.shared else None
        self._agents: dict[str, Agent] = {}
        self._output = Output(prefix=settings.prefix)
        self._attempt: Attempt | None = None
        # An attempt whose launcher is ready but whose offers expired, kept for reuse.
        self._prepared: Attempt | None = None
        self._attempts = 0
        self._starting: asyncio.Task[None] | None = None
        self._result: JobResult | None = None
        self._wake = asyncio.Event()
        self._waiting_line = WaitingLine()
        self._backoff = ContentionBackoff()
        self._wants_offers = True
        self._relaunch = Relaunch(settings.request)
        self._avoided = NO_AGENTS

    async def run(self) -> int:
        """Run the job and return its exit code. Raises MesosPyError if it cannot be submitted."""
        backend = self._settings.backend.installed()
        settings = self._settings = replace(self._settings, backend=backend)
        self._started_s = self._now_s()
        try:
            async with asyncio.timeout(settings.timeout_s):
                why = await self._rejection_reason()
        except TimeoutError:
            self._info(f"timed out after {settings.timeout_s:g} s: waiting for the master")
            return Exit.TIMED_OUT
        if why:
            self._info(why)
            return TOO_LARGE
        if warning := missing_attribute(settings.request, self._agents):
            self._info(f"warning: --prefer-same: {warning}")
        if self._shared is not None:
            self._client.watch_cell()
        with on_ending_signals(self._on_signal):
            async with self._client:
                self._contend()
                helpers = [
                    asyncio.create_task(self._handle_events()),
                    asyncio.create_task(self._explain()),
                ]
                try:
                    await self._wait_for_result(helpers)
                    await self._shut_down()
                finally:
                    for helper in helpers:
                        helper.cancel()
                    await asyncio.gather(*helpers, return_exceptions=True)
        assert self._result is not None
        if self._result.why:
            self._info(self._result.why)
        if self._result.code and self._attempt is not None and self._attempt.mismatch.hint:
            self._info(self._attempt.mismatch.hint)
        return self._result.code

    async def _rejection_reason(self) -> str:
        """Return why the job can never run, once agents had time to join a new leader."""
        settings = self._settings
        limits = await self._master.limits(settings.role)
        deadline_s = self._now_s() + failover.REREGISTER_S
        recovering = True
        while True:
            self._agents = await self._master.agents()
            why = rejection_reason(settings.request, self._agents, limits, role=settings.role)
            if why and self._runtime:
                why += f"; only agents with {self._runtime.description} count"
            if not why or not recovering or self._now_s() >= deadline_s:
                return why
            if recovering := await self._master.awaits_agents():
                await asyncio.sleep(failover.POLL_S)

    async def _wait_for_result(self, helpers: Sequence[asyncio.Task[None]]) -> None:
        while not self._poll():
            for helper in [*helpers, self._starting]:
                if helper is not None and helper.done():
                    helper.result()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL_S):
                    await self._wake.wait()
            self._wake.clear()

    # ---- Events ----------------------------------------------------------

    async def _handle_events(self) -> None:
        iterator = cast("AsyncGenerator[Event]", aiter(self._client))
        async with contextlib.aclosing(iterator) as events:
            async for event in events:
                match event.type:
                    case Event.OFFERS:
                        await self._on_offers(event.offers.offers)
                    case Event.RESCIND:
                        self._rescinded(event.rescind.offer_id.value)
                    case Event.SUBSCRIBED if self._attempt and self._attempt.job:
                        live = [(t.task_id, t.agent_id) for t in self._attempt.job.live_tasks]
                        self._client.reconcile_tasks(live, until_answered=True)
                    case Event.UPDATE if self._attempt is not None:
                        self._check_digest(event.update.status)
                        self._show_warning(event.update.status)
                        self._attempt.status(event.update.status)
                    case Event.CELL:
                        await self._on_cell()
                    case Event.COMMIT_RESULT:
                        self._on_result(event.commit_result)
                    case Event.NEEDS:
                        self._on_needs(event.needs)
                    case Event.REFUSED:
                        self._info(f"the master refused a call: {event.refused.message}")
                self._wake.set()
        raise MesosPyError("the subscription has ended")

    def _check_digest(self, status: TaskStatus) -> None:
        """Fail the job if its ranks run different versions of the image."""
        reported = status.container_status.image_digest
        self._image_digest = self._image_digest or reported
        if conflict := digest_conflict(self._image_digest, reported):
            why = f"task {status.task_id.value}: {conflict}; give --image as NAME@DIGEST"
            self._finish(JobResult(LOST, why))

    async def _on_offers(self, offers: Sequence[Offer]) -> None:
        now_s = self._now_s()
        if any(offer.agent_id.value not in self._agents for offer in offers):
            self._agents = await self._master.agents()
        gathering = self._shared is None and self._gathering
        for offer in offers:
            if not gathering:
                # With shared scheduling, a waiting job declines all offers. Set no offer filter
                # then, or the master would conclude that the ranks cannot run on this agent.
                self._client.decline_offers(offer, 0.0 if self._gathering else REFUSE_S)
                continue
            period, agent = maintenance_in(offer), self._agents.get(offer.agent_id.value)
            if period.excludes(time.time(), self._settings.limit_s):
                self._client.decline_offers(offer, MAINTENANCE_REFUSE_S)
                continue
            piece = GangOffer(
                offer.id.value,
                offer.agent_id.value,
                Resources.from_proto("offer", offer.resources),
                period.is_pending(time.time()),
                offer.HasField("max_task_duration"),
                agent.host.value_of(self._settings.request.same) if agent else None,
            )
            hold_s = self._settings.hold_s * (1 + random.random())
            known = piece.agent_id in self._agents and piece.agent_id not in self._avoided
            usable = known and allows_duration(offer, self._settings.limit_s)
            if usable and self._gang.conflicts(piece):
                self._client.decline_offers(offer, PARTIAL_REFUSE_S)
            elif not usable or not self._gang.offered(piece, now_s, hold_s):
                self._client.decline_offers(offer, REFUSE_S)
        if gathering and not self._backoff.contending:
            if self._gang.complete() is None:
                self._withdraw()
            else:
                self._backoff.resume()

    async def _on_cell(self) -> None:
        assert self._shared is not None
        # Without a call to `cell`, no further CELL event arrives while the job runs.
        view = self._client.cell() if self._attempt is None else None
        unknown = (a for a in view or () if not a.inactive and a.id not in self._agents)
        if any(not lacks_runtime(a.info, self._runtime) for a in unknown):
            self._agents = await self._master.agents()

    def _on_result(self, result: CommitResult) -> None:
        assert self._shared is not None
        attempt, tasks = self._attempt, self._shared.committed
        if result.outcome == CommitResult.PENDING or attempt is None or self._result is not None:
            return
        if not result.rejections:
            self._client.state_waiting([])
            attempt.begin(tasks)
        elif result.reason == Rejection.INVALID:
            self._finish(JobResult(LOST, result.message))
        else:
            self._claim_again(attempt, result)

    def _claim_again(self, attempt: Attempt, result: CommitResult | None = None) -> None:
        """Keep the launcher for the next transaction. A conflict does not count as a launch."""
        assert self._shared is not None
        self._shared.back_off(self._now_s(), random.random(), result)
        self._attempts -= 1
        self._prepared, self._attempt = attempt, None

    @property
    def _gathering(self) -> bool:
        return self._result is None and self._attempt is None

    def _rescinded(self, offer_id: str) -> None:
        self._gang.gone(offer_id)

    def _disconnected(self, why: str) -> None:
        for offer_id in self._gang.release():
            self._gang.gone(offer_id)
        self._info(f"lost the master ({why}); trying again")

    def _on_needs(self, response: Event.Needs) -> None:
        granted = sum(each.count for each in response.accepted)
        # Fewer slots are also granted when the job lowers its own request. The master adds a
        # message only if the master itself cut the request, which means that the job is too large.
        trimmed = response.message and granted < self._settings.request.slots
        if trimmed and self._attempt is None:
            self._finish(JobResult(TOO_LARGE, response.message))

    # --- Collecting offers -----------------------------------------------------------------------

    def _rank_need(self) -> Need:
        settings = self._settings
        return replace(
            settings.request.need(NEED),
            avoid=tuple(sorted(self._avoided)),
            max_task_s=settings.limit_s,
            priority=settings.priority,
        )

    def _review_avoided(self) -> bool:
        """Update the agents to avoid, and return whether they have changed."""
        sizes = {key: agent.size_for(self._settings.role) for key, agent in self._agents.items()}
        before, self._avoided = self._avoided, self._relaunch.avoided(sizes, self._now_s())
        return before != self._avoided

    def _needs(self) -> list[Need]:
        """Return the `Need` for the running ranks, or for all ranks if the job has not started."""
        if self._result is not None:
            return []
        need = self._rank_need()
        job = self._attempt.job if self._attempt is not None else None
        if job is None or (job.result is not None and job.result.retryable):
            return [need]
        live = sum(host.slots for host in job.live_tasks)
        return [replace(need, count=live)] if live else []

    def _declare(self) -> None:
        """Update the job's resource request, and suppress or revive offers as needed."""
        self._client.request_resources(self._needs())
        launched = self._attempt is not None and self._attempt.job is not None
        wanted = self._shared is None and self._result is None and not launched
        if wanted != self._wants_offers:
            self._wants_offers = wanted
            self._client.set_needs_offers(wanted)

    def _contend(self) -> None:
        self._client.state_waiting([self._rank_need()])
        self._declare()
        if self._shared is not None:
            self._client.recheck_cell()
        elif self._wants_offers:
            # Reviving offers also clears the offer filters from the previous attempt.
            self._client.set_needs_offers(True)

    def _withdraw(self) -> None:
        if held := self._gang.release():
            self._client.decline_offers(held, PARTIAL_REFUSE_S)

    def _poll(self) -> bool:
        """Advance the job and return whether it has finished."""
        now_s = self._now_s()
        settings = self._settings
        if self._output.broken:
            discard_stdout()
            self._finish(JobResult(Exit.NO_READER, "output pipe closed"))
        elif settings.timeout_s is not None and now_s >= self._started_s + settings.timeout_s:
            self._finish(JobResult(Exit.TIMED_OUT, f"timed out after {settings.timeout_s:g} s"))
        elif self._attempt is not None:
            self._poll_attempt(now_s)
        else:
            self._poll_offers(now_s)
        self._declare()
        return self._result is not None

    def _poll_offers(self, now_s: float) -> None:
        if self._avoided and self._review_avoided():
            self._contend()
        if self._backoff.poll(now_s):
            self._contend()
        if not self._gathering:
            return
        if self._shared is None:
            shares = self._gang.complete(last_resort=self._gang.due(now_s))
        else:
            shares = self._shared.place(
                self._client.cell(), self._agents.keys() - self._avoided, now_s, time.time()
            )
        if shares is not None:
            self._launch(shares)
        elif self._gang.due(now_s):
            self._backoff.back_off(now_s, self._settings.hold_s, random.random())
            self._withdraw()

    # --- Launch attempts -------------------------------------------------------------------------

    def _launch(self, shares: Sequence[AgentSlots]) -> None:
        self._attempts += 1
        # Number ranks by host name so that the order of offers does not matter.
        shares = sorted(shares, key=lambda share: agent_name(self._agents[share.agent_id].hostname))
        if self._prepared is not None and self._prepared.is_for(shares):
            attempt, self._prepared = self._prepared, None
            attempt.shares = shares
        else:
            attempt = Attempt(self._settings, shares, self._agents, self._output, self._now_s)
            attempt.wakeup = self._wake
        self._attempt = attempt
        self._starting = asyncio.create_task(self._start(attempt))

    async def _start(self, attempt: Attempt) -> None:
        if self._prepared is not None:
            await self._prepared.close()
            self._prepared = None
        try:
            tasks = await attempt.tasks()
        except MesosPyError as error:
            self._finish(JobResult(LOST, str(error)))
            return
        for task in tasks:
            pin(task.container, self._image_digest)
        if self._shared is not None:
            self._commit(attempt, tasks)
            return
        # Launch only if every offer is still valid.
        wanted = [offer for share in attempt.shares for offer in share.offer_ids]
        offered = [self._gang.resources_of(share.offer_ids) for share in attempt.shares]
        held = set(self._gang.release())
        if not held.issuperset(wanted):
            if held:
                self._client.decline_offers(sorted(held), 0.0)
            # On a slow machine, offers can expire while the launcher starts. Keep it running,
            # because the same agents will be offered again.
            self._prepared = attempt
            self._gather_again("an offer was rescinded")
            return
        if rest := held - set(wanted):
            self._client.decline_offers(sorted(rest), REFUSE_S)
        attempt.begin(tasks)
        for share, task, available in zip(attempt.shares, tasks, offered, strict=True):
            exact = take_any(available, Resources.from_proto("resources", task.resources))
            assert exact is not None
            self._client.launch_tasks(list(share.offer_ids), with_resources(task, exact), REFUSE_S)
        self._client.state_waiting([])
        self._declare()
        self._wake.set()

    def _commit(self, attempt: Attempt, tasks: Sequence[TaskInfo]) -> None:
        assert self._shared is not None
        transaction = self._shared.transaction(self._client.cell(), tasks)
        if transaction is None:
            self._claim_again(attempt)
        else:
            self._client.commit(transaction)

    async def _discard_attempt(self, attempt: Attempt, why: str) -> None:
        await attempt.close()
        self._gather_again(why)

    def _gather_again(self, why: str) -> None:
        if self._attempts >= MAX_ATTEMPTS:
            self._finish(JobResult(LOST, f"gave up after {MAX_ATTEMPTS} launches: {why}"))
        elif self._result is None:
            self._attempt = None
            self._contend()
        self._wake.set()

    def _poll_attempt(self, now_s: float) -> None:
        job = self._attempt.job if self._attempt is not None else None
        if job is None or (self._starting is not None and not self._starting.done()):
            return
        job.poll(now_s)
        if job.result is None:
            return
        self._attempts -= job.result.interrupted
        if job.result.failed_agent:
            self._relaunch.failed(job.result.failed_agent, now_s)
            self._review_avoided()
        if job.result.retryable and self._attempts < MAX_ATTEMPTS:
            self._starting = asyncio.create_task(self._retry(job.result.why))
        else:
            self._finish(job.result)

    async def _retry(self, why: str) -> None:
        assert self._attempt is not None
        await self._kill_tasks(self._attempt, KILL_TIMEOUT_S)
        await self._discard_attempt(self._attempt, why)

    # --- Shutdown --------------------------------------------------------------------------------

    def _finish(self, result: JobResult) -> None:
        if self._result is None:
            self._result = result
            self._wake.set()

    async def _shut_down(self) -> None:
        """Kill the launcher and then the tasks. The framework teardown kills any that remain."""
        assert self._result is not None
        if self._starting is not None:
            self._starting.cancel()
            await asyncio.gather(self._starting, return_exceptions=True)
        if self._prepared is not None:
            await self._prepared.close()
        if self._attempt is not None:
            if self._result.code == 0:
                await self._wait_for_tasks(self._attempt, EXIT_TIMEOUT_S)
            await self._kill_tasks(self._attempt, KILL_TIMEOUT_S)

    async def _kill_tasks(self, attempt: Attempt, within_s: float) -> None:
        await attempt.close()
        if attempt.job is not None:
            for host in attempt.job.live_tasks:
                self._client.kill_task(host.task_id, host.agent_id)
        await self._wait_for_tasks(attempt, within_s)
        with contextlib.suppress(BrokenPipeError):
            await self._output.end()

    async def _wait_for_tasks(self, attempt: Attempt, within_s: float) -> None:
        until_s = self._now_s() + within_s
        while attempt.job is not None and attempt.job.awaited_tasks:
            left_s = until_s - self._now_s()
            if left_s <= 0 or not self._client.connected:
                return
            self._wake.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(left_s, POLL_INTERVAL_S)):
                    await self._wake.wait()

    # --- Signals and messages --------------------------------------------------------------------

    def _on_signal(self, number: signal.Signals) -> None:
        code = Exit.INTERRUPTED if number == signal.SIGINT else of_signal(number)
        self._finish(JobResult(code, f"interrupted by {number.name}"))

    async def _explain(self) -> None:
        """Print why the job is waiting whenever the reason changes."""
        await asyncio.sleep(EXPLAIN_AFTER_S)
        while True:
            if self._is_waiting() and self._client.connected:
                findings = await self._master.reasons(self._client.framework_id)
                why = main_reason(findings) or "no offers so far"
                if avoided := self._avoided & self._agents.keys():
                    why = f"{describe_avoided(self._agents[a].hostname for a in avoided)}; {why}"
                # Check again, because the job may have started while the master was being queried.
                if self._is_waiting() and self._waiting_line.update(why, self._now_s()):
                    self._info(f"waiting for {self._settings.request.slots} slots: {why}")
            await asyncio.sleep(EXPLAIN_EVERY_S)

    def _is_waiting(self) -> bool:
        return self._attempt is None

    def _show_warning(self, status: TaskStatus) -> None:
        if status.warning:
            self._info(f"warning: task {status.task_id.value}: {status.warning}")

    def _info(self, text: str) -> None:
        if not self._settings.quiet:
            sys.stderr.write(f"mesos-py mpi: {' '.join(text.split())}\n")
            sys.stderr.flush()

    @staticmethod
    def _now_s() -> float:
        return asyncio.get_running_loop().time()
