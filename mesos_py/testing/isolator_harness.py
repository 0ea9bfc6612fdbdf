"""A harness that runs real processes under an isolator, for `IsolatorContract`."""

from __future__ import annotations

import contextlib
import ctypes
import os
import resource
import signal
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from mesos_py.resources import Resources

WITHIN_S: Final = 20.0
LOOK_EVERY_S: Final = 0.005


def wait_for(what: str, done: Callable[[], Any], within_s: float = WITHIN_S) -> Any:
    """Poll `done` and return its first true value, or raise AssertionError naming `what`."""
    until_s = time.monotonic() + within_s
    while not (value := done()):
        assert time.monotonic() < until_s, f"{what}: timed out after {within_s:g} s"
        time.sleep(LOOK_EVERY_S)
    return value


def runs(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False
    return stat.rpartition(")")[2].split()[0] not in ("Z", "X")


class Running:
    """A test container and its main process."""

    def __init__(self, container: Any, process: subprocess.Popen[bytes], scratch: Path) -> None:
        self.container_id: str = container.container_id
        self.process = process
        self.scratch = scratch
        # Limitations reported through the isolator's `watch` callback.
        self.told: list[Any] = []

    @property
    def pid(self) -> int:
        """The process id of the container's main process."""
        return self.process.pid

    def note(self, name: str) -> str:
        """Wait until the script has written a line to the sandbox file `name`, and return it."""
        file = self.scratch / name
        wait_for(name, lambda: file.exists() and file.read_text().endswith("\n"))
        return file.read_text().strip()

    def wait(self) -> int:
        """Wait for the main process to exit and return its `Popen.returncode`."""
        return self.process.wait(WITHIN_S)


class IsolatorHarness:
    """A stand-in for an agent that creates isolators and containers and cleans them up."""

    def __init__(
        self, interface: Any, make: Callable[[Any], Any], scratch: Path, flags: Mapping[str, Any]
    ) -> None:
        self.interface = interface
        self._make = make
        self._scratch = scratch
        self._flags = flags
        self._running: list[tuple[Any, Running]] = []
        self._isolators: list[Any] = []
        # Unique among all tests and agents on this machine.
        self.agent_id = f"contract-{os.getpid()}-{os.urandom(4).hex()}-S0"

    def isolator(self, agent_id: str | None = None) -> Any:
        """Create an isolator as at agent start-up. The caller must then call its `recover`."""
        facts = self.interface.AgentFacts(
            agent_id or self.agent_id,
            str(self._scratch),
            Resources.parse("cpus:4;mem:1024;disk:1024;ports:[31000-31099]"),
            dict(self._flags),
        )
        instance = self._make(facts)
        self._isolators.append(instance)
        return instance

    def container(
        self,
        container_id: str = "c1",
        resources: str = "cpus:0.5;mem:64;disk:64",
        labels: Mapping[str, str] | None = None,
    ) -> Any:
        """Create a sandbox directory and return a `Container` that describes it."""
        sandbox = self._scratch / container_id
        sandbox.mkdir(exist_ok=True)
        return self.interface.Container(
            container_id=container_id,
            framework_id="framework",
            executor_id="executor",
            sandbox=str(sandbox),
            uid=os.geteuid(),
            gid=os.getegid(),
            resources=Resources.parse(resources),
            info=None,
            labels=dict(labels or {}),
        )

    def recovered(self, running: Running, resources: str = "cpus:0.5;mem:64;disk:64") -> Any:
        """Describe a running container as a restarted agent would pass it to `recover`."""
        return self.interface.Recovered(
            running.container_id,
            "framework",
            "executor",
            running.pid,
            Resources.parse(resources),
            None,
        )

    def start(self, isolator: Any, container: Any, script: str) -> Running:
        """Run a shell script in the container, calling `prepare`, `isolate` and `watch`."""
        preparation = isolator.prepare(container)
        process = subprocess.Popen(
            ["sh", "-c", script],
            cwd=container.sandbox,
            env={**os.environ, **preparation.environment},
            start_new_session=True,
            stdin=subprocess.DEVNULL,
            preexec_fn=lambda: _enter(preparation),  # noqa: PLW1509 (opens and writes only)
        )
        running = Running(container, process, Path(container.sandbox))
        self._running.append((isolator, running))
        isolator.isolate(container.container_id, process.pid)
        isolator.watch(container.container_id, running.told.append)
        return running

    def finish(self, isolator: Any, running: Running) -> Any:
        """Kill and clean up a container, and return the result of the isolator's `end`."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(running.pid, signal.SIGKILL)
        running.process.wait(WITHIN_S)
        limitation = isolator.end(running.container_id)
        isolator.cleanup(running.container_id)
        self._running = [each for each in self._running if each[1] is not running]
        return limitation

    def stop(self, isolator: Any) -> None:
        """Close an isolator as in a clean agent shutdown."""
        self._isolators.remove(isolator)
        isolator.close()

    def close(self) -> None:
        """Kill the remaining containers and close all isolators."""
        for isolator, running in self._running.copy():
            self.finish(isolator, running)
        for isolator in reversed(self._isolators.copy()):
            self.stop(isolator)


def _enter(preparation: Any) -> None:
    """Join the cgroups and namespaces and set rlimits, in the child process before exec."""
    for file in preparation.enter:
        fd = os.open(file, os.O_WRONLY)
        os.write(fd, b"0")
        os.close(fd)
    for file in preparation.namespaces:
        fd = os.open(file, os.O_RDONLY)
        if ctypes.CDLL(None, use_errno=True).setns(fd, 0) != 0:
            raise OSError(ctypes.get_errno(), f"setns {file}")
        os.close(fd)
    for number, soft, hard in preparation.rlimits:
        resource.setrlimit(number, (soft, hard))
