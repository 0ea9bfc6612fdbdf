"""Act on a running cluster with the administrator's identity from its security directory."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import click

from mesos_py.base.address import Address
from mesos_py.base.exit_codes import Exit
from mesos_py.cli.commands.setup.daemon import HTTP_PORT
from mesos_py.errors import Refused, Unavailable
from mesos_py.http import blocking
from mesos_py.security.authority import ADMIN
from mesos_py.security.identity import CA_FILE, Identity
from mesos_py.version import OLDEST_PEER, is_too_old

_POLL_S: Final = 2.0
# The masters probe ZooKeeper periodically, so `doctor` can report a problem that is already over.
_SETTLE_S: Final = 45.0


class Admin:
    """The command line of the cluster's administrator."""

    def __init__(self, directory: Path, wait_s: float) -> None:
        self.identity = directory.absolute() / ADMIN
        self._wait_s = wait_s

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run `mesos-py` on this machine, and capture its output."""
        # The caller's variables may point at another cluster.
        env = {k: v for k, v in os.environ.items() if not k.startswith(("MESOS_", "PYTHONHOME"))}
        argv = [sys.executable, "-Pm", "mesos_py.cli", f"--identity={self.identity}", *arguments]
        return subprocess.run(argv, env=env, input="", capture_output=True, text=True, check=False)

    def require(self, *arguments: str) -> str:
        """Return the output of a command that must succeed after the setup. Raises Unavailable."""
        if (done := self.run(*arguments)).returncode:
            command = " ".join(arguments[:2])
            raise Unavailable(
                f"the hosts are set up, but `{command}` failed: {done.stderr.strip()}"
            )
        return done.stdout

    def leader(self, masters: Iterable[str]) -> str | None:
        """Return the name of the leading master, if any master knows it."""
        context = Identity(ca_file=self.identity / CA_FILE).ssl_context()
        for name in masters:
            with contextlib.suppress(*blocking.FAILURES):
                connection = blocking.connection_to(Address(name, HTTP_PORT), 5, context)
                if url := blocking.request(connection, "GET", "/redirect").headers["Location"]:
                    return str(urlsplit(url).hostname)
        return None

    def wait_for_agents(self, names: Collection[str]) -> None:
        """Wait until there is a leader to which these agents are connected. Raises Unavailable."""
        deadline_s = time.monotonic() + self._wait_s
        while True:
            if (done := self.run("agents", "--json")).returncode:
                problem = f"this machine cannot query the cluster: {done.stderr.strip()}"
            else:
                rows = (each for each in json.loads(done.stdout) if each["state"] == "connected")
                if not (absent := set(names) - {each["hostname"] for each in rows}):
                    return
                problem = f"these agents are not connected: {', '.join(sorted(absent))}"
            if time.monotonic() > deadline_s:
                raise Unavailable(problem)
            time.sleep(_POLL_S)

    def agents(self) -> list[dict[str, Any]]:
        """Return the rows of `agents --json`, or none if the cluster does not answer."""
        return [] if (done := self.run("agents", "--json")).returncode else json.loads(done.stdout)

    def absent_agents(self, names: Collection[str]) -> list[str]:
        """Return the cluster's agents, other than those in `names`."""
        present = {each["hostname"] for each in self.agents() if each["state"] != "gone"}
        return sorted(present.difference(names))

    def require_only_agents(self, names: Collection[str]) -> None:
        """Raise Refused if the cluster has other agents, which a move would cut off."""
        if others := " ".join(self.absent_agents(names)):
            raise Refused(
                f"the agents {others} must learn of the move too, so nothing was changed; also "
                "name them, or remove those that no longer exist with `mesos-py gone`"
            )

    def require_supported_agents(self) -> None:
        """Raise Refused if an agent with tasks is too old for the masters of this release."""
        # The upgrade may be the repair of a master that does not start. The daemons check again.
        old = [
            each["hostname"]
            for each in self.agents()
            if each["tasks"] and is_too_old(each["version"] or "")
        ]
        if old:
            raise Refused(
                f"the agents on {', '.join(old)} have tasks and are older than release "
                f"{OLDEST_PEER}, so no daemon was changed; upgrade when these tasks have ended"
            )

    def require_health(self) -> None:
        """Run `doctor`, and print its report unless it passes. Raises Unavailable on a problem."""
        deadline_s = time.monotonic() + min(_SETTLE_S, self._wait_s)
        while (done := self.run("doctor")).returncode == 1 and time.monotonic() < deadline_s:
            time.sleep(_POLL_S)
        report = (done.stdout + done.stderr).strip()
        is_clean = not done.returncode and "warning: 0" in report
        click.echo(f"doctor: {done.stdout.splitlines()[-1]}" if is_clean else report)
        if done.returncode not in (Exit.OK, Exit.INCOMPLETE):
            raise Unavailable("the hosts are set up, but `mesos-py doctor` reports a problem")
