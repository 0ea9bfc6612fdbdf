"""Logs of failed attempts in YARN's directory layout.

mrjob reads the cause of a failure from `userlogs/<application>/<attempt>/stderr`, but only if the
`syslog` next to it contains a Java-style error.
"""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Final

from frameworks.mapreduce.core.views import AttemptView, TaskView
from mesos_py.telemetry import logs

_SPLIT: Final = re.compile(r"(\S+) bytes (\d+) to (\d+)")
_log = logs.get("mapreduce.hadoop")


class TaskLogs:
    """A writer of task logs under `directory`, which is created on first use."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def write(self, application: str, task: TaskView, attempt: AttemptView) -> None:
        """Write `stderr` and `syslog` for a failed attempt, logging any I/O error."""
        failure = attempt.failure
        if failure is None:
            return
        where = self._directory / "userlogs" / application / attempt.attempt
        try:
            where.parent.mkdir(0o700, parents=True, exist_ok=True)
            where.mkdir(exist_ok=True)
            text = commands_first(failure.details.rstrip() or failure.message)
            (where / "stderr").write_text(f"{text}\n", encoding="utf-8", errors="surrogateescape")
            (where / "syslog").write_text(
                _syslog(failure.message, failure.where or task.where, attempt),
                encoding="utf-8",
                errors="surrogateescape",
            )
        except OSError as error:
            _log.warning("failed to write task log", path=str(where), error=str(error))


def commands_first(text: str) -> str:
    """Move `sh -x` trace lines to the top, because mrjob shows only the text after them."""
    lines = text.split("\n")
    traced = [line for line in lines if line.startswith("+ ")]
    return "\n".join([*traced, *(line for line in lines if not line.startswith("+ "))])


def _syslog(message: str, where: str, attempt: AttemptView) -> str:
    at = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(attempt.ended_s or time.time())) + ",000"
    lines = []
    if found := _SPLIT.fullmatch(where):
        url, start, end = found[1], int(found[2]), int(found[3])
        lines.append(f"{at} INFO mapred.MapTask: Processing split: {url}:{start}+{end - start}")
    lines.append(f"{at} ERROR mapred.YarnChild: {' '.join(message.split())}")
    # mrjob recognizes an error only if it has a Java stack frame.
    lines.append(f"\tat {attempt.attempt} on {attempt.hostname or 'this machine'}(Native Method)")
    return "\n".join(lines) + "\n"
