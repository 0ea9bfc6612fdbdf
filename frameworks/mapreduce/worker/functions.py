"""Running Python functions as streaming programs in a forked process.

`frameworks.mapreduce.functions` defines the contract.
"""

from __future__ import annotations

import io
import os
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, BinaryIO, Final, Literal, TextIO

from frameworks.mapreduce.functions import (
    decoded_key,
    decoded_value,
    encoded_key,
    encoded_value,
    text_line,
    unpacked,
)
from frameworks.mapreduce.model.job import JobSpec
from mesos_py.errors import InvalidValue, shown

Role = Literal["mapper", "combiner", "reducer"]
Read = Callable[[bytes], Any]
Write = Callable[[Any, Any], bytes]

_BUFFER: Final = 1 << 20
# Entry count and entry length limits for the caches of encoded keys and integers.
_CACHE_ENTRIES: Final = 1 << 15
_MAX_CACHED_LENGTH: Final = 64
_OWN_CODE: Final = str(Path(__file__).resolve().parents[1])


@dataclass(frozen=True, slots=True)
class RecordFormat:
    """The intermediate record format: `coded` if all programs are functions, else plain text."""

    coded: bool

    @staticmethod
    def of(spec: JobSpec) -> RecordFormat:
        programs = (spec.mapper, spec.combiner, spec.reducer)
        return RecordFormat(
            spec.reduces > 0
            and spec.reducer is not None
            and all(program.function for program in programs if program is not None)
        )


def runner(
    function: bytes, role: Role, form: RecordFormat, cwd: Path, env: Mapping[str, str], done_fd: int
) -> Callable[[], int]:
    """Return the main function of a child process that runs `function` from stdin to stdout.

    After flushing its output, the child writes the number of key groups read (0 for a mapper) to
    `done_fd` in decimal.
    """

    def run() -> int:
        os.chdir(cwd)
        os.environ.clear()
        os.environ.update(env)
        sys.path[:0] = [str(cwd), *filter(None, env.get("PYTHONPATH", "").split(os.pathsep))]
        sys.argv = [role]
        _redirect_streams()
        records = Records(os.fdopen(0, "rb", _BUFFER, closefd=False), form.coded)
        coded = form.coded and role != "reducer"
        write = caching_encoder() if coded else text_line
        try:
            called = unpacked(function)
            _prefer_shipped_modules(cwd)
            results = records.mapped(called) if role == "mapper" else records.reduced(called)
            with os.fdopen(1, "wb", _BUFFER, closefd=False) as out:
                write_all(results, out, write)
        except BrokenPipeError:
            # The attempt process is gone, so there is nowhere to report to.
            return 1
        except Exception as error:
            _print_error(error, records.where)
            return 1
        except SystemExit as error:
            # The output has been flushed, so sys.exit(0) is a valid way to stop early.
            if error.code in (None, 0):
                os.write(done_fd, b"%d" % records.groups)
            raise
        os.write(done_fd, b"%d" % records.groups)
        return 0

    return run


def _prefer_shipped_modules(cwd: Path) -> None:
    """Let the function import a shipped module that is named like one of our packages."""
    for name in ("agent", "master", "frameworks"):
        loaded = getattr(sys.modules.get(name), "__file__", None)
        shipped = (cwd / f"{name}.py").is_file() or (cwd / name / "__init__.py").is_file()
        if shipped and loaded and not Path(loaded).is_relative_to(cwd):
            del sys.modules[name]


def _redirect_streams() -> None:
    """Redirect `sys.stdout` and `sys.stderr` to the log, so that prints are not records.

    stderr is unbuffered for prompt reports. stdout is line-buffered, so that partial lines cannot
    corrupt a report.
    """
    sys.stdin = io.StringIO()
    sys.stderr = _log_stream(write_through=True)
    sys.stdout = _log_stream(line_buffering=True)


def _log_stream(*, write_through: bool = False, line_buffering: bool = False) -> TextIO:
    raw = os.fdopen(2, "wb", 0, closefd=False)
    return io.TextIOWrapper(
        raw,
        "utf-8",
        "backslashreplace",
        write_through=write_through,
        line_buffering=line_buffering,
    )


class Records:
    """A reader that calls a mapper or reducer on the records from stdin.

    `where` describes the last line read, for errors. `groups` counts the keys reduced.
    """

    def __init__(self, stdin: BinaryIO, coded: bool) -> None:
        self._stdin = stdin
        self._read_key: Read = decoded_key if coded else _text
        self._read_value: Read = _caching_decoder() if coded else _text
        self._number = 0
        self.groups = 0
        self._line = b""

    @property
    def where(self) -> str:
        return f"at input line {self._number}: {shown(self._line)}" if self._number else ""

    def mapped(self, mapper: Callable[[str], Any]) -> Iterator[Any]:
        for line in self._stdin:
            self._number += 1
            self._line = line
            results = mapper(str(line[:-1], "utf-8", "surrogateescape"))
            if results is not None:
                yield from results

    def reduced(self, reducer: Callable[[Any, Iterator[Any]], Any]) -> Iterator[Any]:
        self._next()
        while self._line:
            self.groups += 1
            key = self._line[:-1].partition(b"\t")[0]
            values = self._values(key)
            results = reducer(self._read_key(key), values)
            if results is not None:
                yield from results
            for _ in values:
                # Skip the values that the reducer did not consume.
                pass

    def _values(self, key: bytes) -> Iterator[Any]:
        """Yield one key's values, leaving the next key's first line in `_line`."""
        read, readline = self._read_value, self._stdin.readline
        with_tab = key + b"\t"
        alone = key + b"\n"
        skip = len(with_tab)
        line = self._line
        while line.startswith(with_tab) or line == alone:
            value = read(line[skip:-1])
            # Advance before yielding, since the consumer may stop here.
            line = self._line = readline()
            self._number += 1
            yield value

    def _next(self) -> None:
        self._line = self._stdin.readline()
        self._number += 1


def _text(data: bytes) -> str:
    return str(data, "utf-8", "surrogateescape")


def caching_encoder() -> Write:
    """Return a record encoder that caches short string keys and integer values."""
    keys: dict[str, bytes] = {}
    numbers: dict[int, bytes] = {}

    def line(key: Any, value: Any) -> bytes:
        front = keys.get(key) if type(key) is str else None
        if front is None:
            front = encoded_key(key) + b"\t"
            if type(key) is str and len(keys) < _CACHE_ENTRIES and len(key) <= _MAX_CACHED_LENGTH:
                keys[key] = front
        # Check the exact type, because True == 1.
        end = numbers.get(value) if type(value) is int else None
        if end is None:
            end = encoded_value(value) + b"\n"
            if (
                type(value) is int
                and len(numbers) < _CACHE_ENTRIES
                and len(end) <= _MAX_CACHED_LENGTH
            ):
                numbers[value] = end
        return front + end

    return line


def _caching_decoder() -> Read:
    """Return a value decoder that caches integers."""
    numbers: dict[bytes, int] = {}

    def read(data: bytes) -> Any:
        found = numbers.get(data)
        if found is not None:
            return found
        value = decoded_value(data)
        if type(value) is int and len(numbers) < _CACHE_ENTRIES and len(data) <= _MAX_CACHED_LENGTH:
            numbers[data] = value
        return value

    return read


def write_all(results: Iterator[Any], out: BinaryIO, line: Write) -> None:
    """Write all records. Raises InvalidValue for a non-pair or an unencodable record."""
    write = out.write
    for record in results:
        if (type(record) is not tuple and type(record) is not list) or len(record) != 2:
            raise InvalidValue("record", record, "must be a pair (tuple) of key and value")
        key, value = record
        write(line(key, value))


def _print_error(error: BaseException, where: str) -> None:
    """Print the input position and the traceback, without framework frames."""
    if where:
        sys.stderr.write(f"[mapreduce] {where}\n")
    lines = traceback.format_exception(type(error), error, _user_frames(error.__traceback__))
    sys.stderr.write("".join(lines))


def _user_frames(frames: TracebackType | None) -> TracebackType | None:
    """Return the traceback from the first user frame on, or None if it has none."""
    found = frames
    while found is not None and found.tb_frame.f_code.co_filename.startswith(_OWN_CODE):
        found = found.tb_next
    return found
