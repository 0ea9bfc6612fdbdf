"""Connect the standard streams of a step's tasks to those of srun, or to files."""

from __future__ import annotations

import os
import re
import select
import sys
import threading

from frameworks.slurm.core import step_options
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import host

_CHUNK, _SEARCHED = 65536, 4096
# How far the input of the fastest task may be ahead of that of the slowest.
_MAX_BACKLOG, _STALL_MS = 16 * 2**20, 30_000
# What MPICH and Open MPI print if they find no launcher.
_MPI_FAILURE = re.compile(rb"MPI_Init|internal_Init|MPIR_pmi_init")


class Streams:
    """The standard streams of a job step's tasks.

    If tasks cannot share a file descriptor directly, threads copy their data through pipes.

    Attributes:
        of_tasks: The stdin, stdout and stderr of each rank.
    """

    def __init__(self, options: Options, tasks: list[Variables]) -> None:
        self.of_tasks: list[list[int]] = []
        self._inputs: list[int] = []
        self._copiers: list[threading.Thread] = []
        self._ended, self._end = os.pipe()
        self._writing, self._is_complete = threading.Lock(), True
        self._is_raw = "unbuffered" in options and "label" not in options
        self.saw_mpi_failure = False
        is_piped = "label" in options or len(tasks) > 1
        patterns = options.get("output"), options.get("error") or options.get("output")
        for rank, variables in enumerate(tasks):
            if "pty" in options:
                self.of_tasks.append([os.open(os.devnull, os.O_RDWR)] * 3 if rank else [0, 1, 2])
                continue
            own = [self._input(options, variables, len(tasks))]
            label = options.get("label-format", f"{{:{len(str(len(tasks) - 1))}}}: ").format(rank)
            for target, pattern in enumerate(patterns, 1):
                if pattern and pattern.lower() != "all":
                    target = host.open_stream(pattern, variables, options["open-mode"])
                own.append(
                    self._by_line(target, label.encode() * ("label" in options))
                    if is_piped
                    else target
                )
            self.of_tasks.append(own)

    def _input(self, options: Options, variables: Variables, tasks: int) -> int:
        if not step_options.reads_stdin(options):
            return host.open_stream(options["input"], variables, "read")
        if options.get("input", "all").lower() not in ("all", variables["SLURM_PROCID"]):
            return os.open(os.devnull, os.O_RDONLY)
        # A task that read the terminal would take the keys from the shell after `srun ... &`.
        if tasks == 1 and not os.isatty(0):
            return 0
        source, feed = os.pipe()
        self._inputs.append(feed)
        return source

    def start(self) -> None:
        """Start the threads that copy input and output. Call this after forking all tasks."""
        for descriptor in {each for own in self.of_tasks for each in own} - {0, 1, 2}:
            os.close(descriptor)
        for thread in self._copiers:
            thread.start()
        if self._inputs:
            threading.Thread(target=_broadcast, args=(self._inputs,), daemon=True).start()

    def finish(self) -> bool:
        """Copy the exited tasks' remaining output, and return whether all output was written."""
        os.close(self._end)
        for thread in self._copiers:
            thread.join()
        return self._is_complete

    def _by_line(self, target: int, label: bytes) -> int:
        source, sink = os.pipe()
        self._copiers.append(threading.Thread(target=self._copy, args=(source, target, label)))
        return sink

    def _copy(self, source: int, target: int, label: bytes) -> None:
        # EOF may never arrive, because a task can leave behind a daemon that keeps the pipe open.
        # Also poll `_ended`, which signals that all tasks have exited.
        poll = select.poll()
        poll.register(source, select.POLLIN)
        poll.register(self._ended, select.POLLIN)
        rest = b""
        try:
            while source in dict(poll.poll()) and (data := os.read(source, _CHUNK)):
                lines, newline, rest = (rest + data).rpartition(b"\n")
                self.saw_mpi_failure |= bool(_MPI_FAILURE.search(lines, 0, _SEARCHED))
                self._write(target, label, lines + newline)
                if self._is_raw or len(rest) >= _CHUNK:
                    self._write(target, label, rest)
                    rest = b""
            self._write(target, label, rest)
        except OSError as error:
            self._is_complete = False
            if not isinstance(error, BrokenPipeError):
                sys.stderr.write(f"srun: error: cannot write output: {error.strerror}\n")
        finally:
            os.close(source)

    def _write(self, target: int, label: bytes, data: bytes) -> None:
        if label and data:
            data = label + data.removesuffix(b"\n").replace(b"\n", b"\n" + label) + b"\n"
        with self._writing:
            host.write_all(target, data)


def _broadcast(feeds: list[int]) -> None:
    """Copy stdin to each task at its own pace, because often only rank 0 reads."""
    data, offsets, is_open, has_warned = bytearray(), dict.fromkeys(feeds, 0), True, False
    for feed in feeds:
        os.set_blocking(feed, False)
    while offsets:
        poll, is_awaited = select.poll(), len(data) in offsets.values()
        if is_awaited and len(data) < _MAX_BACKLOG:
            poll.register(0, select.POLLIN)
        for feed in (feed for feed, offset in offsets.items() if offset < len(data)):
            poll.register(feed, select.POLLOUT)
        ready = dict(poll.poll(_STALL_MS))
        if not ready and is_awaited and len(data) >= _MAX_BACKLOG and not has_warned:
            has_warned = True
            sys.stderr.write("srun: warning: stdin waits for tasks that do not read; try -i0\n")
        if 0 in ready:
            data += (chunk := host.read_input())
            is_open = bool(chunk)
        for feed, offset in list(offsets.items()):
            count = _feed(feed, data[offset : offset + _CHUNK]) if feed in ready else 0
            offsets[feed] += count or 0
            if count is None or (not is_open and offsets[feed] == len(data)):
                del offsets[feed]
                os.close(feed)
        del data[: (done := min(offsets.values(), default=0))]
        offsets = {feed: offset - done for feed, offset in offsets.items()}


def _feed(pipe: int, data: bytearray) -> int | None:
    """Write to a pipe that has room. Return the byte count, or None if the task has closed it."""
    try:
        return os.write(pipe, data)
    except BrokenPipeError:
        return None
