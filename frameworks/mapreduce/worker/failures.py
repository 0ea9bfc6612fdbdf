"""Classification and formatting of attempt failures."""

from __future__ import annotations

import errno
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Literal

from frameworks.mapreduce.model.job import Split
from frameworks.mapreduce.model.work import Counters, Failure
from mesos_py.errors import InvalidValue, MesosPyError, shortened
from mesos_py.pools.exit_status import describe_exit

Blame = Literal["program", "data", "fetch", "place", "job"]

MAX_MESSAGE: Final = 1000
MAX_DETAILS: Final = 16 * 1024

# Errors caused by the host, so a retry elsewhere may succeed.
_HOST_ERRNOS: Final = {
    errno.ENOSPC,
    errno.EDQUOT,
    errno.EFBIG,
    errno.EROFS,
    errno.EIO,
    errno.ENOMEM,
    errno.EMFILE,
    errno.ENFILE,
    errno.EAGAIN,
}
_TRACEBACK: Final = "Traceback (most recent call last):"
_CHAINED: Final = (
    "was the direct cause of the following exception:",
    "another exception occurred:",
)
_SYNTAX_ERROR: Final = re.compile(r"^(SyntaxError|IndentationError|TabError): ", re.MULTILINE)
_FILE: Final = re.compile(r'^ *File "([^"\n]+)", line \d+', re.MULTILINE)


class AttemptFailed(Exception):
    """Error that fails an attempt. `to_failure` adds the counters, split and log."""

    def __init__(self, blame: Blame, message: str, details: str = "", missing: str = "") -> None:
        super().__init__(message)
        self.missing = missing
        self.blame: Blame = blame
        self.message = message
        self.details = details


def classify(error: BaseException, blame: Blame, doing: str) -> AttemptFailed:
    """Wrap an error raised while `doing` something, such as "reading /data/a.txt".

    `blame` is the default category. Host errors override it.
    """
    if isinstance(error, AttemptFailed):
        return error
    if isinstance(error, MemoryError) or is_host_error(error):
        blame = "place"
    elif isinstance(error, InvalidValue) and blame == "place":
        # Invalid job properties would fail on every host.
        blame = "job"
    return AttemptFailed(blame, shortened(f"{doing}: {describe_error(error)}", MAX_MESSAGE))


@contextmanager
def doing(blame: Blame, what: str) -> Iterator[None]:
    """Convert exceptions raised in the block to AttemptFailed, using `classify`."""
    try:
        yield
    except Exception as error:
        raise classify(error, blame, what) from error


def is_host_error(error: BaseException) -> bool:
    """Return whether the error, or any of its causes, indicates a host problem."""
    seen: BaseException | None = error
    while seen is not None:
        if isinstance(seen, OSError) and seen.errno in _HOST_ERRNOS:
            return True
        seen = seen.__cause__ or seen.__context__
    return False


def describe_error(error: BaseException) -> str:
    if isinstance(error, MesosPyError):
        return error.message
    if isinstance(error, OSError) and error.strerror:
        return error.strerror + (f": {error.filename}" if error.filename else "")
    return f"{type(error).__name__}: {error}" if str(error) else type(error).__name__


def program_failed(what: str, code: int, tail: str, own_files: set[str]) -> AttemptFailed:
    """Build the failure for a program from its exit code and the tail of its stderr.

    `what` names the program. A Python syntax error in the script or in a shipped file (`own_files`)
    fails the whole job, since retries cannot help.
    """
    details, last = summarize_stderr(tail)
    message = f"{what} {describe_exit(code)}"
    if last:
        message += f": {last}"
    blame: Blame = "program"
    if code > 0 and _does_not_compile(tail, own_files):
        blame = "job"
    return AttemptFailed(
        blame, shortened(message.replace("\n", " "), MAX_MESSAGE), shortened(details, MAX_DETAILS)
    )


def summarize_stderr(tail: str) -> tuple[str, str]:
    """Return stderr with any traceback moved to the top, and a one-line summary."""
    text = tail.strip("\n")
    last = text.rfind(_TRACEBACK)
    if last < 0:
        return text, text.rpartition("\n")[2].strip()
    start = last
    while start > 0 and text[:start].rstrip().endswith(_CHAINED):
        start = text.rfind(_TRACEBACK, 0, start)
    start = max(start, 0)
    lines = text[last:].split("\n")
    # The first unindented line after the header is the exception.
    end = next((i for i, line in enumerate(lines) if i and line[:1].strip()), len(lines) - 1)
    traceback = text[start:last] + "\n".join(lines[: end + 1])
    others = (text[:start].strip("\n"), "\n".join(lines[end + 1 :]).strip("\n"))
    details = "\n\n".join(part for part in (traceback, others[1], others[0]) if part)
    return details, lines[end].strip()


def _does_not_compile(tail: str, own_files: set[str]) -> bool:
    errors = list(_SYNTAX_ERROR.finditer(tail))
    if not errors:
        return False
    before = tail[: errors[-1].start()]
    files = _FILE.findall(before)
    if not files:
        return False
    if _TRACEBACK not in before:
        return True
    return files[-1].rpartition("/")[2] in own_files


def describe_split(split: Split | None) -> str:
    """Describe a split, such as "/data/a.txt bytes 0 to 1000 and 3 others"."""
    if split is None or not split.pieces:
        return ""
    first = split.pieces[0]
    text = first.url
    if first.length >= 0:
        text += f" bytes {first.start} to {first.start + first.length}"
    others = len(split.pieces) - 1
    return f"{text} and {others} others" if others else text


def to_failure(error: AttemptFailed, *, where: str, log: str, counters: Counters) -> Failure:
    return Failure(
        blame=error.blame,
        message=error.message,
        details=error.details,
        missing=error.missing,
        where=where,
        log=log,
        counters=counters,
    )
