"""The client for the Spark master's web UI."""

import pytest

from frameworks.spark.standalone import SparkMaster
from mesos_py.errors import Unavailable


def test_the_main_page_in_place_of_the_state_means_not_ready(tmp_path, monkeypatch):
    master = SparkMaster(None, tmp_path, "127.0.0.1", 0, private=False)
    monkeypatch.setattr(master, "_get", lambda path: '<!DOCTYPE html><html data-bs-theme="light">')
    with pytest.raises(Unavailable, match="got an HTML page"):
        master.state()
