"""The job's end of an srun that runs outside of the job.

The srun executes `main` on the job's first node, as `mesos-py exec` would. Such a command ends when
its connection breaks, so `main` only copies bytes to and from a Unix socket. A daemon behind the
socket runs the step, and srun reconnects to the daemon by executing `main` again.
"""

import contextlib
import os
import signal
import socket
import sys
import threading
import time

from frameworks.slurm.core import signals
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import host
from frameworks.slurm.node.registry import Registry

_LINGER_S = 2


async def _serve(listener: socket.socket, task: Variables, registry: Registry) -> int:
    """Run the client's command, and return its exit code.

    The command is killed if the client stays away or the job ends.
    """
    import asyncio

    from frameworks.slurm.node import channel, link, remote

    client = link.Link()
    server = await asyncio.start_unix_server(
        lambda *ends: client.use(channel.Channel(*ends)), sock=listener, limit=channel.MAX_LINE
    )
    running = asyncio.create_task(remote.run_task(client, task, signals.ABORT_STEP))
    seen_s = time.monotonic()
    while not (await asyncio.wait([running], timeout=1))[0]:
        if client.channel is not None:
            seen_s = time.monotonic()
        if time.monotonic() - seen_s > link.OUTAGE_S or not registry.has_job():
            running.cancel()
    server.close()
    return 1 if running.cancelled() else running.result()


def _be_daemon(listener: socket.socket, task: Variables, *, ends_job: bool) -> None:
    import asyncio

    registry, code = Registry(task["MESOS_SANDBOX"]), 1
    # The launcher forwards the job's signals to the step, whose last output must still be sent.
    for number in (*signals.FORWARDED, signals.PREEMPTION):
        signal.signal(number, lambda *_: None)
    null = os.open(os.devnull, os.O_RDWR)
    for stream in range(3):
        os.dup2(null, stream)
    try:
        registry.add_session()
        code = asyncio.new_event_loop().run_until_complete(_serve(listener, task, registry))
    finally:
        if ends_job:
            registry.release(code if code >= 0 else 128 - code)
        # Without cgroups, the agent counts a daemon's usage only if the daemon outlives `main`.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.closerange(3, 1024)
        time.sleep(_LINGER_S)
        os._exit(0)


def _copy(source: int, target: int) -> None:
    with contextlib.suppress(OSError):
        while data := os.read(source, 2**18):
            host.write_all(target, data)
    os._exit(0)


def main() -> None:
    """Connect stdin and stdout to the session NAME. With `last`, the job ends with the session."""
    name, mode = f"slurm_session_{sys.argv[1]}", sys.argv[2]
    # Drop the script's variables, which the job's entry script adds to every command.
    task = {k: v for k, v in host.own_variables().items() if not k.startswith("SLURM")}
    os.chdir(task["MESOS_SANDBOX"])
    os.umask(0o077)
    # The socket's file stays after the daemon's exit, so that no command runs twice.
    if not os.path.exists(name):
        try:
            Registry(task["MESOS_SANDBOX"]).wait_for_job()
        except SlurmError as error:
            sys.exit(str(error))
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(name)
            listener.listen()
            if not os.fork():
                os.setsid()
                if os.fork():
                    os._exit(0)
                _be_daemon(listener, task, ends_job=mode == "last")
            os.wait()
    daemon = socket.socket(socket.AF_UNIX)
    if daemon.connect_ex(name):
        sys.exit("the step was killed on the job's first node")
    threading.Thread(target=_copy, args=(0, daemon.fileno())).start()
    _copy(daemon.fileno(), 1)
