"""Which channels a peer opens ahead of a failover, and when it replaces them."""

from unittest.mock import Mock

import grpc
import pytest

from mesos_py.base.address import Address
from mesos_py.election import StandaloneDetector
from mesos_py.transport import rpc
from mesos_py.transport.master_channels import MasterChannels

LEADER, STANDBY = Address("m1", 1), Address("m2", 1)
State = grpc.ChannelConnectivity


class Channel:
    state = State.IDLE

    def get_state(self, try_to_connect=False):
        if try_to_connect:
            self.state = State.READY
        return self.state

    async def close(self):
        self.state = State.SHUTDOWN


class Peer:
    def __init__(self):
        self.opened, self.identity = [], Mock()
        self.detector = StandaloneDetector([LEADER, STANDBY])
        self.channels = MasterChannels(self.detector, self.identity)

    def open(self, address, identity, *, loopback_only):
        self.opened.append(Channel())
        return self.opened[-1]


@pytest.fixture
async def peer(monkeypatch):
    made = Peer()
    monkeypatch.setattr(rpc, "open_channel", made.open)
    await made.channels.refresh()
    yield made
    await made.channels.close()
    assert {each.state for each in made.opened} == {State.SHUTDOWN}


async def test_failover_uses_the_channel_that_was_connected_ahead(peer):
    await peer.channels.refresh()
    assert [peer.channels.acquire(STANDBY)] == peer.opened


@pytest.mark.parametrize("not_leader", [True, False])
async def test_standby_channel_is_reused_only_after_a_redirect(peer, not_leader):
    first = peer.channels.acquire(STANDBY)
    await peer.channels.release(not_leader=not_leader)
    assert (peer.channels.acquire(STANDBY) is first) == not_leader


async def test_channel_with_an_outdated_certificate_is_not_used(peer):
    peer.identity.tls.return_value = "renewed"
    assert peer.channels.acquire(STANDBY) is not peer.opened[0]


async def test_broken_idle_channel_is_replaced(peer):
    peer.opened[0].state = State.TRANSIENT_FAILURE
    await peer.channels.refresh()
    assert [each.state for each in peer.opened] == [State.SHUTDOWN, State.READY]


async def test_idle_channel_moves_to_the_new_successor(peer):
    peer.detector.failed(LEADER)
    await peer.channels.refresh()
    assert peer.opened[0].state is State.SHUTDOWN
    assert peer.channels.acquire(LEADER) is peer.opened[1]
