"""Piping of a partition through an external program, for `RDD.pipe`."""

from __future__ import annotations

import os
import selectors
import shlex
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import IO, Any, Final

from frameworks.rdd.usermodules import ROOT

_READ_BYTES: Final = 1 << 16


def pipe_partition(
    command: str, env: Mapping[str, str], check: bool, split: int, elements: Iterator[Any]
) -> Iterator[str]:
    """Write the elements to `command` as lines and yield its output lines.

    The program may interleave reads and writes or ignore its input. One thread does all I/O because
    `elements` is not thread-safe. Closing the generator kills the program. With `check`, a non-zero
    exit code raises RuntimeError.
    """
    # Do not leak internal variables such as the link secret.
    inherited = {k: v for k, v in os.environ.items() if not k.startswith("MESOS_PY_")}
    # Another Python would load our site-packages instead of its own.
    entries = inherited.pop("PYTHONPATH", "").split(os.pathsep)
    if theirs := [each for each in entries if each and Path(each).resolve() != ROOT]:
        inherited["PYTHONPATH"] = os.pathsep.join(theirs)
    process = subprocess.Popen(
        shlex.split(command),
        env=inherited | dict(env),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    try:
        assert process.stdin is not None
        assert process.stdout is not None
        rest = b""
        for data in _communicate(process.stdin, process.stdout, _lines(elements)):
            *whole, rest = (rest + data).split(b"\n")
            for line in whole:
                yield line.decode()
        if rest:
            yield rest.decode()
        code = process.wait()
        if check and code:
            raise RuntimeError(f"Pipe function `{command}` exited with error code {code}")
    finally:
        process.kill()
        for stream in (process.stdin, process.stdout):
            try:
                if stream is not None:
                    stream.close()
            except BrokenPipeError:
                pass
        process.wait()


def _lines(elements: Iterator[Any]) -> Iterator[bytes]:
    for each in elements:
        yield (str(each).rstrip("\n") + "\n").encode()


def _communicate(to: IO[bytes], source: IO[bytes], lines: Iterator[bytes]) -> Iterator[bytes]:
    """Write `lines` to one pipe while yielding data from the other, without deadlock."""
    os.set_blocking(to.fileno(), False)
    with selectors.DefaultSelector() as selector:
        selector.register(to, selectors.EVENT_WRITE)
        selector.register(source, selectors.EVENT_READ)
        pending = b""
        while True:
            for key, _ in selector.select():
                if key.fileobj is source:
                    data = os.read(source.fileno(), _READ_BYTES)
                    if not data:
                        return
                    yield data
                    continue
                pending = pending or _next_buffer(lines)
                written = _write(to, pending) if pending else None
                if written is None:
                    selector.unregister(to)
                    to.close()
                else:
                    pending = pending[written:]


def _next_buffer(lines: Iterator[bytes]) -> bytes:
    """Join the next lines into one write buffer; return b"" when none remain."""
    buffer = bytearray()
    for line in lines:
        buffer += line
        if len(buffer) >= _READ_BYTES:
            break
    return bytes(buffer)


def _write(to: IO[bytes], data: bytes) -> int | None:
    """Write without blocking; return the byte count, or None if the pipe is closed."""
    try:
        return os.write(to.fileno(), data)
    except BlockingIOError:
        return 0
    except BrokenPipeError:
        return None
