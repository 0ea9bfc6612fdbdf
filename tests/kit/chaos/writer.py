"""A client that continuously sends every master requests that only a leader may accept.

One request stores a number as the weight of an unused role. The other kills a nonexistent task,
which needs no registry and so also exposes a leader that cannot reach one.

`python -m tests.kit.chaos.writer FILE HOST:PORT,HOST:PORT,...` appends a `leaders.Write` as JSON
for each attempt. On SIGTERM it finishes the attempts in flight and exits.
"""

from __future__ import annotations

import itertools
import json
import os
import signal
import sys
import threading
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Final

import grpc

from mesos_py.base.address import parse_address
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.operator_pb2_grpc import OperatorServiceStub
from tests.kit.chaos.leaders import Write

ROLE: Final = "written"
_PAUSE_S: Final = 0.1
_TIMEOUT_S: Final = 2.0
# These codes mean that the write never takes effect: the master does not lead, or the call was not
# sent.
_REFUSED: Final = frozenset({grpc.StatusCode.FAILED_PRECONDITION, grpc.StatusCode.INVALID_ARGUMENT})


class Writer:
    """A writer with one thread per master and a shared output file."""

    def __init__(self, file: Path) -> None:
        self._fd = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        # Skip 1, the default weight, which is not stored.
        self._numbers = itertools.count(2)
        self.ending = threading.Event()

    def ask(self, master: str) -> None:
        """Send requests to one master at intervals until stopped."""
        with rpc.open_blocking_channel(
            parse_address(master), Identity.from_environment()
        ) as channel:
            stub = OperatorServiceStub(channel)
            while not self.ending.wait(_PAUSE_S):
                for number in (next(self._numbers), None):
                    write = _attempt(stub, master, number)
                    os.write(self._fd, (json.dumps(asdict(write)) + "\n").encode())


def _attempt(stub: OperatorServiceStub, master: str, number: int | None) -> Write:
    sent_s = time.monotonic()
    code = _code(stub, _decide() if number is None else _store(number))
    done = grpc.StatusCode.OK if number is not None else grpc.StatusCode.NOT_FOUND
    accepted = True if code is done else False if code in _REFUSED else None
    return Write(number, master, sent_s, time.monotonic(), accepted)


def _code(stub: OperatorServiceStub, call: op.Call) -> grpc.StatusCode:
    try:
        stub.Execute(call, timeout=_TIMEOUT_S)
    except grpc.RpcError as error:
        code: grpc.StatusCode = error.code()
        return code
    return grpc.StatusCode.OK


def _store(number: int) -> op.Call:
    call = op.Call(type=op.Call.UPDATE_WEIGHTS)
    call.update_weights.weight_infos.add(role=ROLE, weight=number)
    return call


def _decide() -> op.Call:
    call = op.Call(type=op.Call.KILL_TASK)
    call.kill_task.framework_id.value = call.kill_task.task_id.value = "nobody"
    return call


def read(file: Path) -> list[Write]:
    if not file.exists():
        return []
    whole = file.read_text().rpartition("\n")[0]
    return [Write(**json.loads(line)) for line in whole.splitlines()]


def main(argv: Sequence[str]) -> None:
    file, masters = argv
    writer = Writer(Path(file))
    signal.signal(signal.SIGTERM, lambda *_: writer.ending.set())
    threads = [threading.Thread(target=writer.ask, args=(master,)) for master in masters.split(",")]
    for thread in threads:
        thread.start()
    for thread in threads:
        # Any thread can receive SIGTERM, but its handler runs only when this one wakes up.
        while thread.is_alive():
            thread.join(_PAUSE_S)


if __name__ == "__main__":
    main(sys.argv[1:])
