"""The child process of a worker that runs the user's function calls, one at a time."""

from __future__ import annotations

import contextlib
import importlib
import itertools
import os
import pickle
import socket
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import FunctionType
from typing import Any

from mesos_py.base import prctl
from mesos_py.futures import pickling
from mesos_py.futures.wire import HEADER, MODULES_DIRECTORY, Frame, Kind


def run_chunk(function: Any, chunk: Iterable[tuple[Any, ...]]) -> list[Any]:
    """Apply `function` to several items of a `map` in one remote call."""
    return [function(*args) for args in chunk]


class _Runner:
    def __init__(self, channel: socket.socket, marker: int, host: str) -> None:
        self._channel = channel
        self._input = channel.makefile("rb")
        self._marker = marker
        self._host = host
        self._pid = os.getpid()
        # The names of the script's globals that the initializer uses. Unpickling a later call must
        # not overwrite their values.
        self._initialized: list[str] = []

    def serve(self) -> None:
        while True:
            frame = self._read()
            if frame.kind == Kind.MODULES:
                importlib.invalidate_caches()
            else:
                os.pwrite(self._marker, frame.call_id.to_bytes(8), 0)
                self._answer(frame)

    def _read(self) -> Frame:
        if len(header := self._input.read(HEADER.size)) < HEADER.size:
            sys.exit()
        kind, call_id, seconds, more, length = HEADER.unpack(header)
        return Frame(kind, call_id, seconds, more, self._input.read(length))

    def _rest(self, frame: Frame) -> Iterator[bytes]:
        while frame.more:
            frame = self._read()
            yield frame.data

    def _answer(self, frame: Frame) -> None:
        start_s = time.monotonic()
        try:
            self._reply(Kind.RESULT, frame.call_id, self._call(frame), start_s)
        except BaseException as error:
            if isinstance(error, SystemExit) and os.getpid() != self._pid:
                raise
            if isinstance(error, ModuleNotFoundError):
                error.msg = f"{error.msg} on {self._host} ({sys.executable})"
                error.args = (error.msg,)
                error.add_note("Install the module there, or pass its path in upload=[...].")
            trace = error.__traceback__
            while trace is not None and trace.tb_frame.f_globals is globals():
                trace = trace.tb_next
            error.with_traceback(trace)
            self._reply(Kind.RAISED, frame.call_id, pickling.pack_exception(error), start_s)

    def _call(self, frame: Frame) -> object:
        shared, rest = pickling.main_globals(), self._rest(frame)
        kept = {name: shared[name] for name in self._initialized if name in shared}
        try:
            file = pickling.open_chunks(itertools.chain([frame.data], rest))
            function, (args, kwargs) = pickle.load(file), pickle.load(file)
        finally:
            shared.update(kept)
            for _ in rest:
                pass
        if frame.kind == Kind.CALL:
            return function(*args, **kwargs)
        # Run the initializer, and protect its globals from being overwritten by later calls. Do not
        # protect functions and classes that it leaves unchanged, so that a notebook can redefine
        # them.
        code = {name: v for name, v in shared.items() if isinstance(v, FunctionType | type)}
        if function is not None:
            function(*args)
        self._initialized = [k for k, v in shared.items() if k not in code or code[k] is not v]
        return None

    def _reply(self, kind: Kind, call_id: int, value: object, start_s: float) -> None:
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()
        if os.getpid() != self._pid:
            # The user's function forked, and this is the child. Only the parent may send the reply.
            os._exit(kind != Kind.RESULT)
        send = self._channel.sendall
        writer = pickling.ChunkWriter(
            lambda data: send(Frame(kind, call_id, 0, True, data).encode())
        )
        try:
            pickling.ResultPickler(writer).dump(value)
        except Exception as error:
            error.add_note("The call returned a result that cannot be pickled.")
            raise
        send(Frame(kind, call_id, time.monotonic() - start_s, False, writer.rest).encode())


def main() -> None:
    """Run calls for the worker's supervisor process.

    There are three command-line arguments: the descriptor of the supervisor's socket, the
    descriptor of a file in which to record the current call ID, and the host name.
    """
    channel, marker, host = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
    del sys.argv[1:]
    prctl.set_parent_death_signal()
    with contextlib.suppress(OSError):
        # Make the OOM killer choose this process, so that the supervisor can report the kill.
        Path("/proc/self/oom_score_adj").write_text("1000")
    for descriptor in (channel, marker):
        os.set_inheritable(descriptor, False)
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    # Fall back to a /proc path, because the task's user may be unable to enter the sandbox's parent
    # directories.
    sandbox = Path.cwd() if os.access(Path.cwd(), os.R_OK) else Path(f"/proc/{os.getppid()}/cwd")
    sys.path[:0] = [str(sandbox), str(sandbox / MODULES_DIRECTORY)]
    _Runner(socket.socket(fileno=channel), marker, host).serve()
