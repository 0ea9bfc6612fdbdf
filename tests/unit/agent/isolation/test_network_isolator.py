"""The network isolator's errors on a host that lacks its prerequisites."""

import pytest

from agent.isolation.base import NETWORKS, AgentFacts
from agent.isolation.network import namespaces
from agent.isolation.network.isolator import NetworkIsolator
from mesos_py.errors import InvalidValue, Refused
from mesos_py.resources import Resources


def facts(**flags: object) -> AgentFacts:
    return AgentFacts("A1", "/nowhere", Resources(), flags)


def test_network_isolator_declares_support_for_container_networks():
    assert NetworkIsolator.provides == {NETWORKS}


def test_network_isolator_without_privileges_gives_an_error_that_asks_for_root(monkeypatch):
    def refused() -> int:
        raise PermissionError(1, "unshare: Operation not permitted")

    monkeypatch.setattr(namespaces, "create", refused)
    with pytest.raises(Refused) as caught:
        NetworkIsolator(facts())
    assert caught.value.message == (
        "this host does not support container networks: unshare: Operation not "
        "permitted; the agent must run as root"
    )


def test_invalid_network_range_is_rejected_at_construction():
    with pytest.raises(InvalidValue, match="network-range"):
        NetworkIsolator(facts(network_range="10.0.0.0/31"))
