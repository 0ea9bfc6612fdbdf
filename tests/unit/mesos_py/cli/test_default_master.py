"""The master that commands and clients use when none is given."""

import socket

import pytest

from frameworks.mapreduce import client as mapreduce
from mesos_py.base.master_address import DEFAULT_OR_OLD_MASTER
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


@pytest.mark.parametrize("usual_port_serves", [True, False])
def test_default_master_falls_back_to_the_legacy_port_only_if_the_usual_one_is_closed(
    make_master, monkeypatch, usual_port_serves
):
    usual, old = make_master(), make_master()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        # The test's own ports stand in for 5060 and 5050.
        ports = {":5060": usual.port if usual_port_serves else closed.getsockname()[1]}
        ports[":5050"] = old.port
        default = ",".join(
            f"127.0.0.1:{ports[each[-5:]]}" for each in DEFAULT_OR_OLD_MASTER.split(",")
        )
        monkeypatch.setattr(mapreduce, "DEFAULT_OR_OLD_MASTER", default)
        with OperatorClient(mapreduce.from_environment(mapreduce.Target()).master) as client:
            client.agents()
    assert (bool(usual.calls), bool(old.calls)) == (usual_port_serves, not usual_port_serves)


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
