"""The adapter between an HTTP/2 stream and the leader's stream handler."""

import asyncio
from unittest.mock import Mock

from master.api.http2.handlers import StreamAdapter


async def test_backlog_is_discarded_if_the_stream_ends_while_leadership_is_in_doubt():
    adapter, handler, confirmed = StreamAdapter(*[Mock()] * 4), Mock(), asyncio.Event()
    handler.shell.lease = Mock(is_valid=confirmed.is_set, wait=confirmed.wait)
    adapter.begin(handler)
    before = asyncio.all_tasks()
    assert not adapter.received(b"call")
    (catching_up,) = asyncio.all_tasks() - before
    await asyncio.sleep(0)
    adapter.gone()
    confirmed.set()
    await catching_up
    handler.shell.fair_queue.take.assert_not_called()
