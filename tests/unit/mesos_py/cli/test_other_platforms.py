"""Client commands on a Python that lacks Linux's names, as on macOS and Windows."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

PROGRAM = """
import asyncio, signal, socket, sys
socket.TCP_KEEPALIVE = vars(socket).pop("TCP_KEEPIDLE")
import mesos_py.cli.commands.tasks.exec_session

def unsupported(*_):
    raise NotImplementedError

del signal.SIGHUP
from mesos_py.base import signals
from frameworks.jobs.cli.run import attached

async def main():
    loop = asyncio.get_running_loop()
    loop.add_signal_handler, received = unsupported, loop.create_future()
    with signals.on_ending_signals(received.set_result):
        signal.raise_signal(signal.SIGTERM)
        assert await received is signal.SIGTERM
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL

asyncio.run(main())
"""


def test_exec_and_run_commands_do_not_require_linux_only_imports_or_signal_apis():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
