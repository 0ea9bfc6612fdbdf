"""Health checks that go through the warden: a ping, a test launch and the operator's script."""

from __future__ import annotations

import os
import stat
import uuid
from functools import partial
from pathlib import Path

from agent.containers.launcher import Launcher
from agent.core.tasks.environment import DEFAULT_PATH
from agent.health.disk import DIRECTORY
from agent.health.monitor import Check
from agent.isolation.base import NOTHING, Container, Preparation
from agent.os_level.spawn import StartRequest
from mesos_py.errors import HostNotReady, InvalidValue, MesosPyError
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb


def check_script(path: Path) -> None:
    """Raise InvalidValue unless the agent can safely run the script."""
    if not path.is_file() or not os.access(path, os.X_OK):
        kind = InvalidValue if path.is_dir() else HostNotReady
        raise kind("health-script", str(path), "is not an executable file")
    if path.stat().st_mode & stat.S_IWOTH:
        raise InvalidValue("health-script", str(path), "is writable by all users; run chmod o-w")


class ProcessChecks:
    """Health checks that go through the warden.

    Each check returns an error message, or "" if it passes. Cancelling a check kills its process.
    """

    def __init__(self, launcher: Launcher, work_dir: Path) -> None:
        self._launcher = launcher
        self._work_dir = work_dir

    def by_name(self, script: Path | None) -> dict[str, Check]:
        """Return the health checks that `HealthMonitor` runs, by name."""
        checks: dict[str, Check] = {"launcher": self.ping, "launches": self.launch}
        if script is not None:
            checks["script"] = partial(self.script, script.absolute())
        return checks

    async def ping(self) -> str:
        """Wait for a reply from the warden."""
        # A probe of an unknown container serves as a ping: every warden version rejects it without
        # forking.
        await self._launcher.run_probe("ping", pb.CommandInfo(value=""), None)
        return ""

    async def script(self, path: Path) -> str:
        """Run the operator's script as the agent's user."""
        problem = await self._run("script", pb.CommandInfo(value=str(path), shell=False), NOTHING)
        return problem and f"the health script failed: {problem}"

    async def launch(self) -> str:
        """Launch a no-op command in a test container, whose settings no task can influence."""
        container = Container(
            container_id=str(uuid.uuid4()),
            framework_id=DIRECTORY,
            executor_id=DIRECTORY,
            sandbox=str(self._work_dir / DIRECTORY),
            uid=os.geteuid(),
            gid=os.getegid(),
            resources=Resources.parse("cpus:0.1;mem:32"),
            info=None,
            labels={},
        )
        # Skip isolator plugins, which may reject the test container by policy even on a healthy
        # host.
        runner, name = self._launcher.isolator_runner.without_plugins(), container.container_id
        try:
            extra = await runner.run(name, lambda: runner.prepare(container))
            problem = await self._run("launch", pb.CommandInfo(value=":"), extra)
        except (MesosPyError, OSError) as error:
            problem = str(error)
        finally:
            runner.kill(name)
            runner.cleanup(name)
        return problem and f"a test launch failed: {problem}"

    async def _run(self, name: str, command: pb.CommandInfo, extra: Preparation) -> str:
        template = StartRequest(
            id="",
            exe="",
            argv=[],
            env={"PATH": DEFAULT_PATH, "MESOS_PY_WORK_DIR": str(self._work_dir)},
            sandbox=[DIRECTORY],
            owner=(os.geteuid(), os.getegid()),
            user=None,
            enter=list(extra.enter),
            namespaces=list(extra.namespaces),
            rlimits=list(extra.rlimits),
        )
        outcome = await self._launcher.run_probe(name, command, template)
        if outcome.good is None:
            # Retry once if there is no result, because the warden may have been replaced during the
            # probe.
            outcome = await self._launcher.run_probe(name, command, template)
        return "" if outcome.good else outcome.text
