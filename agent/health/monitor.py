"""Schedule the agent's health checks and publish their results.

Only the agent's own checks decide its health. A failed launch merely makes the checks run early, so
a user's bad tasks cannot take an agent out of service.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass
from typing import Any, Final

from agent.health.disk import Disk
from agent.health.flags import HealthFlags
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.health")

# A health check, which returns an error message, or "" if it passes.
type Check = Callable[[], Coroutine[Any, Any, str]]

CHECKS: Final = ("work_dir", "disk_space", "inodes", "launcher", "docker", "launches", "script")
_TIMEOUTS: Final = {
    "launcher": "the launcher did not answer",
    "docker": "dockerd did not answer",
    "launches": "a test launch did not finish",
    "script": "the health script did not finish",
}
# A timeout is split into this many waits. If the whole host is suspended, only one wait expires, so
# the check does not fail.
_TIMEOUT_SLICES: Final = 10


@dataclass(frozen=True)
class Host:
    """The callbacks through which `HealthMonitor` uses the rest of the agent."""

    # The health checks by name: "launcher", "launches", and optionally "docker" and "script".
    checks: Mapping[str, Check]
    agent_id: Callable[[], str]
    replace_launcher: Callable[[], None]
    # Called whenever `HealthMonitor.problems` changes.
    changed: Callable[[], None]


class HealthMonitor:
    """Runs the agent's health checks and keeps their results. Use from the event loop.

    Attributes:
        problems: The messages of the failing checks, by name.
        checked: Set once the first results are in.
    """

    def __init__(self, disk: Disk, flags: HealthFlags, metrics: Metrics) -> None:
        self.disk = disk
        self.problems: dict[str, str] = {}
        self.checked = asyncio.Event()
        self._flags = flags
        self._host = Host({}, str, lambda: None, lambda: None)
        self._checkpoint_error = ""
        self._failed_launches: list[Callable[[str], None]] = []
        self._launch_failed = asyncio.Event()
        self._failing = metrics.gauge(
            "health_check_failing", "Whether a health check of this agent fails", ("check",)
        )
        for name in CHECKS:
            self._failing.labels(name).set(0)

    @property
    def reason(self) -> str:
        """Why the agent takes no new tasks, or "" if it is healthy."""
        return "; ".join(self.problems.values())

    async def run(self, host: Host) -> None:
        """Run the checks until cancelled."""
        self._host = host
        self.check_disk()
        optional = [name for name in ("docker", "script") if name in host.checks]
        await asyncio.gather(*map(self._check, optional))
        host.changed()
        self.checked.set()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_launcher())
            group.create_task(self._watch_launches())
            for name in optional:
                group.create_task(self._repeat(name))
            while True:
                self.disk.keep_reserve()
                await asyncio.sleep(self._flags.health_interval_s)
                self.check_disk()

    def check_space(self) -> None:
        """Check free space and inodes. This is cheap enough to precede every launch."""
        self._record(self.disk.check_space())

    def check_disk(self) -> None:
        """Run all checks of the work directory."""
        results = self.disk.check_space()
        problem = self.disk.check_writable(self._host.agent_id()) or self._checkpoint_error
        # Do not report write failures separately if the disk is full.
        self._record({**results, "work_dir": "" if self.disk.is_short else problem})

    def on_checkpoint(self, error: str) -> None:
        """Record why the checkpoint cannot be written, or "" once it can."""
        self._checkpoint_error = error and f"the checkpoint cannot be written: {error}"
        self.check_disk()

    def diagnose(self, done: Callable[[str], None]) -> None:
        """Check whether a fault of the host made a launch fail.

        `done` is called later with a description of the fault, or with "" if the host is healthy.
        """
        self._failed_launches.append(done)
        self._launch_failed.set()

    async def _repeat(self, name: str) -> None:
        while True:
            await asyncio.sleep(self._flags.health_interval_s)
            await self._check(name)

    async def _watch_launcher(self) -> None:
        while True:
            await asyncio.sleep(self._flags.health_interval_s)
            if await self._check("launcher") and await self._check("launcher"):
                self._host.replace_launcher()

    async def _watch_launches(self) -> None:
        """Run a test launch after task launches fail, and repeat the test until it passes."""
        names = [name for name in ("launches", "docker") if name in self._host.checks]
        while True:
            again_s = self._flags.health_interval_s if "launches" in self.problems else None
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(again_s):
                    await self._launch_failed.wait()
            self._launch_failed.clear()
            waiting, self._failed_launches = self._failed_launches, []
            self.check_disk()
            found = [self.problems.get("work_dir"), *await asyncio.gather(*map(self._check, names))]
            # A full disk does not count as a host fault. The launch may have filled the disk
            # itself, and would then fill the disk of every agent that retried it.
            fault = "" if self.disk.is_short else "; ".join(filter(None, found))
            for done in waiting:
                done(fault)

    async def _check(self, name: str) -> str:
        """Run one check with the timeout, and record and return its result."""
        timeout_s = self._flags.health_timeout_s
        problem = f"{_TIMEOUTS[name]} within {timeout_s:g} s"
        running = asyncio.create_task(self._host.checks[name]())
        try:
            for _ in range(_TIMEOUT_SLICES):
                await asyncio.wait([running], timeout=timeout_s / _TIMEOUT_SLICES)
                if running.done():
                    problem = running.result()
                    break
        except Exception as error:
            log.exception("health check raised an error", check=name)
            problem = f"the {name} check raised {type(error).__name__}: {error}"
        finally:
            running.cancel()
            await asyncio.wait([running])
        self._record({name: problem})
        return problem

    def _record(self, results: Mapping[str, str]) -> None:
        changes = {k: text for k, text in results.items() if text != self.problems.get(k, "")}
        for name, problem in changes.items():
            self._failing.labels(name).set(bool(problem))
            if problem:
                self.problems[name] = problem
                log.warning("health check failed; taking no new tasks", check=name, why=problem)
            else:
                del self.problems[name]
                log.info("health check passed again", check=name)
        if changes:
            self._host.changed()
