"""Caching and closing of block transfer channels."""

from __future__ import annotations

from typing import cast

import grpc.aio
import pytest

from frameworks.rdd.protocol.block_channels import Channels
from mesos_py.errors import NotFound, Unavailable


class Channel:
    def __init__(self, address: str) -> None:
        self.address = address
        self.closed = False

    async def close(self) -> None:
        assert not self.closed
        self.closed = True


class Network:
    def __init__(self) -> None:
        self.opened: list[Channel] = []

    def open(self, address: str) -> grpc.aio.Channel:
        self.opened.append(Channel(address))
        return cast(grpc.aio.Channel, self.opened[-1])

    def open_ones(self) -> list[str]:
        return [each.address for each in self.opened if not each.closed]


@pytest.fixture
def network() -> Network:
    return Network()


async def use(channels: Channels, *addresses: str) -> None:
    for address in addresses:
        async with channels.borrow(address):
            pass


async def test_least_recently_used_block_channel_is_closed_at_the_limit(network):
    channels = Channels(network.open, 2)
    await use(channels, "a", "b", "a", "c")
    assert network.open_ones() == ["a", "c"]
    await use(channels, "a", "c", "a")
    assert len(network.opened) == 3
    await channels.close()
    assert network.open_ones() == []


async def test_borrowed_and_pinned_block_channels_stay_open(network):
    channels = Channels(network.open, 0)
    channels.pin("driver")
    async with channels.borrow("a") as first, channels.borrow("a") as again:
        assert first is again
        await use(channels, "b", "driver")
        assert network.open_ones() == ["driver", "a"]
    assert network.open_ones() == ["driver"]
    await channels.close()
    assert network.open_ones() == []


async def test_discarded_block_channel_closes_only_once_no_longer_in_use(network):
    channels = Channels(network.open)
    async with channels.borrow("a"):
        await channels.forget("a")
        await use(channels, "a")
        assert network.open_ones() == ["a", "a"]
    assert [each.closed for each in network.opened] == [True, False]
    await channels.forget("a")
    await channels.forget("a")
    assert network.open_ones() == []


async def test_block_channel_is_dropped_on_unavailable_but_not_on_not_found(network):
    channels = Channels(network.open)
    held = channels.pin("driver")
    for error in (NotFound("block", "x"), Unavailable("is gone")):
        for address in ("a", "driver"):
            with pytest.raises(type(error)):
                async with channels.borrow(address):
                    raise error
    assert network.open_ones() == ["driver"]
    assert channels.pin("driver") is not held
    await channels.close()
    assert network.open_ones() == []
