"""Exit with an error if this release cannot read the data of this host's `master` or `agent`.

`mesos-py setup hosts --rollback` runs the older archive's copy of this script as root. The script
is outside the packages because it needs the master, the agent and the job scheduler, which must not
import each other.
"""

from __future__ import annotations

import contextlib
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from pathlib import Path

from agent.checkpoint import store as checkpoints
from frameworks.jobs.core.state import store as jobs
from master.backup import file as backups
from mesos_py.cli.commands.setup.daemon import Daemon
from mesos_py.cli.commands.setup.host import Host
from mesos_py.cli.commands.setup.master import ACCOUNT


def _require(what: str, stored: int, supported: int) -> None:
    if stored > supported:
        sys.exit(f"the format of {what} is {stored}, but this release reads up to {supported}")


def _check_agent(agent: Daemon) -> None:
    if agent.settings and (path := agent.work_dir / "checkpoint.sqlite").exists():
        with contextlib.closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as db:
            _require(str(path), db.execute("PRAGMA user_version").fetchone()[0], checkpoints.FORMAT)


def _check_master(master: Daemon) -> None:
    if not master.settings:
        return
    with tempfile.TemporaryDirectory() as scratch:
        shutil.chown(scratch, ACCOUNT)
        path = Path(scratch, "backup")
        # A direct backup needs no running master, and fails if the registry's format is too new.
        command = [str(master.host.program()), "registry", "backup", str(path)]
        command += (f"--{k}={v}" for k, v in master.settings.items() if k in ("work-dir", "zk"))
        if subprocess.call(command, user=ACCOUNT, group=ACCOUNT, stdout=subprocess.DEVNULL):
            sys.exit("this release cannot read the registry")
        with path.open("rb") as file:
            records = backups.read(file, str(path)).snapshot.records
    _require("the job records", int(records.get(jobs.FORMAT_KEY, b"1")), jobs.FORMAT)


if __name__ == "__main__":
    if sys.argv[1] == "agent":
        _check_agent(Daemon(Host(), "agent", "root"))
    else:
        _check_master(Daemon(Host(), "master", ACCOUNT))
