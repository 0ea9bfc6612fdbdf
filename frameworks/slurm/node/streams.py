"""Connect the standard streams of a step's tasks to those of srun, or to files."""

from __future__ import annotations

import os
import select
import sys
import threading

from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import host

_CHUNK = 65536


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
        by_line = "label" in options or (len(tasks) > 1 and "unbuffered" not in options)
        patterns = options.get("output"), options.get("error") or options.get("output")
        for rank, variables in enumerate(tasks):
            own = [0]
            if len(tasks) > 1:
                own[0], feed = os.pipe()
                self._inputs.append(feed)
            label = f"{rank:{len(str(len(tasks) - 1))}}: " if "label" in options else ""
            for target, pattern in enumerate(patterns, 1):
                if pattern:
                    target = host.open_output(pattern, variables, options["open-mode"])
                own.append(self._by_line(target, label.encode()) if by_line else target)
            self.of_tasks.append(own)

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
                self._write(target, label, lines + newline)
                if len(rest) >= _CHUNK:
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
            while self._inputs and (data := os.read(0, _CHUNK)):
                for feed in list(self._inputs):
                    try:
                        host.write_all(feed, data)
                    except BrokenPipeError:
                        self._inputs.remove(feed)
        finally:
            for feed in self._inputs:
                os.close(feed)
