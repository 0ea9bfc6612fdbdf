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
        # A task is in a background process group, which cannot read a terminal.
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
            threading.Thread(target=self._broadcast, daemon=True).start()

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

    def _broadcast(self) -> None:
        try:
            while self._inputs and (data := host.read_input()):
                for feed in list(self._inputs):
                    try:
                        host.write_all(feed, data)
                    except BrokenPipeError:
                        self._inputs.remove(feed)
        finally:
            for feed in self._inputs:
                os.close(feed)
