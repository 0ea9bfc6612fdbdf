"""The agent's client for supervisors, the processes that run set-up steps and sidecars."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import sys
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import Final

from agent.containers.supervisor import protocol
from agent.containers.supervisor.protocol import Plan, Report
from agent.core.tasks.environment import CONTAINER_ID
from agent.os_level import resolver, sandbox
from agent.os_level.spawn import StartRequest
from mesos_py.errors import InvalidValue

# -P keeps the sandbox out of the import path, and -S skips site-packages.
_ARGUMENTS: Final = ("-P", "-S", "-X", "utf8", "-m", "agent.containers.supervisor")


class Supervisors:
    """Communicates with the supervisor processes of an agent's tasks. Use it on the event loop."""

    def __init__(self, work_dir: str, on_report: Callable[[str], None]) -> None:
        """Call `on_report` with a container's id whenever its supervisor has a new report."""
        self._work_dir, self._on_report = work_dir, on_report
        self._root = Path(work_dir, sandbox.SUPERVISORS)
        # By container id, the descriptor of the FIFO on which the supervisor announces new reports.
        self._watched: dict[str, int] = {}

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._watched

    def recover(self, live: Container[str]) -> None:
        """Watch the supervisors of `live` containers, and delete the files of all others."""
        for path in list(self._root.glob("*")):
            if path.name not in live or not (path / protocol.CHANGED).exists():
                self.forget(path.name)
                continue
            if (found := self.report(path.name).get("format", protocol.FORMAT)) != protocol.FORMAT:
                reason = f"has format {found}, and this release reads format {protocol.FORMAT}"
                raise InvalidValue("supervisor", str(path), reason)
            self._watch(path.name)

    def create(self, main: StartRequest, plan: Plan) -> StartRequest:
        """Write a supervisor's files, and return the request that starts the supervisor.

        The warden gets the returned request instead of `main`, the main command's request. Raises
        OSError.
        """
        directory = self._root / sandbox.check_part(main["id"])
        self._root.mkdir(0o700, exist_ok=True)
        directory.mkdir(0o700)
        (directory / protocol.PLAN).write_text(json.dumps(plan))
        for name in (protocol.CONTROL, protocol.CHANGED):
            os.mkfifo(directory / name, 0o600)
        self._watch(main["id"])
        request, argv = main.copy(), [sys.executable, *_ARGUMENTS, self._work_dir, str(directory)]
        request.update({"exe": argv[0], "argv": argv, "user": None, "rlimits": []})
        # Command checks must use the main command's user and environment, not the supervisor's, so
        # save the main command's request for them.
        if request.pop("probed", False):
            (directory / protocol.PROBED).write_text(json.dumps(main))
        # The supervisor may be root, so it must get none of the task's variables.
        request["env"] = {
            "PYTHONPATH": str(Path(__file__).parents[3]),
            CONTAINER_ID: main["id"],
            "MESOS_DIRECTORY": "/".join((self._work_dir, *main["sandbox"])),
        }
        if resolver.BRIDGE_VARIABLE in main["env"]:
            request["env"][resolver.BRIDGE_VARIABLE] = ""
        return request

    def _watch(self, container_id: str) -> None:
        path = self._root / container_id / protocol.CHANGED
        fd = self._watched[container_id] = os.open(path, os.O_RDWR | os.O_NONBLOCK)

        def on_change() -> None:
            with contextlib.suppress(BlockingIOError):
                os.read(fd, 65536)
            self._on_report(container_id)

        asyncio.get_running_loop().add_reader(fd, on_change)

    def report(self, container_id: str) -> Report:
        """Return a supervisor's latest report, which is empty if there is none."""
        try:
            report: Report = json.loads((self._root / container_id / protocol.REPORT).read_bytes())
        except OSError, ValueError:
            return {}
        return report

    def program_pid(self, container_id: str) -> int:
        """Return the pid of the running set-up step or main command, or 0.

        That process has the task's rlimits, unlike the supervisor.
        """
        return self.report(container_id).get("pid", 0) if container_id in self else 0

    def probed_requests(self) -> Iterator[StartRequest]:
        """Yield the start requests of the main commands that have command checks."""
        for path in self._root.glob(f"*/{protocol.PROBED}"):
            # The file is incomplete if the agent died while writing it.
            with contextlib.suppress(ValueError):
                yield json.loads(path.read_bytes())

    def send(self, container_id: str, command: str, number: int) -> bool:
        """Send a command. Return False if the supervisor is not listening yet, or has exited."""
        path = self._root / container_id / protocol.CONTROL
        try:
            with sandbox.closing(os.open(path, os.O_WRONLY | os.O_NONBLOCK)) as fd:
                os.write(fd, f"{command} {number}\n".encode())
        except OSError:
            return False
        return True

    def forget(self, container_id: str) -> None:
        """Delete the files of a supervisor that has exited."""
        self._unwatch(container_id)
        shutil.rmtree(self._root / container_id, ignore_errors=True)

    def close(self, *, keep: bool) -> None:
        """Stop watching. Unless `keep` is set, the supervisors must have exited."""
        for container_id in list(self._watched):
            (self._unwatch if keep else self.forget)(container_id)

    def _unwatch(self, container_id: str) -> None:
        if (fd := self._watched.pop(container_id, None)) is not None:
            asyncio.get_running_loop().remove_reader(fd)
            os.close(fd)
