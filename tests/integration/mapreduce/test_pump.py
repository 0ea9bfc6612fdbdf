"""The pump, which moves data through a program's three pipes on one thread."""

from __future__ import annotations

import itertools
import os
import time

import pytest

from frameworks.mapreduce.functions import packed
from frameworks.mapreduce.model.job import Program
from frameworks.mapreduce.worker import pump
from frameworks.mapreduce.worker.failures import AttemptFailed
from frameworks.mapreduce.worker.functions import RecordFormat
from frameworks.mapreduce.worker.programs import Launcher, RunningProgram
from frameworks.mapreduce.worker.pump import Pump, check_exit
from frameworks.mapreduce.worker.reports import Reports, TaskCounters
from tests.kit.descriptors import no_descriptor_leak


class Watch:
    def __init__(self):
        self.moves = 0

    def on_activity(self):
        self.moves += 1

    def tick(self):
        pass


class Turns:
    """A clock that advances by one pump tick per read, so that machine stalls do not affect it."""

    def __init__(self):
        self.now_s = 0.0

    def monotonic(self):
        self.now_s += pump._TICK_S
        return self.now_s


class Programs:
    def __init__(self, directory):
        self.launcher = Launcher(directory, {"PATH": os.environ["PATH"]})
        self.log: list[bytes] = []
        self.reports = Reports(TaskCounters(), self.log.append)
        self.watch = Watch()
        self.started: list[RunningProgram] = []

    def start(self, what: str | bytes) -> Pump:
        program = Program(command=what) if isinstance(what, str) else Program(function=what)
        self.started.append(self.launcher.start(program, "mapper", RecordFormat(False)))
        return Pump(self.started[-1], self.reports, self.watch)

    def run(self, what, blocks):
        made = self.start(what)
        return b"".join(made.run(iter(blocks))), made.code

    def assert_all_ended(self):
        for running in self.started:
            assert running.child.ended() is not None
            assert (running.stdin, running.stdout, running.stderr) == (-1, -1, -1)


@pytest.fixture
def programs(tmp_path):
    made = Programs(tmp_path)
    yield made
    made.assert_all_ended()


def test_piped_data_is_returned_intact_in_blocks_of_whole_lines(programs):
    lines = [b"%d %s\n" % (number, b"x" * (number % 200)) for number in range(60_000)]
    made = programs.start("cat")
    blocks = list(made.run(iter([b"".join(lines[:1000]), b"", b"".join(lines[1000:])])))
    assert b"".join(blocks) == b"".join(lines)
    assert len(blocks) > 5
    assert all(block.endswith(b"\n") for block in blocks)
    assert made.code == 0
    assert programs.watch.moves > len(blocks)


def test_piped_program_with_empty_input_gives_empty_output(programs):
    assert programs.run("cat", []) == (b"", 0)


def test_piped_line_longer_than_a_chunk_is_not_split(programs):
    line = b"y" * (3 * pump.CHUNK) + b"\n"
    made = programs.start("cat")
    written = made.run(iter([line, b"z\n"]))
    assert next(written).startswith(line)
    written.close()


def test_overlong_streaming_output_line_fails_the_attempt_as_a_program_error(programs, monkeypatch):
    monkeypatch.setattr(pump, "MAX_LINE", 5_000_000)
    with pytest.raises(AttemptFailed, match="without a newline") as caught:
        programs.run("tr '\\n' ' '", itertools.repeat(b"yes\n" * 10_000))
    assert caught.value.blame == "program"


def test_input_feeding_stops_when_the_piped_program_stops_reading(programs):
    taken = itertools.count()
    blocks = (b"%d\n" % number * 1000 for number in taken)
    assert programs.run("head -n 1", blocks) == (b"0\n", 0)
    assert next(taken) < 10_000


def test_output_is_still_read_after_the_piped_program_closes_stdin(programs):
    out, code = programs.run("sh -c 'exec <&-; sleep 0.2; echo late'", itertools.repeat(b"x\n"))
    assert (out, code) == (b"late\n", 0)


def test_exit_code_of_a_piped_program_is_awaited_after_it_closes_stdout(programs):
    assert programs.run("sh -c 'exec >&- 2>&-; sleep 0.3; exit 5'", [b"x\n"]) == (b"", 5)


@pytest.mark.extended
def test_output_of_background_children_is_read_after_the_piped_program_exits(programs, monkeypatch):
    monkeypatch.setattr(pump, "_ORPHAN_IDLE_S", 2.0)
    monkeypatch.setattr(pump, "time", Turns())
    late = "(for i in 1 2 3 4 5; do sleep 0.6; echo $i; done; sleep 1000) &"
    out, code = programs.run(f"sh -c '{late}'", [])
    assert (out, code) == (b"1\n2\n3\n4\n5\n", 0)


def test_closing_the_output_iterator_kills_the_piped_program(programs):
    made = programs.start("sh -c 'cat; sleep 1000'")
    written = made.run(itertools.repeat(b"x\n" * 100_000))
    next(written)
    began = time.monotonic()
    written.close()
    assert time.monotonic() - began < 100
    assert made.code == -9


def test_exception_in_the_input_iterator_propagates_and_kills_the_piped_program(programs):
    def broken():
        yield b"x\n"
        raise KeyError("fed")

    with pytest.raises(KeyError, match="fed"):
        programs.run("sh -c 'cat; sleep 1000'", broken())


def test_python_mapper_is_fed_through_pipes_like_an_external_program(programs):
    def mapper(line):
        yield line.upper(), None

    mapper.__module__ = "__main__"
    assert programs.run(packed(mapper), [b"a\nb\n"]) == (b"A\nB\n", 0)


def test_extra_descriptors_are_read_while_the_piped_program_runs(programs):
    read, write = os.pipe()
    os.write(write, b"told")
    os.close(write)
    received = []

    def take():
        received.append(os.read(read, 100))
        return bool(received[-1])

    running = programs.launcher.start(Program(command="sleep 0.5"), "mapper", RecordFormat(False))
    programs.started.append(running)
    list(Pump(running, programs.reports, programs.watch, {read: take}).run(iter([])))
    os.close(read)
    assert received == [b"told", b""]


def test_mapper_fails_on_a_signal_always_and_on_a_nonzero_exit_only_in_strict_mode(programs):
    made = programs.start("sh -c 'echo why >&2; exit 3'")
    assert list(made.run(iter([]))) == []
    with pytest.raises(AttemptFailed, match="exit code 3: why"):
        check_exit(made, "mapper", programs.reports, set(), strict=True)
    check_exit(made, "mapper", programs.reports, set(), strict=False)
    killed = programs.start("sh -c 'kill -9 $$'")
    assert list(killed.run(iter([]))) == []
    with pytest.raises(AttemptFailed, match="SIGKILL"):
        check_exit(killed, "mapper", programs.reports, set(), strict=False)


@pytest.mark.parametrize("command", ["", " ", "'", "no-such-program", "./no-such-script"])
def test_unlaunchable_command_leaks_no_file_descriptors(programs, command, tmp_path):
    with no_descriptor_leak(os.getpid(), limit_s=0):
        with pytest.raises(AttemptFailed):
            programs.launcher.start(Program(command=command), "mapper", RecordFormat(False))
