"""Follow a submission until it ends: print its output, send its input, and cancel it on Ctrl-C."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sys
from collections.abc import Coroutine, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from frameworks.jobs.cli.explaining import about_job, findings_of
from frameworks.jobs.cli.run import fields
from frameworks.jobs.cli.run.calls import Caller
from frameworks.jobs.cli.run.stdin import StdinForwarder
from frameworks.jobs.cli.run.submitting import PROGRAM, Submitted, say
from frameworks.jobs.cli.run.tracker import Action, Follow, GiveUp, Say, Tracker
from frameworks.jobs.protocol import INPUT_LEASE_S, Json
from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.base.signals import on_ending_signals
from mesos_py.cli.deadline import Deadline
from mesos_py.cli.output import discard_stdout, printable
from mesos_py.config.types import duration_text
from mesos_py.errors import MesosPyError, NotFound
from mesos_py.model.job_calls import AFTER, MAX_BATCH
from mesos_py.model.run_states import RunState
from mesos_py.model.stopping import DEFAULT_GRACE_S
from mesos_py.output.copies import Copies
from mesos_py.output.multiplexer import Multiplexer
from mesos_py.output.relay import Relay
from mesos_py.output.sink import Sink
from mesos_py.security.defaults import default_master
from mesos_py.telemetry import logs
from mesos_py.wait_reasons import WaitingLine

if TYPE_CHECKING:
    from frameworks.jobs.cli.run.progress import Bar

# A poll costs the master about as much as a launch, so a large sweep collects its changes for a
# moment. The pause shrinks with the number of indices that are left, and does not delay the end.
_PAUSE_PER_INDEX_S: Final = 0.002
_MAX_PAUSE_S: Final = 0.1
_EXPLAIN_AFTER_S: Final = 2.0
_EXPLAIN_AGAIN_S: Final = 5.0
# How long a gang must be too large before the run gives up, so that agents have time to register.
_MISFIT_S: Final = 1.0
# How long to wait for killed tasks after an interrupt, beyond their grace period.
KILL_WAIT_S: Final = 60.0
# How long to wait for killed tasks after --timeout. Must be below the `Deadline`'s grace period.
_TIMED_OUT_WAIT_S: Final = 4.0
# How long to wait for in-flight output after a task's agent is lost.
_LOST_OUTPUT_S: Final = 3.0
# Signals within this interval count as a single Ctrl-C.
_SAME_SIGNAL_S: Final = 0.5
_FIRST_POLL_S: Final = 0.5


def follow(
    master: str | None,
    submitted: Submitted,
    options: Mapping[str, Any],
    deadline: Deadline,
    signals: Sequence[signal.Signals],
) -> int:
    """Follow a new submission, copy its outputs back, and return the exit code.

    `signals` has the signals that have arrived since the submission was sent.
    """
    logs.setup("error")
    job = submitted.fields
    tracker = Tracker(job["name"], job["instances"], is_together=fields.is_together(options))

    async def main() -> tuple[int, bool]:
        follower = _Follower(master, submitted, options, deadline, tracker)
        return await follower.run(signals), follower.given_up is not None

    try:
        code, has_given_up = asyncio.run(main())
    except MesosPyError:
        say(_continues(submitted.number))
        raise
    if code and not has_given_up and submitted.files.hint and not options["quiet"]:
        say(submitted.files.hint)
    if tracker.result and tracker.result.get("has_undeclared") and not options["quiet"]:
        say(tracker.result["results"])
    if "outputs" in job:
        from frameworks.jobs.cli.run.outputs import copy_back

        copy_code = copy_back(master, submitted, tracker, options)
        return code or copy_code
    return code


def _continues(number: int) -> str:
    return (
        f"submission {number} may still run; follow it with `mesos-py logs -f {number}`, "
        f"or end it with `mesos-py job cancel {number}`"
    )


class _Follower:
    """The client of one attached submission.

    Attributes:
        given_up: The exit code, if this client has cancelled the run or stopped following it.
    """

    def __init__(
        self,
        master: str | None,
        submitted: Submitted,
        options: Mapping[str, Any],
        deadline: Deadline,
        tracker: Tracker,
    ) -> None:
        self._submitted, self._options, self._deadline = submitted, options, deadline
        self._tracker, self._loop = tracker, asyncio.get_running_loop()
        self.given_up: int | None = None
        # Each activity has its own connection, so that a long poll does not delay a cancellation.
        self._callers = [Caller(master, submitted.number) for _ in range(4)]
        self._poller, self._explainer, self._renewer, self._canceller = self._callers
        self._relay = Relay(master or default_master())

        several = tracker.instances > 1
        self._bar: Bar | None = None
        if several and not options["quiet"] and sys.stderr.isatty():
            from frameworks.jobs.cli.run import progress

            self._bar = progress.Bar(tracker)
        # If stdout shares the terminal with the progress bar, print output above the bar.
        sink = Sink(self._bar.show if self._bar is not None and sys.stdout.isatty() else None)
        prefix = several if options["prefix"] is None else options["prefix"]
        self._logs = Multiplexer(self._relay, tracker, self._info)
        self._copies = Copies(self._logs, sink, self._warn, self._on_broken_pipe, prefix=prefix)
        self._fed: asyncio.Queue[str] = asyncio.Queue()
        self._stdin: StdinForwarder | None = None
        if options["interactive"]:
            self._stdin = StdinForwarder(
                tracker,
                self._relay.write_input,
                self._on_stdin_failed,
                self._fed.put_nowait,
                is_session=options["tty"],
            )

        # Completes when the client should exit, or fails with the error of any activity.
        self._finished: asyncio.Future[None] = self._loop.create_future()
        self._activities: set[asyncio.Task[None]] = set()
        self._signalled_s: float | None = None
        self._is_cancelled = self._is_connected = False
        self._has_polled = asyncio.Event()
        grace_s = options["kill_grace_s"]
        self._grace_s: float = DEFAULT_GRACE_S if grace_s is None else grace_s

    async def run(self, signals: Sequence[signal.Signals]) -> int:
        """Follow the submission, and return the exit code. Raises MesosPyError."""
        options, tracker = self._options, self._tracker
        tracker.busy_until_s = self._loop.time()
        if sys.stderr.isatty():
            self._info(f"submission {self._submitted.number}")
        for text in self._submitted.warnings:
            self._info(f"warning: {text}")
        try:
            with on_ending_signals(self._on_signal):
                self._start(self._poll())
                if not options["quiet"]:
                    self._start(self._explain())
                if "gang" in self._submitted.fields:
                    self._start(self._refuse_oversized_gang())
                if options["interactive"] or options["failover_timeout_s"] is not None:
                    self._start(self._renew())
                if options["timeout_s"] is not None:
                    self._start(self._await_timeout())
                if self._bar is not None:
                    self._bar.start()
                for number in signals:
                    self._on_signal(number)
                await self._finished
        finally:
            await self._close()
        if self.given_up is not None:
            return self.given_up
        if self._stdin is not None and self._stdin.incomplete:
            return Exit.INCOMPLETE
        assert tracker.result is not None
        is_incomplete = self._copies.incomplete or tracker.has_gaps
        return tracker.result["exit_code"] or (Exit.INCOMPLETE if is_incomplete else Exit.OK)

    async def _close(self) -> None:
        if self._bar is not None:
            self._bar.stop()
        for task in self._activities:
            task.cancel()
        await asyncio.gather(*self._activities, return_exceptions=True)
        for caller in self._callers:
            caller.close()
        if self._stdin is not None:
            await self._stdin.close()
        await self._copies.close()
        await self._logs.close()
        await self._relay.close()

    def _start(self, activity: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(activity)
        self._activities.add(task)
        task.add_done_callback(self._on_activity_done)

    def _on_activity_done(self, task: asyncio.Task[None]) -> None:
        self._activities.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None and not self._finished.done():
            self._finished.set_exception(error)

    def _finish(self) -> None:
        if not self._finished.done():
            self._finished.set_result(None)

    # --- Tasks -----------------------------------------------------------------------------------

    async def _poll(self) -> None:
        tracker, query, first = self._tracker, {"from": "0"}, None
        while tracker.result is None:
            reply = None
            with contextlib.suppress(NotFound):
                reply = await self._poller.tasks(query, self._on_outage)
            first, self._is_connected = first or reply, True
            # A master that has lost its registry gives the same number to another submission.
            if reply is None or first is None or reply["task_prefix"] != first["task_prefix"]:
                self._warn("the master has forgotten the run; see `mesos-py tasks` for its tasks")
                self._leave(Exit.NOT_RUN)
                return
            if reply is first and reply["timeout"] and self._options["time_limit_s"] is None:
                self._info(f"time limit: {duration_text(reply['timeout'])}, the role's default")
            for action in tracker.apply(reply, self._loop.time()):
                self._take(action)
            self._has_polled.set()
            if self._stdin is not None:
                self._stdin.on_changes()
            if self._bar is not None:
                self._bar.update()
            query = {"from": str(tracker.position), AFTER: reply["revision"]}
            if "live" in reply and "result" not in reply:
                await asyncio.sleep(min(_MAX_PAUSE_S, _PAUSE_PER_INDEX_S * tracker.unfinished))
        await self._copies.finish()
        if self._stdin is not None:
            await self._stdin.finish()
        if (text := tracker.unexplained_end) and self.given_up is None:
            self._warn(text)
        self._finish()

    def _on_outage(self, why: str) -> None:
        self._is_connected = False
        self._info(f"lost the master ({why}); trying again")

    def _take(self, action: Action) -> None:
        match action:
            case Follow(task, has_output, is_excused):
                if is_excused:
                    self._copies.excuse(task.task_id)
                ids = self._tracker.framework_id, task.task_id
                self._copies.follow(*ids, task.index, task.title, ran=has_output)
                if task.ran and self._stdin is not None:
                    self._stdin.forward(*ids, task.index)
            case GiveUp(task):
                give_up = self._copies.give_up
                self._loop.call_later(_LOST_OUTPUT_S, give_up, task.task_id, task.title)
            case Say(text, important):
                (self._warn if important else self._info)(text)

    async def _renew(self) -> None:
        """Renew the run's lease, and report the tasks that have all of their input."""
        lease_s = self._options["failover_timeout_s"]
        interval_s = min(max((INPUT_LEASE_S if lease_s is None else lease_s) / 4, 1.0), 30.0)
        while True:
            fed = []
            with contextlib.suppress(TimeoutError):
                fed.append(await asyncio.wait_for(self._fed.get(), interval_s))
            while len(fed) < MAX_BATCH and not self._fed.empty():
                fed.append(self._fed.get_nowait())
            # `_poll` reports a forgotten submission.
            with contextlib.suppress(NotFound):
                await self._renewer.act("renew", fed=fed)

    # --- Waiting ---------------------------------------------------------------------------------

    async def _explanation(self) -> Json:
        with contextlib.suppress(NotFound):
            return await self._explainer.tasks({"from": str(self._tracker.position), "explain": ""})
        return {}

    async def _explain(self) -> None:
        """Print why instances wait whenever the reason changes, unless tasks are starting."""
        tracker, line = self._tracker, WaitingLine()
        while True:
            if (pause_s := tracker.busy_until_s + _EXPLAIN_AFTER_S - self._loop.time()) > 0:
                await asyncio.sleep(pause_s)
                continue
            if tracker.has_waiting and (found := await self._explanation()).get("waits"):
                text = "; ".join(await self._reasons(found))
                if self.given_up is None and line.update(text, self._loop.time()):
                    self._info(f"{self._waiting_title(found['waiting'])}: {text}")
            await asyncio.sleep(_EXPLAIN_AGAIN_S)

    def _waiting_title(self, queued: int) -> str:
        if not queued:
            return RunState.STARTING
        state = self._tracker.queued_state
        return f"{state} for {queued} more" if self._tracker.instances > 1 else state

    async def _reasons(self, found: Json) -> list[str]:
        """Return the master's reasons, which are the more precise, or else the job scheduler's."""
        job, framework_id = self._submitted.job, found["asks_master"]
        reasons: list[str] = []
        if framework_id is not None:
            findings = await self._explainer.call(
                lambda client: findings_of(client, [framework_id])
            )
            reasons = about_job(findings, job)
        # The master knows the run only by the name of its job, which has a suffix.
        names = repr(job), repr(self._submitted.fields["name"])
        return [each.replace(*names) for each in reasons or (e["reason"] for e in found["waits"])]

    async def _refuse_oversized_gang(self) -> None:
        """Cancel a gang that would not fit on the idle cluster, instead of waiting forever."""
        before, pause_s = "", 0.0
        while self.given_up is None and not self._tracker.last:
            await asyncio.sleep(pause_s)
            misfit = (await self._explanation()).get("misfit", "")
            # After a failover, the cluster looks small until its agents have re-registered.
            if misfit and misfit == before and not await self._relay.awaits_agents():
                self._warn(f"error: the gang would not fit even on idle agents: {misfit}")
                self._cancel(Exit.NOT_RUN, "")
            before, pause_s = misfit, _MISFIT_S if misfit or not pause_s else _EXPLAIN_AGAIN_S

    # --- Ending early ----------------------------------------------------------------------------

    def _on_signal(self, number: signal.Signals) -> None:
        now_s = self._loop.time()
        if number.name == "SIGHUP":
            self._on_hangup(of_signal(number))
        elif self._signalled_s is None:
            self._signalled_s = now_s
            self._cancel(of_signal(number), "interrupted")
        elif now_s - self._signalled_s > _SAME_SIGNAL_S:
            self._abandon()

    def _on_hangup(self, code: int) -> None:
        if self._stdin is not None and not self._stdin.has_sent_all:
            # The tasks would wait forever for the rest of their input.
            self._cancel(code, "the terminal was closed")
        elif self.given_up is None:
            self._warn(_continues(self._submitted.number))
            self._leave(code)

    def _on_broken_pipe(self) -> None:
        discard_stdout()
        self._cancel(Exit.NO_READER, "output pipe closed")

    def _on_stdin_failed(self, task_id: str, index: int, reason: str) -> None:
        self._warn(f"error: cannot forward stdin to task {task_id}: {reason}")
        is_one_index = fields.is_together(self._options)
        self._start(self._canceller.act("cancel", indices=str(0 if is_one_index else index)))

    async def _await_timeout(self) -> None:
        """Report --timeout, at which the job scheduler cancels the run by itself."""
        await asyncio.sleep(self._deadline.left_s())
        self._is_cancelled = True
        self._give_up(Exit.TIMED_OUT)
        self._announce_kills(self._deadline.message)
        # Skip the grace period while disconnected, because the end of the tasks cannot be seen.
        grace_s = self._grace_s if self._tracker.live and self._is_connected else 0.0
        self._deadline.extend(grace_s)
        await asyncio.sleep(grace_s + _TIMED_OUT_WAIT_S)
        self._abandon()

    def _cancel(self, code: int, why: str) -> None:
        if self.given_up is None:
            self._give_up(code)
            self._start(self._send_cancellation(why))
            self._loop.call_later(self._grace_s + KILL_WAIT_S, self._abandon)

    async def _send_cancellation(self, why: str) -> None:
        # A very early interrupt waits for the first poll, which says how many tasks it kills.
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._has_polled.wait(), _FIRST_POLL_S)
        self._announce_kills(why)
        await self._canceller.act("cancel")
        self._is_cancelled = True

    def _give_up(self, code: int) -> None:
        if self.given_up is None:
            self.given_up = code
        if self._stdin is not None:
            self._stdin.stop()

    def _announce_kills(self, why: str) -> None:
        count = len(self._tracker.live)
        if why:
            self._info(why + f"; killing {count} task{'s' * (count > 1)}" * bool(count))

    def _abandon(self) -> None:
        """Stop waiting for the tasks of a cancelled run, and for their output."""
        if not self._is_cancelled and self._tracker.result is None:
            self._warn(f"the master did not answer, so {_continues(self._submitted.number)}")
        if self._copies.pending:
            self._warn("the remaining output was not read")
        self._copies.cancel()
        self._finish()

    def _leave(self, code: int) -> None:
        self._give_up(code)
        self._copies.cancel()
        self._finish()

    # --- Messages --------------------------------------------------------------------------------

    def _info(self, text: str) -> None:
        if not self._options["quiet"]:
            self._warn(text)

    def _warn(self, text: str) -> None:
        """Print a message that --quiet does not suppress."""
        newline = "\n" if self._stdin is None else self._stdin.newline
        line = f"{PROGRAM}: {printable(' '.join(text.split()))}{newline}"
        # A closed stderr must not keep the client from cancelling the run.
        with contextlib.suppress(OSError):
            if self._bar is not None:
                self._bar.show(line.encode())
            else:
                sys.stderr.write(line)
                sys.stderr.flush()
