"""Unread bytes in a program's stdin pipe. The test reads in place of the program."""

import os
import subprocess
from collections.abc import Iterator

import pytest

from frameworks.mapreduce.worker.pipe_backlog import PipeBacklog
from frameworks.mapreduce.worker.programs import pipe


@pytest.fixture
def ends() -> Iterator[tuple[int, int]]:
    read, write = pipe()
    yield read, write
    for fd in (read, write):
        os.close(fd)


@pytest.fixture
def program(ends) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["sleep", "600"], stdin=ends[0]) as process:
        yield process
        process.kill()


def test_pipe_backlog_counts_unread_bytes_and_calls_back_on_reads(ends, program):
    reported: list[int] = []
    unread = PipeBacklog(ends[1], lambda: reported.append(1))
    assert unread.bytes_at(program.pid) == 0
    os.write(ends[1], b"x" * 250)
    assert unread.bytes_at(program.pid) == 250
    assert not reported
    os.read(ends[0], 100)
    assert unread.bytes_at(program.pid) == 150
    assert len(reported) == 1
    assert unread.bytes_at(program.pid) == 150
    assert len(reported) == 1


def test_pipe_backlog_is_zero_for_another_pipe_or_an_exited_process(ends, program):
    os.write(ends[1], b"x" * 250)
    other, write = pipe()
    try:
        assert PipeBacklog(other, lambda: None).bytes_at(program.pid) == 0
    finally:
        os.close(other)
        os.close(write)
    unread = PipeBacklog(ends[0], lambda: None)
    assert unread.bytes_at(program.pid) == 250
    program.kill()
    program.wait()
    assert unread.bytes_at(program.pid) == 0


def test_pipe_backlog_probe_does_not_keep_the_read_end_open():
    read, write = pipe()
    with subprocess.Popen(["sleep", "600"], stdin=read) as reader:
        os.close(read)
        unread = PipeBacklog(write, lambda: None)
        os.write(write, b"x")
        assert unread.bytes_at(reader.pid) == 1
        reader.kill()
    with pytest.raises(BrokenPipeError):
        os.write(write, b"x")
    os.close(write)
