"""A farm's persistent state: round trips, and errors that name the file."""

import json

import pytest

from frameworks.webfarm.core.farm import Instance
from frameworks.webfarm.core.rollout import Rollout
from frameworks.webfarm.state import Record, Request, StateDirectory
from mesos_py.errors import InvalidValue


def test_farm_record_round_trips_through_the_state_directory(tmp_path):
    state = StateDirectory(tmp_path)
    assert state.record() is None
    rollout = Rollout.first("/srv/one/")
    rollout.begin("/srv/two/")
    record = Record(
        "127.0.0.1:5050",
        "framework-1",
        wanted=3,
        handled=2,
        asked="/srv/one/",
        rollout=rollout,
        instances=[Instance("t1", "agent-1", "host", "10.0.0.1", 31000, 2)],
    )
    state.save(record)
    assert state.record() == record


def test_farm_control_request_is_numbered_above_all_submitted_or_handled_ones(tmp_path):
    state = StateDirectory(tmp_path)
    assert state.request() is None
    assert state.submit_request(site="/srv/one/") == state.request() == Request(1, "/srv/one/")
    assert state.submit_request(down=True) == Request(2, "", True)
    state.save(Record(handled=7))
    assert state.submit_request(site="x").number == 8


def test_farm_status_is_not_running_when_stale_or_its_pid_is_gone(tmp_path):
    state = StateDirectory(tmp_path)
    assert state.status() is None
    state.write_status({"wanted": 2})

    def running():
        return (state.status() or {})["running"]

    assert running()
    reported = json.loads((tmp_path / "status.json").read_text())
    (tmp_path / "status.json").write_text(json.dumps({**reported, "at_s": reported["at_s"] - 60}))
    assert not running()
    # No process can have this pid.
    (tmp_path / "status.json").write_text(json.dumps({**reported, "pid": 2**22 + 1}))
    assert not running()


def test_clear_removes_all_web_farm_state_files_and_is_idempotent(tmp_path):
    state = StateDirectory(tmp_path)
    state.save(Record())
    state.write_status({})
    state.submit_request(down=True)
    state.clear()
    state.clear()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        '{"format": 2}',
        '{"format": 1, "instances": [], "rollout": {"sit": 1}}',
        '{"format": 1, "instances": [{"task_id": 1}], "rollout": {}}',
        '{"format": 1, "instances": 1, "rollout": {}}',
        '{"format": 1, "instances": [], "rollout": {}, "later": 1}',
    ],
)
def test_invalid_farm_state_file_is_named_in_the_error(tmp_path, text):
    (tmp_path / "farm.json").write_text(text)
    with pytest.raises(InvalidValue) as caught:
        StateDirectory(tmp_path).record()
    assert caught.value.field == "state-dir"
    assert caught.value.value == str(tmp_path / "farm.json")


def test_invalid_farm_request_file_is_named_in_the_error(tmp_path):
    (tmp_path / "wish.json").write_text('{"wishes": 3}')
    with pytest.raises(InvalidValue, match="wish"):
        StateDirectory(tmp_path).request()
