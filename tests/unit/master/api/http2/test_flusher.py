"""Batched flushing of streams and connections at the end of each round."""

import asyncio

import pytest

from master.api.http2.flusher import Flusher


class Part:
    """A fake stream or connection; `bad` lists the operations that raise."""

    def __init__(self, *bad):
        self.bad = bad
        self.callbacks = []

    def flush(self):
        self._do("flush")

    def cut(self):
        self._do("end")

    abort = cut

    def _do(self, what):
        self.callbacks.append(what)
        if what in self.bad:
            raise RuntimeError(what)


@pytest.mark.parametrize("bad", [["flush"], ["flush", "end"]])
@pytest.mark.parametrize("kind", ["add", "add_connection"])
async def test_failing_flush_aborts_only_that_stream_or_connection(kind, bad):
    flusher = Flusher()
    failing, good = Part(*bad), Part()
    getattr(flusher, kind)(failing)
    flusher.add_connection(good)
    await asyncio.sleep(0)
    flusher.add_connection(good)
    await asyncio.sleep(0)
    assert failing.callbacks == ["flush", "end"]
    assert good.callbacks == ["flush", "flush"]
