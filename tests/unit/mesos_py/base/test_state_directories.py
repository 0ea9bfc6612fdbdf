"""Default state directories."""

import pytest

from mesos_py.base.state_directories import home_or_state_directory


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_STATE_HOME", raising=False)
    return tmp_path


def test_new_state_goes_under_the_xdg_directory(home, monkeypatch):
    (home / ".mesos-py/webfarm").mkdir(parents=True)
    assert home_or_state_directory("flow") == home / ".local/state/mesos-py/flow"
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "xdg"))
    assert home_or_state_directory("flow") == home / "xdg/mesos-py/flow"


def test_existing_state_directory_in_the_home_is_preferred_to_the_xdg_one(home):
    (home / ".mesos-py/flow").mkdir(parents=True)
    (home / ".local/state/mesos-py/flow").mkdir(parents=True)
    assert home_or_state_directory("flow") == home / ".mesos-py/flow"
