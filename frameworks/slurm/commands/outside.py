"""Run a command on a job's first node from elsewhere, and reconnect after an outage."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import time

from frameworks.jobs.client import JobClient, Record
from frameworks.slurm.commands import cluster, packing
from frameworks.slurm.commands.console import complain
from frameworks.slurm.core import environment, signals, step_options
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import channel, host, limits, link, shells, stand_in
from frameworks.slurm.node.remote import Request
from mesos_py.cli import process
from mesos_py.errors import Forbidden, MesosPyError, Unauthenticated, Unavailable

_FIRST_CONNECTION_S, _CLOSE_S, _RETRY_S, _SECOND_INTERRUPT_S = 90, 10, 1, 1


def run_step(number: int, record: Record, options: Options, argv: list[str], own: Variables) -> int:
    """Run a step in a job, and return its exit code. With `owns-job`, the job then ends."""
    is_last = "owns-job" in options
    variables = environment.inheritable(own)
    if "jobid" not in options and not is_last:
        kept = ("SLURM_", environment.IN_STEP)
        variables |= {name: value for name, value in own.items() if name.startswith(kept)}
    pty = "pty" in options
    variables = shells.with_commands(variables, packing.COMMANDS, is_interactive=pty)
    options = options | {"chdir": os.path.abspath(options.get("chdir", "."))}
    argv = [*host.python_command("step"), *map("=".join, options.items()), "--", *argv]
    wanted = limits.own(step_options.limit_names(options))
    request = stand_in.request_for(argv, variables, wanted, pty=pty)
    # The step relays the terminal once more, so the terminal between must not act on any key.
    request |= {"directory": "/", "raw": True}
    if not step_options.reads_stdin(options):
        _close_stdin()
    return _run(_Session(number, record, is_last), request)


def end_job(number: int, record: Record, code: int) -> None:
    """End a job of salloc with an exit code."""
    _close_stdin()
    request = stand_in.request_for(["/bin/sh", "-c", f"exit {code}"], {}, "", pty=False)
    _run(_Session(number, record, is_last=True), request | {"directory": "/"})


def _close_stdin() -> None:
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)


def _run(session: _Session, request: Request) -> int:
    process.resume_gc()
    # Avoid asyncio.run, which would wait for the thread that reads stdin.
    code = asyncio.new_event_loop().run_until_complete(session.run(request))
    return code if code >= 0 else 128 - code


class _Session:
    """The client of `node.session`."""

    def __init__(self, number: int, record: Record, is_last: bool) -> None:
        self._number, self._task_id, self._link = number, record.task_id or "", link.Link()
        self._argv = [*host.python_command("session"), os.urandom(8).hex(), "last" * is_last]
        self._is_over, self._interrupted_s = False, 0.0
        # The explanation that was last printed for an unreachable agent.
        self._outage = ""

    async def run(self, request: Request) -> int:
        loop = asyncio.get_running_loop()
        relaying = asyncio.create_task(stand_in.relay(self._link, request))
        connecting = asyncio.create_task(self._stay_connected())
        # Leave job control to the shell, and respect nohup.
        forwarded = signals.FORWARDED - {signal.SIGTSTP, signal.SIGCONT}
        if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:
            forwarded -= {signal.SIGHUP}
        for number in forwarded:
            loop.add_signal_handler(number, self._forward, number, relaying)
        await asyncio.wait((relaying, connecting), return_when=asyncio.FIRST_COMPLETED)
        if connecting.done() and self._link.has_arrived("exit"):
            await asyncio.wait([relaying])
        is_lost, self._is_over = not relaying.done(), True
        relaying.cancel()
        self._link.post("close")
        await asyncio.wait((relaying, connecting), timeout=_CLOSE_S if self._link.channel else 0.1)
        if is_lost:
            raise SlurmError(f"lost the step in job {self._number}: {connecting.result()}")
        return 128 + signal.SIGINT if relaying.cancelled() else relaying.result()

    def _forward(self, number: int, relaying: asyncio.Task[int]) -> None:
        self._link.post("signal", number)
        if number == signal.SIGINT:
            if time.monotonic() - self._interrupted_s < _SECOND_INTERRUPT_S:
                relaying.cancel()
            self._interrupted_s = time.monotonic()

    async def _stay_connected(self) -> str:
        """Connect again whenever the connection breaks. Return the reason for giving up."""
        deadline_s, has_warned = time.monotonic() + _FIRST_CONNECTION_S, False
        while True:
            ours, theirs = socket.socketpair()
            executing = asyncio.create_task(asyncio.to_thread(self._execute, theirs))
            await self._link.use(await channel.over(ours), 4 * link.HEARTBEAT_S)
            if self._is_over or self._link.has_arrived("exit"):
                return ""
            if self._link.has_heard:
                deadline_s, has_warned = time.monotonic() + link.OUTAGE_S, False
            await asyncio.wait([executing], timeout=_RETRY_S)
            reason, is_final = executing.result() if executing.done() else ("no reply", False)
            if is_final or time.monotonic() > deadline_s:
                return reason
            await asyncio.sleep(_RETRY_S)
            if await asyncio.to_thread(self._has_ended):
                return "the job has ended"
            if not has_warned and not self._link.has_heard:
                has_warned = True
                complain("srun", f"reconnecting to job {self._number}: {reason}", "warning")

    def _execute(self, stream: socket.socket) -> tuple[str, bool]:
        """Connect a socket to the session. Return why that ended, and whether a retry is futile."""
        errors: list[bytes] = []
        try:
            with stream, JobClient(deadline_s=_CLOSE_S) as client:
                code = client.execute(
                    self._task_id,
                    self._argv,
                    stdin=stream.fileno(),
                    stdout=stream.sendall,
                    stderr=errors.append,
                )
        except (MesosPyError, OSError) as error:
            return str(error), isinstance(error, Forbidden | Unauthenticated)
        reason = b"".join(errors).decode(errors="replace").strip()
        return reason or "the connection was closed", 0 < code < 128

    def _has_ended(self) -> bool:
        with contextlib.suppress(Unavailable):
            found = cluster.query(lambda client: client.submission(self._number))
            record = found.records[self._number - found.number]
            if record.cause == "unreachable" and found.message != self._outage:
                complain("srun", f"job {self._number} {found.message}", "warning")
            self._outage = found.message if record.cause == "unreachable" else ""
            return record.end_time is not None or record.task_id != self._task_id
        return False
