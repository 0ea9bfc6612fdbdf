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
from frameworks.mapreduce.worker.reports import Reports, Tally
from frameworks.mapreduce.worker.work_dir import AttemptPlace


def main(place: AttemptPlace, channel: Channel[ToAttempt]) -> None:
    """Run the attempt in `work.json` and send its outcome. Raises OSError if the worker is gone."""
    tally = Tally()
    reports = Reports(tally, lambda data: os.write(LOG, data))
    work: Work | None = None
    try:
        work = codec.decode(Work, place.work.read_bytes(), "work")
        attempt = Attempt.set_up(place, work, channel, tally, reports)
        if place.name.kind == "map":
            ended = Ended(map=maps.run(attempt))
        else:
            ended = Ended(reduce=reduces.run(attempt))
    except Exception as error:
        if not isinstance(error, AttemptFailed):
            _log_own(error)
        failed = failures.of(error, "place", "running the attempt")
        ended = Ended(failure=_failure(failed, place, work, tally))
    channel.send(ended)


def _failure(
    failed: AttemptFailed, place: AttemptPlace, work: Work | None, tally: Tally
) -> Failure:
    return failures.finished(
        failed,
        where=failures.split_worded(work.split if work is not None else None),
        log=place.place.url(place.log),
        counters=tally.all(),
    )


def _log_own(error: BaseException) -> None:
    os.write(LOG, "".join(traceback.format_exception(error)).encode("utf-8", "replace"))
