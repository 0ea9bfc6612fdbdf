from __future__ import annotations

import os
from pathlib import Path

import pytest

from frameworks.rdd.executor import packets
from frameworks.rdd.protocol.block_files import FileRange


def file_of(data: bytes) -> int:
    fd = packets.memory_file("test")
    packets.write_all(fd, data, 0)
    return fd


def test_file_range_stays_readable_after_the_original_fd_is_reused():
    """Guard against serving another block that has reused the descriptor number."""
    fd = file_of(b"..right..")
    content = FileRange(fd, 5, 2)
    os.close(fd)
    other = file_of(b"..wrong..")
    assert other == fd
    assert b"".join(content) == b"right"
    content.close()
    os.close(other)


@pytest.mark.parametrize("close", [FileRange.close, FileRange.__del__])
def test_unread_file_range_leaks_no_descriptor(close):
    fd = file_of(b"x")
    before = len(list(Path("/proc/self/fd").iterdir()))
    content = FileRange(fd, 1)
    close(content)
    assert len(list(Path("/proc/self/fd").iterdir())) == before
    content.close()
    assert list(content) == []
    os.close(fd)
