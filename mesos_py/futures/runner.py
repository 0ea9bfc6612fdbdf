"""The child process of a worker that runs the user's function calls, one at a time."""

from __future__ import annotations

import contextlib
import importlib.util
import itertools
import logging
import os
import socket
import sys
import time
from collections.abc import Iterable, Iterator
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import FunctionType
from typing import IO, Any

from mesos_py.base import prctl
from mesos_py.futures import pickling, versions
from mesos_py.futures.wire import DIRECTORY_VARIABLE, HEADER, MODULES_DIRECTORY, Frame, Kind


def run_chunk(function: Any, chunk: Iterable[tuple[Any, ...]]) -> list[Any]:
    """Apply `function` to several items of a `map` in one remote call."""
    return [function(*args) for args in chunk]


def client_context() -> tuple[str | None, dict[str, int]]:
    """Return the package of the client's main module, and the levels of the client's loggers."""
    levels = {
        each.name: each.level
        for each in (logging.root, *logging.root.manager.loggerDict.copy().values())
        # Skip subclasses, because a library must be the first to create its own kind of logger.
        if (type(each) is logging.Logger or type(each) is logging.RootLogger)
        and each.level
        and each.hasHandlers()
    }
    return pickling.main_globals().get("__package__"), levels


def _adopt_context(package: str | None, levels: dict[str, int]) -> None:
    pickling.main_globals()["__package__"] = package
    for name, level in levels.items():
        logging.getLogger(name).setLevel(level)
    if levels and logging.lastResort:
        # Add no handler, because that would disable the user's own `logging.basicConfig`.
        logging.lastResort.setLevel(logging.NOTSET)
        logging.lastResort.setFormatter(logging.Formatter(logging.BASIC_FORMAT))


def _add_placeholders() -> None:
    """Let a worker without mesos-py import a user's module that also creates the executor."""

    def refuse(*_: object, **__: object) -> None:
        raise RuntimeError("mesos-py is not installed on this worker")

    def placeholder(name: str) -> type:
        if not name[0].isupper():
            raise AttributeError(name)
        return type(name, (Exception,), {"__init__": refuse})

    package, futures = (
        sys.modules.setdefault(name, importlib.util.module_from_spec(ModuleSpec(name, None)))
        for name in ("mesos_py", "mesos_py.futures")
    )
    vars(package).update(futures=futures, __path__=[])
    vars(futures).update(__getattr__=placeholder, register_joblib=lambda *_, **__: None)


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
        # The digests of the client's values of the globals in which calls may keep state.
        self._digests: dict[str, bytes] = {}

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
                error.add_note("project=True installs what uv.lock or requirements.txt lists.")
            trace = error.__traceback__
            while trace is not None and trace.tb_frame.f_globals is globals():
                trace = trace.tb_next
            error.with_traceback(trace)
            self._reply(Kind.RAISED, frame.call_id, pickling.pack_exception(error), start_s)

    def _call(self, frame: Frame) -> object:
        shared, rest = pickling.main_globals(), self._rest(frame)
        try:
            file = pickling.open_chunks(itertools.chain([frame.data], rest))
            if frame.kind == Kind.CALL:
                function, args, kwargs = self._load_call(file)
            else:
                _adopt_context(*pickling.Unpickler(file).load())
                function, args = pickling.Unpickler(file).load()
        finally:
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
        return versions.installed()

    def _load_call(self, file: IO[bytes]) -> tuple[Any, Any, Any]:
        """Unpickle a call, and restore the worker's own globals, which unpickling overwrites."""
        shared = pickling.main_globals()
        kept = {name: shared[name] for name in self._initialized if name in shared}
        state = {name: shared[name] for name in self._digests if name in shared}
        try:
            function, digests = pickling.load_for_call(file)
            (args, kwargs), more = pickling.load_for_call(file)
            digests |= more
            if any(self._digests.get(name, each) != each for name, each in digests.items()):
                # The client has changed a global, from which any of the others may be derived.
                state, self._digests = {}, {}
            self._digests |= digests
        finally:
            shared.update(state | kept)
        return function, args, kwargs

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

    There are four command-line arguments: the descriptor of the supervisor's socket, the
    descriptor of a file in which to record the current call ID, the host name and the sandbox.
    """
    channel, marker, host = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
    sandbox = Path(sys.argv[4])
    del sys.argv[1:]
    prctl.set_parent_death_signal()
    with contextlib.suppress(OSError):
        # Make the OOM killer choose this process, so that the supervisor can report the kill.
        Path("/proc/self/oom_score_adj").write_text("1000")
    for descriptor in (channel, marker):
        os.set_inheritable(descriptor, False)
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    sys.path[:0] = [str(sandbox / MODULES_DIRECTORY), str(sandbox)]
    if directory := os.environ.get(DIRECTORY_VARIABLE):
        # The folder is missing if the project's .gitignore names it.
        (sandbox / directory).mkdir(parents=True, exist_ok=True)
        os.chdir(sandbox / directory)
    if importlib.util.find_spec("mesos_py") is None:
        _add_placeholders()
    _Runner(socket.socket(fileno=channel), marker, host).serve()
