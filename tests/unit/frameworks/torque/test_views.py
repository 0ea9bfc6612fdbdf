import os
import subprocess

import pytest

from frameworks.torque.views import View, read
from mesos_py import MesosPyError


def test_status_file_round_trips_and_reports_the_torque_wrapper_as_running(tmp_path):
    path = tmp_path / "status.json"
    View(running=2, never={"7": "too large"}).write(path)
    view = read(path)
    assert (view.running, view.never, view.pid) == (2, {"7": "too large"}, os.getpid())
    assert view.wrapper_running


def test_reused_pid_is_not_mistaken_for_the_torque_wrapper(tmp_path):
    path = tmp_path / "status.json"
    View().write(path)
    view = read(path)
    view.since_s -= 100
    assert not view.wrapper_running


def test_exited_torque_wrapper_is_reported_as_not_running():
    with subprocess.Popen(["true"]) as ended:
        ended.wait()
    assert not View(pid=ended.pid, since_s=1.0).wrapper_running
    assert not View().wrapper_running


@pytest.mark.parametrize("text", ["", "[]", '{"nodes": [{}]}', '{"nodes": [], "other": 1}'])
def test_corrupt_torque_status_file_is_an_error(tmp_path, text):
    path = tmp_path / "status.json"
    path.write_text(text)
    with pytest.raises(MesosPyError, match="is damaged"):
        read(path)


def test_missing_status_file_reports_no_batch_server(tmp_path):
    with pytest.raises(MesosPyError, match="no batch server found"):
        read(tmp_path / "status.json")
