"""The life cycle of `flow run`: a private queue that ends together with its only job."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from frameworks.flow.cli.following import TaskOutput
from frameworks.flow.cli.reporting import Reporter
from frameworks.flow.core.jobs import JobSpec
from frameworks.flow.core.records import Job
from frameworks.flow.service.engine import Engine
from frameworks.flow.service.loop import SchedulingLoop
from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.base.signals import on_ending_signals
from mesos_py.cell.view import CellView
from mesos_py.cli.deadline import Deadline
from mesos_py.cli.output import discard_stdout
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import Refused
from mesos_py.output.relay import Relay
from mesos_py.scheduler import SchedulerClient
from mesos_py.transport.rpc import LinkTimeouts
from mesos_py.v1.scheduler_pb2 import Call, Event
from mesos_py.v1.types_pb2 import FrameworkInfo

CONNECT_S: Final = 10.0
# How long to wait for killed tasks and their output. The teardown then kills any that remain.
KILL_WAIT_S: Final = 60.0
# The same wait after --timeout. It must end within the `Deadline`'s grace period.
TIMED_OUT_WAIT_S: Final = 4.0
# Signals within this interval count as a single Ctrl-C.
SAME_SIGNAL_S: Final = 0.5
# Cap the backoff, so that the client can try several masters within a short --failover-timeout.
_TIMEOUTS: Final = LinkTimeouts(backoff_cap_s=1.0)


@dataclass(frozen=True)
class Settings:
    """The connection and display settings of a run."""

    master: str
    framework: FrameworkInfo
    prefix: bool
    quiet: bool


class AttachedRun:
    """Submits one job to an engine, follows the job, and removes the framework afterwards.

    Rounds run on another thread, so the engine is used only in `_before_round`. Signals and timers
    record what they want, and wake the loop.
    """

    def __init__(
        self,
        engine: Engine,
        job_for: Callable[[CellView], JobSpec],
        settings: Settings,
        deadline: Deadline,
    ) -> None:
        """Prepare the run. `job_for` builds the job once the agents are known."""
        self._engine, self._job_for, self._deadline = engine, job_for, deadline
        self._loop = SchedulingLoop(engine, asyncio.to_thread, self._before_round)
        self._relay = Relay(settings.master)
        self._reporter = reporter = Reporter(engine, self._relay, quiet=settings.quiet)
        self._output = TaskOutput(
            self._relay, reporter, self._on_broken_pipe, prefix=settings.prefix
        )
        self._client = SchedulerClient(
            settings.framework,
            settings.master,
            implicit_acknowledgements=False,
            connect_timeout_s=CONNECT_S,
            election_timeout_s=ELECTION_TIMEOUT_S,
            timeouts=_TIMEOUTS,
            on_disconnected=lambda why: reporter.info(f"lost the master ({why}); trying again"),
        )
        self._job: Job | None = None
        self._finished = asyncio.Event()
        # The exit code of a run that was stopped early.
        self._abort_code: int | None = None
        self._signalled_s: float | None = None

    async def run(self) -> int:
        """Run the job and return its exit code. Raises MesosPyError."""
        client = self._client
        client.set_needs_offers(False)
        # If the watch were required, a refusal would end the client without removing the framework.
        client.watch_cell(required=False)
        timeout = asyncio.create_task(self._enforce_timeout())
        try:
            with on_ending_signals(self._on_signal):
                async with client:
                    # Raise errors only after this block, because the client tears the framework
                    # down only if the block ends normally.
                    work = asyncio.create_task(self._loop.run(client, until=self._until_finished()))
                    await asyncio.wait([work])
            work.result()
        finally:
            timeout.cancel()
            await self._reporter.close()
            await self._output.close()
            await self._relay.close()
        if self._abort_code is not None:
            return self._abort_code
        assert self._job is not None
        return self._job.exit_code or (Exit.INCOMPLETE if self._output.incomplete else Exit.OK)

    async def _until_finished(self) -> None:
        await self._finished.wait()
        await self._output.finish()

    def _before_round(self, events: Sequence[Event]) -> None:
        framework_id = self._client.framework_id
        for event in events:
            if event.type == Event.UPDATE:
                status = event.update.status
                task = self._engine.task(status.task_id.value)
                if (launch := self._output.on_status(framework_id, task, status)) is not None:
                    self._reporter.on_status(task, status, ran=launch.ran, ended=launch.ended)
            elif event.type == Event.REFUSED:
                self._on_refused(event.refused)
        if self._job is None and self._abort_code is None:
            self._submit()
        if (job := self._job) is None or self._finished.is_set():
            return
        if self._abort_code is not None and not job.killed:
            self._engine.kill(job.id)
        if not job.unfinished:
            self._reporter.on_finished(job)
            self._finished.set()
        elif self._client.connected and not job.killed:
            self._reporter.explain_waiting(framework_id, job)

    def _submit(self) -> None:
        if (view := self._client.cell()) is None:
            return
        planner, spec = self._engine.queue.planner, self._job_for(view)
        planner.machines.update(view)
        accepted = self._engine.accept(spec, document="")
        self._job = self._engine.queue.jobs[accepted["job"]]
        for warning in accepted["warnings"]:
            self._reporter.info(f"warning: {warning}")
        if "bandwidth" in planner.policy.uses and all(agent.network is None for agent in view):
            self._reporter.info(
                "warning: no agent has reported its traffic yet, so all links count as idle"
            )

    def _on_refused(self, refused: Event.Refused) -> None:
        if refused.call == Call.WATCH_CELL:
            raise Refused(refused.message)
        self._reporter.info(f"the master refused a call: {refused.message}")

    # --- Stopping early --------------------------------------------------------------------------

    def _on_signal(self, number: signal.Signals) -> None:
        now_s = asyncio.get_running_loop().time()
        if self._signalled_s is None:
            self._signalled_s = now_s
            self._abort(of_signal(number), "interrupted", KILL_WAIT_S)
        elif now_s - self._signalled_s > SAME_SIGNAL_S:
            self._abandon()

    def _on_broken_pipe(self) -> None:
        discard_stdout()
        self._abort(Exit.NO_READER, "output pipe closed", KILL_WAIT_S)

    async def _enforce_timeout(self) -> None:
        await asyncio.sleep(self._deadline.left_s())
        self._abort(Exit.TIMED_OUT, self._deadline.message, TIMED_OUT_WAIT_S)

    def _abort(self, code: int, why: str, wait_s: float) -> None:
        """Kill the job, and wait up to `wait_s` for its tasks to end. The first code counts."""
        if self._abort_code is None:
            self._abort_code = code
            count = len(self._engine.queue.launched)
            tasks = f"; killing {count} task{'s' if count > 1 else ''}" if count else ""
            self._reporter.info(why + tasks)
        if self._job is None:
            self._finished.set()
        self._loop.wake()
        asyncio.get_running_loop().call_later(wait_s, self._abandon)

    def _abandon(self) -> None:
        """Stop waiting for tasks and output. The teardown kills any remaining tasks."""
        self._output.abandon()
        self._finished.set()
