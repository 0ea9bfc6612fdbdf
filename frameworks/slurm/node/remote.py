"""A task on another node of the job, and the local process that stands in for it.

The stand-in behaves like ssh: it relays the task's streams, signals and exit status. srun can
therefore treat all tasks as its children. If the stand-in dies, the task is killed.
"""

from __future__ import annotations

import asyncio
import os
import signal
from base64 import b64decode, b64encode
from typing import Any

from frameworks.slurm.core import environment, signals, steps
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import channel, host

_CHUNK = 65536


def stand_in(port: int, argv: list[str], variables: Variables, gpus: list[int] | None) -> None:
    """Run a task on the remote node that `variables` names, and exit with the task's status.

    Raises OSError.
    """
    # Close the other tasks' pipes, which this process inherited because it does not call exec.
    for name in os.listdir("/proc/self/fd"):
        os.closerange(max(3, int(name)), int(name) + 1)
    request = {"argv": argv, "variables": variables, "gpus": gpus, "directory": os.getcwd()}
    request["umask"] = str(os.umask(0))
    # Avoid asyncio.run, which would wait for the thread that reads stdin.
    host.exit_like(asyncio.new_event_loop().run_until_complete(_relay(port, request)))


async def _relay(port: int, request: dict[str, Any]) -> int:
    variables, loop = request["variables"], asyncio.get_running_loop()
    node = await channel.connect(
        variables[environment.JOB_DIRECTORY], variables["SLURMD_NODENAME"], port
    )
    await node.send("run", request)
    relayed = {n: n for n in signals.FORWARDED} | {signals.SUSPEND_STEPS: signal.SIGSTOP}
    for received, sent in relayed.items():
        loop.add_signal_handler(received, node.post, "signal", sent)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    while True:
        kind, value = await node.receive()
        if kind == "exit":
            return int(value)
        if kind == "read":
            reading = loop.run_in_executor(None, _read_input)
            reading.add_done_callback(lambda done: node.post("input", done.result()))
        else:
            await asyncio.to_thread(host.write_all, value[0], b64decode(value[1]))


def _read_input() -> str:
    try:
        return b64encode(os.read(0, _CHUNK)).decode()
    except OSError:
        return ""


def _variables_here(request: dict[str, Any], task: Variables) -> Variables:
    """Return a task's environment, with this node's sandbox, GPUs and temporary directory."""
    given: Variables = request["variables"]
    found = environment.merge(task, given) | {environment.JOB_DIRECTORY: task["MESOS_SANDBOX"]}
    if not os.path.isdir(given.get("TMPDIR", "/")):
        found["TMPDIR"] = task.get("TMPDIR", "/tmp")
    return found | steps.visible_gpus(task.get("CUDA_VISIBLE_DEVICES"), request["gpus"])


def _start(request: dict[str, Any], task: Variables) -> tuple[int, list[int]]:
    """Start a task, and return its PID and this process's ends of its stdio pipes."""
    theirs, ours = map(list, zip(os.pipe(), os.pipe()[::-1], os.pipe()[::-1], strict=True))
    # Block signals around the fork, because the child has this process's handlers until its exec.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signals.FORWARDED)
    if not (pid := host.fork(theirs)):
        try:
            os.umask(int(request["umask"]))
            host.enter(request["directory"])
            host.execute(request["argv"], _variables_here(request, task))
        except SlurmError as error:
            host.write_all(2, os.fsencode(f"slurmstepd: error: {error}\n"))
        finally:
            os._exit(1)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    for unused, kept in zip(theirs, ours, strict=True):
        os.close(unused)
        os.set_blocking(kept, False)
    return pid, ours


async def run_task(leader: channel.Channel, task: Variables) -> None:
    """Run one task for a `stand_in` process on the leader node, until that process disconnects."""
    pid, (stdin, *outputs) = _start((await leader.receive())[1], task)
    chunks: asyncio.Queue[bytes] = asyncio.Queue()
    ended = asyncio.create_task(_wait(pid))
    helpers = [
        asyncio.create_task(_feed(leader, stdin, chunks)),
        asyncio.create_task(_report(leader, outputs, ended)),
    ]
    try:
        while True:
            kind, value = await leader.receive()
            if kind == "input":
                chunks.put_nowait(b64decode(value))
            elif not ended.done():
                host.send(-pid, value)
    finally:
        if not ended.done():
            host.send(-pid, signal.SIGKILL)
        await ended
        for each in helpers:
            each.cancel()
        await asyncio.gather(*helpers, return_exceptions=True)


async def _wait(pid: int) -> int:
    pause_s = 0.002
    while (code := host.exit_code(pid)) is None:
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, 0.2)
    host.kill_remains(pid)
    return code


async def _feed(leader: channel.Channel, stdin: int, chunks: asyncio.Queue[bytes]) -> None:
    """Copy input from the leader node to the task's stdin.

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


async def _report(leader: channel.Channel, outputs: list[int], ended: asyncio.Task[int]) -> None:
    await asyncio.gather(*(_copy(leader, n, pipe, ended) for n, pipe in enumerate(outputs, 1)))
    await leader.send("exit", await ended)


async def _copy(leader: channel.Channel, stream: int, pipe: int, ended: asyncio.Task[int]) -> None:
    """Forward a task's output from `pipe` to the leader node.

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
            if not data:
                return
            await leader.send("output", (stream, b64encode(data).decode()))
            # Yield to the event loop, so that continuous output does not delay signal messages.
            await asyncio.sleep(0)
    finally:
        loop.remove_reader(pipe)
        os.close(pipe)
