"""Exceptions raised by the RDD API."""

from __future__ import annotations

from mesos_py.errors import MesosPyError


class JobFailed(MesosPyError):
    """A job failed.

    If user code raised, the message starts with its traceback, and `__cause__` is the original
    exception if that could be pickled.
    """

    code = "job-failed"


class JobCancelled(MesosPyError):
    """A job was cancelled by a cancel call, by Ctrl-C or because the context stopped."""

    code = "job-cancelled"


class NotPicklable(MesosPyError):
    """A function or an object it uses cannot be sent to workers. The message names the object."""

    code = "not-picklable"


class Unstable(MesosPyError):
    """A key is unhashable, or its hash differs between processes."""

    code = "unstable-key"


class Unsupported(MesosPyError, AttributeError, NotImplementedError):
    """A part of PySpark that this engine lacks.  An AttributeError, so that hasattr works."""

    code = "unsupported"


def unsupported(what: str) -> str:
    """Build the message for a part of PySpark that this engine lacks."""
    return (
        f"{what} is not supported: mesos-py implements the RDD API, without DataFrames, SQL, "
        "MLlib or streaming. Use spark.sparkContext or spark.read.text(path).rdd"
    )


class FetchFailed(MesosPyError):
    """A shuffle map output could not be fetched. `map_index` -1 means all of the executor's."""

    code = "fetch-failed"

    def __init__(self, shuffle_id: int, map_index: int, executor_id: str, reason: str) -> None:
        super().__init__(
            f"map {map_index} of shuffle {shuffle_id} on {executor_id}: {reason}",
            shuffle_id=shuffle_id,
            map_index=map_index,
            executor_id=executor_id,
            reason=reason,
        )
