"""The version floor, against a stand-in for the warden of a previous run."""

import json
import subprocess
import sys

import pytest

from agent.containers.warden.protocol import OLDEST_VERSION
from agent.daemon import floor
from mesos_py.errors import InvalidValue

# Reports its state to one agent, and exits a moment after that agent has left, or never.
WARDEN = """
import json, socket, sys, time
from agent.containers.warden import protocol

listener = socket.socket(socket.AF_UNIX)
listener.bind(protocol.SOCKET_NAME)
listener.listen()
print(flush=True)
link, _ = listener.accept()
link.sendall(protocol.pack(json.loads(sys.argv[1])))
assert link.recv(1) == b""
time.sleep(float(sys.argv[2]))
"""
TASK, RESULT = ["have", "c1", 7], ["ended", "c2", 0]


@pytest.fixture
def start_warden(tmp_path):
    started = []

    def start(version, message, *, lingers_s):
        state = json.dumps([message, ["ready", version]])
        argv = [sys.executable, "-c", WARDEN, state, str(lingers_s)]
        started.append(subprocess.Popen(argv, cwd=tmp_path, stdout=subprocess.PIPE))
        assert started[0].stdout.readline()
        return started[0]

    yield start
    started[0].kill()
    started[0].communicate()


def test_supported_warden_is_left_running(tmp_path, start_warden):
    warden = start_warden(OLDEST_VERSION, TASK, lingers_s=600)
    floor.require_supported_warden(tmp_path)
    assert warden.poll() is None


def test_agent_waits_for_an_old_warden_without_tasks_to_exit(tmp_path, start_warden):
    warden = start_warden(OLDEST_VERSION - 1, RESULT, lingers_s=0.2)
    floor.require_supported_warden(tmp_path)
    assert warden.poll() == 0


@pytest.mark.parametrize("message", [TASK, RESULT], ids=["has a task", "does not exit"])
def test_old_warden_that_is_still_needed_is_refused_and_left_running(
    tmp_path, start_warden, monkeypatch, message
):
    monkeypatch.setattr(floor, "_EXIT_TIMEOUT_S", 0.05)
    warden = start_warden(OLDEST_VERSION - 1, message, lingers_s=600)
    with pytest.raises(InvalidValue, match=rf"warden \(process {warden.pid}\)"):
        floor.require_supported_warden(tmp_path)
    assert warden.poll() is None
