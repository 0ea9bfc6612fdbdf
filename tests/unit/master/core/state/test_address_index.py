"""Lookup of agents by address."""

from master.core.state.address_index import AddressIndex
from mesos_py.v1 import types_pb2 as pb


def info(port=1, ip="127.0.0.1", hostname="web1"):
    return pb.AgentInfo(ip=ip, port=port, hostname=hostname)


def test_address_index_finds_agents_only_at_their_own_address():
    places = AddressIndex()
    places.put("a", info())
    places.put("b", info())
    places.put("c", info(port=2))
    assert places.at(info()) == ["a", "b"]
    assert places.at(info(port=2)) == ["c"]
    for other in (info(port=3), info(ip="::1"), info(hostname="web2")):
        assert places.at(other) == []


def test_moved_or_forgotten_agent_leaves_no_stale_address_index_entries():
    places = AddressIndex()
    places.put("a", info())
    places.put("a", info(port=2))
    places.put("a", info(port=2))
    assert (places.at(info()), places.at(info(port=2))) == ([], ["a"])
    places.forget("a")
    places.forget("a")
    assert places.at(info(port=2)) == []
    assert (places._at, places._address_of) == ({}, {})


def test_address_without_a_port_matches_no_agent():
    places = AddressIndex()
    places.put("a", info(port=0))
    assert places.at(info(port=0)) == []
