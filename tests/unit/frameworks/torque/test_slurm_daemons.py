"""Finding and stopping the batch server's daemons."""

import os
import sys

import psutil

from frameworks.runtime.liveness import is_alive
from frameworks.torque.slurm.server import _DetachedDaemon
from tests.kit.waiting import until


def daemon(tmp_path):
    argv = [sys.executable.rpartition("/")[2], "-c", "import signal; signal.pause()", str(tmp_path)]
    return _DetachedDaemon(argv, {"PATH": sys.executable.rpartition(os.sep)[0]}, tmp_path / "out")


def test_slurm_daemon_is_found_before_its_command_line_is_readable(tmp_path, monkeypatch):
    monkeypatch.setattr(psutil.Process, "cmdline", lambda _: [])
    own = daemon(tmp_path)
    own.start()
    assert own.find() is not None
    own.stop()
    assert own.find() is None


def test_adopted_slurm_daemon_is_considered_stopped_once_it_is_a_zombie(tmp_path):
    parent, adopter = daemon(tmp_path), daemon(tmp_path)
    parent.start()
    try:
        process = parent.find()
        until(adopter.find)
        adopter.stop()
        assert process.status() == psutil.STATUS_ZOMBIE
        assert not is_alive(process.pid)
    finally:
        parent.stop()
