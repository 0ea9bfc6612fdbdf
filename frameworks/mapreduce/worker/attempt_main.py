"""Entry point of an attempt process, which runs a map or reduce and reports the outcome."""

from __future__ import annotations

import os
import traceback

from frameworks.mapreduce.model import codec
from frameworks.mapreduce.model.work import Failure, Work
from frameworks.mapreduce.worker import failures, maps, reduces
from frameworks.mapreduce.worker.attempt import LOG, Attempt
from frameworks.mapreduce.worker.channel import Channel, Ended, ToAttempt
from frameworks.mapreduce.worker.failures import AttemptFailed
from frameworks.mapreduce.worker.reports import Reports, TaskCounters
from frameworks.mapreduce.worker.work_dir import AttemptDir


def main(dirs: AttemptDir, channel: Channel[ToAttempt]) -> None:
    """Run the attempt in `work.json` and send its outcome. Raises OSError if the worker is gone."""
    counters = TaskCounters()
    reports = Reports(counters, lambda data: os.write(LOG, data))
    work: Work | None = None
    try:
        work = codec.decode(Work, dirs.work.read_bytes(), "work")
        attempt = Attempt.set_up(dirs, work, channel, counters, reports)
        if dirs.name.kind == "map":
            ended = Ended(map=maps.run(attempt))
        else:
            ended = Ended(reduce=reduces.run(attempt))
    except Exception as error:
        if not isinstance(error, AttemptFailed):
            _log_traceback(error)
        failed = failures.classify(error, "place", "running the attempt")
        ended = Ended(failure=_failure(failed, dirs, work, counters))
    channel.send(ended)


def _failure(
    failed: AttemptFailed, dirs: AttemptDir, work: Work | None, counters: TaskCounters
) -> Failure:
    return failures.to_failure(
        failed,
        where=failures.describe_split(work.split if work is not None else None),
        log=dirs.worker.url(dirs.log),
        counters=counters.all(),
    )


def _log_traceback(error: BaseException) -> None:
    os.write(LOG, "".join(traceback.format_exception(error)).encode("utf-8", "replace"))
