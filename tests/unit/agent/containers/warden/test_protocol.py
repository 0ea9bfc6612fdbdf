"""Frames between the agent and its warden, split at arbitrary points."""

import struct
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.containers.warden.protocol import MAX_FRAME, Unpacker, pack

MESSAGES: list[list[Any]] = [
    ["start", {"env": {"A": "ü"}}],
    ["signal", "c1", 9],
    ["ended", "c1", None],
]


@given(st.lists(st.integers(1, 50)))
def test_warden_messages_round_trip_for_any_chunk_boundaries(sizes):
    data = pack(MESSAGES) + pack([]) + pack(MESSAGES[:1])
    unpacker = Unpacker()
    out: list = []
    for size in sizes:
        out += unpacker.feed(data[:size])
        data = data[size:]
    out += unpacker.feed(data)
    assert out == MESSAGES + MESSAGES[:1]


@pytest.mark.parametrize("data", [struct.pack(">I", MAX_FRAME + 1), b"\0\0\0\2[x"])
def test_oversized_or_malformed_warden_frame_raises_value_error(data):
    with pytest.raises(ValueError):  # noqa: PT011  # json's own is a subclass
        Unpacker().feed(data)
