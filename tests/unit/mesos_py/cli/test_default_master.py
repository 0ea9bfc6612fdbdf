"""The master that commands and clients use when none is given."""

import pytest

from frameworks.mapreduce import client as mapreduce
from mesos_py.operator import OperatorClient
from tests.unit.mesos_py.cli.fake_master import agent


def test_operator_client_without_an_identity_takes_the_master_from_the_environment(
    master, monkeypatch
):
    monkeypatch.delenv("MESOS_PY_IDENTITY", raising=False)
    master.agents.append(agent(0))
    with OperatorClient() as client:
        assert [str(each) for each in client._masters] == [f"127.0.0.1:{master.port}"]
        assert len(client.agents()) == 1


def test_mapreduce_client_defaults_to_the_same_master_as_other_commands(monkeypatch):
    monkeypatch.delenv("MESOS_PY_IDENTITY", raising=False)
    monkeypatch.delenv("MESOS_PY_MASTER", raising=False)
    assert mapreduce.from_environment(mapreduce.Target()).master == "127.0.0.1:5060"


@pytest.mark.parametrize(
    ("environ", "expected"), [({}, "127.0.0.1:5060"), ({"MESOS_PY_MASTER": "h:1"}, "h:1")]
)
def test_mapreduce_tracker_needs_no_master_option(cli, tmp_path, monkeypatch, environ, expected):
    served = []
    monkeypatch.setattr("frameworks.mapreduce.tracker.run.serve", lambda o, **_: served.append(o))
    monkeypatch.setattr("mesos_py.telemetry.logs.setup", lambda *_: None)
    for name, value in environ.items():
        monkeypatch.setenv(name, value)
    assert cli("mapreduce", "tracker", "--state", tmp_path).code == 0
    assert [each.master for each in served] == [expected]
