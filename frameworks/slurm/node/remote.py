"""Run a task for a `stand_in` process, which is usually on another host."""

from __future__ import annotations

import asyncio
import os
import signal
import termios
import tty
from base64 import b64decode, b64encode
from typing import Any

from frameworks.slurm.core import environment, signals
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import channel, host, limits, link, memory
from frameworks.slurm.node.mpi import guards
from frameworks.slurm.node.task_process import POLL_S, TaskProcess

Peer = channel.Channel | link.Link
Request = dict[str, Any]
_CHUNK = 65536


def _is_of_step(request: Request) -> bool:
    """Return whether a request is for a step's task, and not for the process that runs a step."""
    return "gpus" in request


def _variables_here(request: Request, task: Variables) -> Variables:
    """Return a task's environment, with this node's sandbox, GPUs and temporary directory."""
    given: Variables = request["variables"]
    found = environment.merge(task, given) | {environment.JOB_DIRECTORY: task["MESOS_SANDBOX"]}
    if not os.path.isdir(given.get("TMPDIR", "/")):
        found["TMPDIR"] = task.get("TMPDIR", "/tmp")
    if _is_of_step(request):
        return environment.for_step(found, task, request["gpus"], request["step-gpus"])
    return found


def _open_terminal(request: Request) -> tuple[list[int], list[int]]:
    ours, theirs = os.openpty()
    termios.tcsetwinsize(ours, request["window"])
    if "raw" in request:
        modes = termios.tcgetattr(theirs)
        modes[tty.IFLAG] = modes[tty.LFLAG] = 0
        termios.tcsetattr(theirs, termios.TCSANOW, modes)
    return [theirs], [os.dup(ours), ours]


def _start(request: Request, task: Variables) -> tuple[int, list[int]]:
    """Start a task, and return its PID and this process's ends of its input and outputs."""
    if request["window"]:
        theirs, ours = _open_terminal(request)
    else:
        theirs, ours = map(list, zip(os.pipe(), os.pipe()[::-1], os.pipe()[::-1], strict=True))
    # Block signals around the fork, because the child has this process's handlers until its exec.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {*signals.FORWARDED, signals.ABORT_STEP})
    if not (pid := os.fork() if request["window"] else host.fork(theirs)):
        try:
            if request["window"]:
                os.login_tty(theirs[0])
            signal.signal(signals.ABORT_STEP, signal.SIG_DFL)
            os.umask(int(request["umask"]))
            host.enter(request["directory"])
            limits.apply(request["limits"])
            execute = guards.execute_task if _is_of_step(request) else host.execute
            execute(request["argv"], _variables_here(request, task))
        except SlurmError as error:
            host.write_all(2, os.fsencode(f"slurmstepd: error: {error}\n"))
        finally:
            os._exit(1)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    for unused in theirs:
        os.close(unused)
    for kept in ours:
        os.set_blocking(kept, False)
    return pid, ours


async def run_task(leader: Peer, task: Variables, abort: int = signal.SIGKILL) -> int:
    """Run one task until its stand-in says "close" or disconnects, and return its exit code.

    A task that is still running at that time gets the signal `abort`.
    """
    pid, (stdin, *outputs) = _start((await leader.receive())[1], task)
    chunks: asyncio.Queue[bytes] = asyncio.Queue()
    process = TaskProcess(pid, stdin)
    ended = asyncio.create_task(_wait(process))
    helpers = [
        asyncio.create_task(_feed(leader, stdin, chunks)),
        asyncio.create_task(_report(leader, outputs, process, ended, task)),
    ]
    try:
        while (message := await leader.receive())[0] != "close":
            kind, value = message
            if kind == "input":
                chunks.put_nowait(b64decode(value))
            elif kind == "window":
                termios.tcsetwinsize(outputs[0], value)
            elif not ended.done():
                process.send(value)
    finally:
        if not ended.done() and not process.send(abort):
            host.send(pid, abort)
        for each in helpers:
            each.cancel()
        await asyncio.gather(*helpers, return_exceptions=True)
        for pipe in outputs:
            os.close(pipe)
        await ended
    return ended.result()


async def _wait(process: TaskProcess) -> int:
    pause_s = 0.002
    while (code := process.exit_code()) is None:
        await asyncio.sleep(POLL_S if process.is_flushing else pause_s)
        pause_s = min(2 * pause_s, 0.2)
    return code


async def _feed(leader: Peer, stdin: int, chunks: asyncio.Queue[bytes]) -> None:
    """Copy input from the stand-in to the task's stdin.

    Request one chunk at a time, so that unread input cannot delay a signal on the same connection.
    """
    loop, has_room = asyncio.get_running_loop(), asyncio.Event()
    try:
        leader.post("read")
        while data := await chunks.get():
            loop.add_writer(stdin, has_room.set)
            while data:
                try:
                    data = data[os.write(stdin, data) :]
                except BlockingIOError:
                    has_room.clear()
                    await has_room.wait()
            loop.remove_writer(stdin)
            leader.post("read")
    finally:
        loop.remove_writer(stdin)
        os.close(stdin)


async def _report(
    leader: Peer,
    outputs: list[int],
    process: TaskProcess,
    ended: asyncio.Task[int],
    task: Variables,
) -> None:
    await asyncio.gather(*(_copy(leader, n, pipe, ended) for n, pipe in enumerate(outputs, 1)))
    code = await asyncio.shield(ended)
    if process.notice:
        await leader.send("output", (len(outputs), b64encode(process.notice.encode()).decode()))
    is_member = "MESOS_PY_LEADER_PORT" in task and task["MESOS_PY_INSTANCE"] != "0"
    if is_member and (kills := memory.oom_kills(task["MESOS_CONTAINER_ID"])):
        await leader.send("oom", (task["MESOS_PY_INSTANCE"], kills))
    await leader.send("exit", code)


async def _copy(leader: Peer, stream: int, pipe: int, ended: asyncio.Task[int]) -> None:
    """Forward a task's output from `pipe` to the stand-in.

    Stop at EOF, or when the task has exited and the pipe is empty.
    """
    loop, changed = asyncio.get_running_loop(), asyncio.Event()
    ended.add_done_callback(lambda _: changed.set())
    try:
        while True:
            try:
                data = os.read(pipe, _CHUNK)
            except BlockingIOError:
                if ended.done():
                    return
                changed.clear()
                loop.add_reader(pipe, changed.set)
                await changed.wait()
                loop.remove_reader(pipe)
                continue
            except OSError:
                return  # A terminal reports its end as an error.
            if not data:
                return
            await leader.send("output", (stream, b64encode(data).decode()))
            # Yield to the event loop, so that continuous output does not delay signal messages.
            await asyncio.sleep(0)
    finally:
        loop.remove_reader(pipe)
