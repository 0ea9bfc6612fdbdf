"""The client for the Spark master's web UI."""

import pytest

from frameworks.spark.standalone import SparkMaster
from mesos_py.errors import Unavailable


def test_html_response_instead_of_json_state_raises_unavailable(tmp_path, monkeypatch):
    master = SparkMaster(None, tmp_path, "127.0.0.1", 0, private=False)
    monkeypatch.setattr(master, "_get", lambda path: '<!DOCTYPE html><html data-bs-theme="light">')
    with pytest.raises(Unavailable, match="got an HTML page"):
        master.state()
