"""Launching user commands and functions as child processes with pipes."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import shlex
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from frameworks.mapreduce.model.job import Program
from frameworks.mapreduce.worker import functions
from frameworks.mapreduce.worker.failures import AttemptFailed
from frameworks.runtime.processes import Child, fork_child

# The default limit for unprivileged processes (/proc/sys/fs/pipe-max-size).
PIPE_BYTES: Final = 1 << 20


@dataclass(slots=True)
class RunningProgram:
    """A running mapper, combiner or reducer process.

    Attributes:
        stdin: Write end of its input pipe, or -1 if a feeder owns it.
        done_fd: Pipe on which a function confirms completion, or -1 for a command. Exit code 0 is
            not enough, because `os._exit` discards buffered output.
        complete: Whether completion was confirmed. Valid after `close`.
        groups: Number of keys that a function reduced. Valid after `close`.
    """

    what: str
    child: Child
    stdin: int
    stdout: int
    stderr: int
    done_fd: int = -1
    complete: bool = True
    groups: int = 0

    def close_stdin(self) -> None:
        if self.stdin >= 0:
            os.close(self.stdin)
            self.stdin = -1

    def close(self) -> None:
        """Kill the program and close its pipes. Idempotent."""
        self.child.kill()
        self.close_stdin()
        if self.done_fd >= 0:
            with contextlib.suppress(BlockingIOError, ValueError):
                self.groups = int(os.read(self.done_fd, 20))
                self.complete = True
            os.close(self.done_fd)
            self.done_fd = -1
        for fd in (self.stdout, self.stderr):
            if fd >= 0:
                os.close(fd)
        self.stdout = self.stderr = -1


@dataclass(frozen=True, slots=True)
class Launcher:
    """A launcher of programs in one attempt's directory and environment."""

    cwd: Path
    env: Mapping[str, str]

    def start(
        self,
        program: Program,
        role: functions.Role,
        form: functions.RecordFormat,
        stdin: int | None = None,
    ) -> RunningProgram:
        """Start a program, taking ownership of `stdin` or creating a pipe. Raises AttemptFailed."""
        what = f"{role}: {program.command}" if program.command else f"{role}: function"
        own: list[int] = []
        given: list[int] = [] if stdin is None else [stdin]
        feed = -1
        try:
            if not program.command and not program.function:
                raise AttemptFailed("job", f"{role}: has neither a command nor a function")
            if stdin is None:
                stdin, feed = pipe()
                given.append(stdin)
                own.append(feed)
                os.set_blocking(feed, False)
            out, out_end = pipe()
            own.append(out)
            given.append(out_end)
            err, err_end = os.pipe()
            own.append(err)
            given.append(err_end)
            std = (stdin, out_end, err_end)
            done_fd = -1
            if program.command:
                child = self._spawn(program.command, role, std)
            else:
                done_fd, done_write_fd = os.pipe()
                own.append(done_fd)
                given.append(done_write_fd)
                os.set_blocking(done_fd, False)
                run = functions.runner(
                    program.function, role, form, self.cwd, self.env, done_write_fd
                )
                child = fork_child(run, fds=(done_write_fd,), std=std)
        except BaseException:
            for fd in own:
                os.close(fd)
            raise
        finally:
            for fd in given:
                os.close(fd)
        for fd in (out, err):
            os.set_blocking(fd, False)
        return RunningProgram(what, child, feed, out, err, done_fd, complete=done_fd < 0)

    def _spawn(self, command: str, role: str, std: tuple[int, int, int]) -> Child:
        argv = self.argv(command, role)
        try:
            # Popen is used only for its fast vfork. Child does the waiting.
            process = subprocess.Popen(
                argv,
                cwd=self.cwd,
                env=self.env,
                stdin=std[0],
                stdout=std[1],
                stderr=std[2],
                process_group=0,
            )
        except OSError as error:
            raise _start_error(role, command, self._relative_name(argv[0]), error) from error
        child = Child(process.pid)
        # Keep Popen from reaping the process or warning about it.
        process.returncode = 0
        return child

    def argv(self, command: str, role: str) -> list[str]:
        """Split a command into argv and check that its program exists. Raises AttemptFailed."""
        try:
            argv = shlex.split(command)
        except ValueError as error:
            raise AttemptFailed(
                "job", f"{role}: {command}: invalid command line: {error}"
            ) from None
        if not argv:
            raise AttemptFailed("job", f"{role}: the command is empty")
        shipped = self.cwd / argv[0]
        if "/" in argv[0] and not argv[0].startswith("/"):
            argv[0] = str(shipped)
        if shipped.is_file() and not os.access(shipped, os.X_OK):
            _make_executable(shipped)
        if shutil.which(argv[0], path=self.env["PATH"]) is None and not shipped.is_file():
            name = self._relative_name(argv[0])
            raise AttemptFailed(
                "place",
                f"{role}: {command}: program {name} not found in the job's files or in PATH",
                missing=name,
            )
        return argv

    def _relative_name(self, program: str) -> str:
        """Strip the attempt directory from a path, so that the name is the same on all agents."""
        return program.removeprefix(f"{self.cwd}/")


def pipe() -> tuple[int, int]:
    read, write = os.pipe()
    # Over the user's pipe limit, keep the default size, which is only slower.
    with contextlib.suppress(OSError):
        fcntl.fcntl(write, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    return read, write


def _make_executable(path: Path) -> None:
    with contextlib.suppress(OSError):
        path.chmod(path.stat().st_mode | 0o111)


def _start_error(role: str, command: str, program: str, error: OSError) -> AttemptFailed:
    if error.errno == errno.ENOEXEC:
        return AttemptFailed(
            "job",
            (
                f"{role}: {command}: {program} is not a binary and has no shebang line such "
                "as #!/bin/sh"
            ),
        )
    if error.errno == errno.ENOENT:
        return AttemptFailed(
            "place",
            f"{role}: {command}: the interpreter in its shebang line was not found",
            missing=f"the interpreter of {program}",
        )
    return AttemptFailed(
        "job" if error.errno in (errno.E2BIG, errno.EACCES) else "place",
        f"{role}: {command}: cannot be started: {error.strerror}",
    )
