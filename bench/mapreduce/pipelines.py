"""Shell-style pipelines with CPU accounting for each stage."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Final

from bench.processes import BenchFailed, exit_with_parent

# Sort by byte value regardless of the machine's locale.
BYTE_ORDER: Final = {"LC_ALL": "C"}


def run(stages: Sequence[Sequence[str]], out: Path | None, log: Path) -> list[float]:
    """Run a pipeline and return the CPU seconds of each stage.

    Output goes to `out`, or to `log` if `out` is None; stderr always goes to `log`. Raises
    BenchFailed if any stage fails.
    """
    running: list[subprocess.Popen[bytes]] = []
    with log.open("ab") as stderr:
        try:
            source: IO[bytes] | None = None
            for stage in stages:
                process = _start(stage, source, stderr, stage is stages[-1], out)
                running.append(process)
                if source is not None:
                    source.close()  # so that the writer gets SIGPIPE if the reader exits
                source = process.stdout
            return [_finish(process, log) for process in running]
        finally:
            for process in running:
                if process.returncode is None:
                    process.kill()
                    process.wait()


def _start(
    stage: Sequence[str],
    source: IO[bytes] | None,
    stderr: IO[bytes],
    is_last: bool,
    out: Path | None,
) -> subprocess.Popen[bytes]:
    def start(target: int | IO[bytes]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            stage,
            env={**os.environ, **BYTE_ORDER},
            stdin=subprocess.DEVNULL if source is None else source,
            stdout=target,
            stderr=stderr,
            preexec_fn=exit_with_parent,  # noqa: PLW1509 (no threads here)
        )

    if not is_last:
        return start(subprocess.PIPE)
    if out is None:
        return start(stderr)
    with out.open("wb") as file:
        return start(file)


def _finish(process: subprocess.Popen[bytes], log: Path) -> float:
    _, status, used = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode:
        output = log.read_text(errors="replace")[-1000:]
        raise BenchFailed(f"{process.args!r} exited with {process.returncode}:\n{output}")
    return used.ru_utime + used.ru_stime
