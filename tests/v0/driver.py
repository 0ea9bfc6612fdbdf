"""The real Mesos 1.11 scheduler driver, in a process of its own."""

from __future__ import annotations

import functools
import json
import os
import queue
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any, Self

from mesos_py.http import binary
from mesos_py.http.presence import PACKAGE
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit import echo_executor

PYTHON = "python2.7"
ROOT = Path(__file__).parents[2]
LIMIT_S = 60.0


@functools.cache
def installed() -> Path:
    """Install the driver if needed, and return its directory."""
    command = [ROOT / "tools/v0_driver.sh", PYTHON]
    return Path(subprocess.check_output(command, text=True).strip())


def _dump(value: Any) -> Any:
    if isinstance(value, list | tuple):
        return [_dump(each) for each in value]
    if hasattr(value, "DESCRIPTOR"):
        name = value.DESCRIPTOR.full_name.removeprefix(PACKAGE).replace("Agent", "Slave")
        return {"type": name, "hex": binary.dumps(value).hex()}
    return value


def _load(value: Any) -> Any:
    if isinstance(value, list):
        return [_load(each) for each in value]
    if isinstance(value, dict):
        kind = getattr(pb, value["type"].replace("Slave", "Agent"))
        return kind.FromString(bytes.fromhex(value["hex"]))
    return value


class Credential:
    """A `mesos.Credential`, which the mesos-py protobufs lack."""

    def __init__(self, principal: str, secret: str) -> None:
        # Parameter also has two strings, in fields 1 and 2.
        data = pb.Parameter(key=principal, value=secret).SerializeToString()
        self.json = {"type": "Credential", "hex": data.hex()}


class Driver:
    """A scheduler. `call` invokes a method of the driver, and `wait` returns a callback's data."""

    def __init__(
        self,
        master: str,
        *,
        implicit_acks: bool = True,
        credential: Credential | None = None,
        ip: str = "127.0.0.1",
        **fields: Any,
    ) -> None:
        self.info = pb.FrameworkInfo(
            **{"user": "root", "name": "v0", "failover_timeout": 600, **fields}
        )
        environment = {
            **os.environ,
            "LD_LIBRARY_PATH": str(installed() / "lib"),
            "LIBPROCESS_IP": ip,
        }
        self.process = subprocess.Popen(
            [PYTHON, "-E", Path(__file__).with_name("bridge.py"), installed()],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=environment,
        )
        self._callbacks: queue.Queue[tuple[str, list]] = queue.Queue()
        # Callbacks that `wait` has skipped.
        self.skipped: list[tuple[str, list]] = []
        self._reader = threading.Thread(target=self._read)
        self._reader.start()
        login = [credential.json] if credential else []
        self._send([_dump(self.info), master, int(implicit_acks), *login])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self._reader.join()
        self.process.communicate()

    def _read(self) -> None:
        for line in self.process.stdout:
            name, arguments = json.loads(line)
            self._callbacks.put((name, _load(arguments)))

    def _send(self, content: object) -> None:
        self.process.stdin.write(json.dumps(content) + "\n")
        self.process.stdin.flush()

    def call(self, method: str, *arguments: Any) -> None:
        self._send([method, _dump(arguments)])

    def wait(self, name: str) -> list:
        """Return the arguments of the oldest callback with this name."""
        while not (found := [each for each in self.skipped if each[0] == name]):
            assert "error" not in dict(self.skipped), self.skipped
            self.skipped.append(self._callbacks.get(timeout=LIMIT_S))
        self.skipped.remove(found[0])
        return found[0][1]

    def registered(self) -> pb.FrameworkID:
        self.info.id.CopyFrom(self.wait("registered")[0])
        return self.info.id

    def offer(self) -> pb.Offer:
        return self.wait("resourceOffers")[0][0]

    def status(self, state: int) -> pb.TaskStatus:
        """Return the next update with this state."""
        while (status := self.wait("statusUpdate")[0]).state != state:
            assert status.state in (pb.TASK_STARTING, pb.TASK_RUNNING), status
        return status

    def launch(self, task_id: str, command: str | None = "sleep 600") -> pb.Offer:
        """Launch a command, or with None the echo executor, on the next offer."""
        offer = self.offer()
        task = pb.TaskInfo(
            name=task_id,
            task_id=pb.TaskID(value=task_id),
            agent_id=offer.agent_id,
            resources=Resources.parse("cpus:0.1;mem:64").to_proto(),
        )
        if command is None:
            task.executor.executor_id.value = "echo"
            task.executor.command.value = f"exec {sys.executable} {echo_executor.__file__}"
        else:
            task.command.value = command
        self.call("launchTasks", [offer.id], [task], pb.Filters(refuse_seconds=0))
        return offer
