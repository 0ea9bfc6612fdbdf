"""The job scheduler's main loop. Standard input is a socket to the master."""

from __future__ import annotations

import contextlib
import secrets
import socket
from collections.abc import Iterator
from functools import partial
from typing import Final

from frameworks.jobs.service.shell import Shell
from mesos_py.base import gc_tuning
from mesos_py.base.clock import SystemClock
from mesos_py.base.prctl import set_parent_death_signal
from mesos_py.errors import InvalidValue
from mesos_py.http import recordio
from mesos_py.telemetry import logs
from mesos_py.v1.jobs_pb2 import Input, Output

_MAX_INPUT_BYTES: Final = 1 << 30
_READ_BYTES: Final = 64 * 1024


def main() -> None:
    """Answer the master until it closes the socket."""
    # Have the kernel kill this process when the master exits. A hung scheduler would not notice
    # that the socket has closed.
    set_parent_death_signal()
    gc_tuning.settle()
    # Use a duplicate of descriptor 0, so that the socket stays open after an exception. Otherwise
    # the master would stop this process before the traceback is printed.
    channel = socket.fromfd(0, socket.AF_UNIX, socket.SOCK_STREAM)
    with channel, logs.never_blocking(), contextlib.suppress(ConnectionError):
        for output in _rounds(_inputs(channel)):
            channel.sendall(recordio.framed(output.SerializeToString()))


def _inputs(channel: socket.socket) -> Iterator[Input]:
    reader = recordio.Reader(_MAX_INPUT_BYTES)
    while data := channel.recv(_READ_BYTES):
        yield from [Input.FromString(record) for record in reader.feed(data)]


def _rounds(inputs: Iterator[Input]) -> Iterator[Output]:
    shell = None
    for message in inputs:
        if shell is None:
            logs.setup(message.start.log_level, message.start.log_format)
            try:
                shell = Shell(message, SystemClock(), partial(secrets.token_hex, 4))
            except InvalidValue as error:
                yield Output(round=message.round, fatal=error.message)
                return
        yield shell.run_round(message)
