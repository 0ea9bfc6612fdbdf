"""The local process that stands in for a task of `remote.run_task`.

The stand-in behaves like ssh: it relays the task's streams, signals and exit status. srun can
therefore treat all tasks as its children. If the stand-in dies, the task is killed.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import termios
import tty
from base64 import b64decode, b64encode
from collections.abc import Iterator

from frameworks.slurm.core import environment, signals
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.node import channel, host, memory, remote
from frameworks.slurm.node.remote import Peer, Request


def request_for(argv: list[str], variables: Variables, limits: str, *, pty: bool) -> Request:
    """Describe a command that should run with this process's directory, umask and terminal size."""
    os.umask(umask := os.umask(0o077))
    return {
        "argv": argv,
        "variables": variables,
        "directory": os.getcwd(),
        "umask": str(umask),
        "limits": limits,
        "window": termios.tcgetwinsize(0) if pty else None,
    }


def become(port: int, request: Request, task: Variables) -> None:
    """Run a task on the node that listens on `port`, and exit with the task's status.

    Port 0 stands for this node, for which `task` has the agent's variables. Raises OSError.
    """
    # Close the other tasks' pipes, which this process inherited because it does not call exec.
    for name in os.listdir("/proc/self/fd"):
        os.closerange(max(3, int(name)), int(name) + 1)
    # Avoid asyncio.run, which would wait for the thread that reads stdin.
    host.exit_like(asyncio.new_event_loop().run_until_complete(_connect(port, request, task)))


async def _connect(port: int, request: Request, task: Variables) -> int:
    variables, running = request["variables"], []
    if port:
        sandbox = variables[environment.JOB_DIRECTORY]
        node = await channel.connect(sandbox, variables["SLURMD_NODENAME"], port)
    else:
        node, other_end = [await channel.over(each) for each in socket.socketpair()]
        running.append(asyncio.create_task(remote.run_task(other_end, task)))
    relayed = {n: n for n in signals.FORWARDED} | {signals.SUSPEND_STEPS: signal.SIGSTOP}
    for received, sent in relayed.items():
        asyncio.get_running_loop().add_signal_handler(received, node.post, "signal", sent)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    return await relay(node, request)


async def relay(node: Peer, request: Request) -> int:
    """Start a task, connect it to this process's streams, and return its exit code."""
    loop = asyncio.get_running_loop()
    await node.send("run", request)
    with _raw_terminal(node) if request["window"] else contextlib.nullcontext():
        while True:
            kind, value = await node.receive()
            if kind == "exit":
                return int(value)
            if kind == "oom":
                memory.add_member(request["variables"][environment.JOB_DIRECTORY], *value)
            elif kind == "read":
                reading = loop.run_in_executor(None, _read_input)
                reading.add_done_callback(lambda done: node.post("input", done.result()))
            else:
                await asyncio.to_thread(host.write_all, value[0], b64decode(value[1]))


@contextlib.contextmanager
def _raw_terminal(node: Peer) -> Iterator[None]:
    def resize() -> None:
        node.post("window", termios.tcgetwinsize(0))

    asyncio.get_running_loop().add_signal_handler(signal.SIGWINCH, resize)
    saved = termios.tcgetattr(0)
    tty.setraw(0, termios.TCSADRAIN)
    try:
        yield
    finally:
        with contextlib.suppress(termios.error):
            termios.tcsetattr(0, termios.TCSADRAIN, saved)


def _read_input() -> str:
    return b64encode(host.read_input()).decode()
