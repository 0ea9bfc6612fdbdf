"""Structured logging on top of the standard `logging` module.

```python
log = logs.get("master.api")
log.info("agent registered", agent=agent_id, cpus=4.0)
agent_log = log.bind(agent=agent_id)
```

Messages are constant, lower case and have no final period; variable data goes in fields. Every
record is a single line. Fields whose names suggest a secret are masked.

Libraries call only `get`, and programs call `setup` once. Without `setup`, records go to the
application's own handlers with their fields included.
"""

from __future__ import annotations

import contextlib
import io
import json
import logging
import math
import os
import re
import sys
import time
import traceback
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import ClassVar, Final, TextIO

from mesos_py.errors import InvalidValue
from mesos_py.telemetry.background_writer import BackgroundWriter, may_block

ROOT: Final = "mesos_py"
LEVELS: Final = ("debug", "info", "warning", "error")
FORMATS: Final = ("text", "json")

MAX_VALUE_CHARS: Final = 1000
MAX_ITEMS: Final = 100
MAX_TRACEBACK_CHARS: Final = 20_000

_STDERR: Final = 2
_SECRET = re.compile(r"token|passw|secret|credential|api_?key|private_?key", re.IGNORECASE)
_NOT_IN_NAME = re.compile(r"[^A-Za-z0-9_.-]")
# Values that need no quoting in key=value output.
_BARE = re.compile(r"""[^\s"'=\\]+""")
HIDDEN: Final = "***"


class Event:
    """The `msg` object of a structured record: a constant message and its fields.

    `str()` includes the fields, so that ordinary handlers show them too.
    """

    __slots__ = ("fields", "message")

    def __init__(self, message: str, fields: Mapping[str, object]) -> None:
        self.message = message
        self.fields = fields

    def __str__(self) -> str:
        return one_line(self.message) + "".join(
            f" {_name(name)}={_text(name, value)}" for name, value in self.fields.items()
        )


class Logger:
    """A structured logger with bound fields that are added to every record."""

    __slots__ = ("_bound", "_logger")

    def __init__(self, logger: logging.Logger, bound: Mapping[str, object]) -> None:
        self._logger = logger
        self._bound = bound

    def bind(self, **fields: object) -> Logger:
        """Return a logger that adds `fields` to every record. Later values override earlier."""
        return Logger(self._logger, {**self._bound, **fields})

    def enabled(self, level: int) -> bool:
        """Return whether `level` is enabled, so that callers can skip expensive fields."""
        return self._logger.isEnabledFor(level)

    def debug(self, message: str, /, **fields: object) -> None:
        if self._logger.isEnabledFor(logging.DEBUG):
            self._log(logging.DEBUG, message, fields)

    def info(self, message: str, /, **fields: object) -> None:
        if self._logger.isEnabledFor(logging.INFO):
            self._log(logging.INFO, message, fields)

    def warning(self, message: str, /, **fields: object) -> None:
        if self._logger.isEnabledFor(logging.WARNING):
            self._log(logging.WARNING, message, fields)

    def error(self, message: str, /, **fields: object) -> None:
        if self._logger.isEnabledFor(logging.ERROR):
            self._log(logging.ERROR, message, fields)

    def exception(self, message: str, /, **fields: object) -> None:
        """Log an error with the traceback of the current exception."""
        if self._logger.isEnabledFor(logging.ERROR):
            self._log(logging.ERROR, message, fields, exc_info=True)

    def _log(
        self, level: int, message: str, fields: dict[str, object], exc_info: bool = False
    ) -> None:
        event = Event(message, {**self._bound, **fields} if self._bound else fields)
        # Attribute the record to the caller of `info`, `debug` and so on.
        self._logger.log(level, event, exc_info=exc_info, stacklevel=3)


def get(name: str) -> Logger:
    """Return the logger for a component, such as "master.api"."""
    return Logger(logging.getLogger(f"{ROOT}.{name}"), {})


def setup(level: str = "info", fmt: str = "text", stream: TextIO | None = None) -> None:
    """Configure process-wide logging to `stream` (default stderr), replacing any earlier setup.

    `level` applies to mesos-py loggers; other libraries log warnings and above. Raises InvalidValue
    for an unknown level or format.
    """
    if level.lower() not in LEVELS:
        raise InvalidValue("log-level", level, f"must be one of {', '.join(LEVELS)}")
    if fmt not in FORMATS:
        raise InvalidValue("log-format", fmt, f"must be one of {', '.join(FORMATS)}")
    handler = _Handler(sys.stderr if stream is None else stream)
    handler.setFormatter(JsonFormatter() if fmt == "json" else TextFormatter())
    root = logging.getLogger()
    for old in [each for each in root.handlers if isinstance(each, _Handler)]:
        root.removeHandler(old)
    root.addHandler(handler)
    set_level(level)


def set_level(level: str) -> None:
    """Set the level of all mesos-py loggers. Raises InvalidValue for an unknown name."""
    if level.lower() not in LEVELS:
        raise InvalidValue("log-level", level, f"must be one of {', '.join(LEVELS)}")
    logging.getLogger(ROOT).setLevel(level.upper())


def level() -> str:
    """Return the name of the current mesos-py log level."""
    number = logging.getLogger(ROOT).getEffectiveLevel()
    known = {each: logging.getLevelNamesMapping()[each.upper()] for each in LEVELS}
    return next((each for each, threshold in known.items() if number <= threshold), LEVELS[-1])


class _Handler(logging.StreamHandler[TextIO]):
    """The handler that `setup` installs."""

    # While `never_blocking` is active, log lines go to this writer instead of directly to stderr.
    writer: ClassVar[BackgroundWriter | None] = None
    _dropped = 0

    def emit(self, record: logging.LogRecord) -> None:
        if (writer := self.writer) is None or self.stream is not sys.stderr:
            super().emit(record)
            return
        text = f"{self.format(record)}\n"
        if self._dropped:
            event = Event("log lines dropped; stderr was blocked", {"count": self._dropped})
            notice = logging.LogRecord(f"{ROOT}.logs", logging.WARNING, "", 0, event, None, None)
            text = f"{self.format(notice)}\n{text}"
        queued = writer.write(text.encode(self.stream.encoding, "backslashreplace"))
        self._dropped = 0 if queued else self._dropped + 1


@contextlib.contextmanager
def never_blocking() -> Iterator[None]:
    """Queue log lines, and drop them when the queue is full, instead of waiting for stderr."""
    if sys.stderr is not sys.__stderr__ or not may_block(_STDERR):
        yield
        return
    writer = _Handler.writer = BackgroundWriter(_STDERR)
    logging.captureWarnings(True)
    try:
        yield
    finally:
        _Handler.writer = None
        if not writer.close():
            # stderr is blocked. Discard further output, so that a last message cannot delay the
            # exit.
            os.dup2(os.open(os.devnull, os.O_WRONLY), _STDERR)


class TextFormatter(logging.Formatter):
    """Formatter for `2024-05-06T07:08:09.123Z INFO master.api agent registered agent=S0`."""

    def format(self, record: logging.LogRecord) -> str:
        text = str(record.msg) if isinstance(record.msg, Event) else one_line(_message(record))
        parts = [_timestamp(record), record.levelname, record.name.removeprefix(f"{ROOT}."), text]
        parts += [f"{name}={quoted(value)}" for name, value in _exception_fields(record).items()]
        return " ".join(parts)


class JsonFormatter(logging.Formatter):
    """Formatter for JSON lines with time, level, logger, message and the record's fields."""

    def format(self, record: logging.LogRecord) -> str:
        line: dict[str, object] = {
            "time": _timestamp(record),
            "level": record.levelname.lower(),
            "logger": record.name.removeprefix(f"{ROOT}."),
        }
        if isinstance(record.msg, Event):
            line["message"] = record.msg.message
            for name, value in record.msg.fields.items():
                # Rename fields that collide with the standard keys.
                key = f"{name}_" if name in line else name
                line[key] = HIDDEN if _SECRET.search(name) else _json_value(value)
        else:
            line["message"] = _message(record)
        line.update(_exception_fields(record))
        # ASCII output keeps log shippers from treating U+2028 as a line break.
        return json.dumps(line)


def quoted(text: str) -> str:
    """Format a value for key=value output, quoting it as JSON if necessary."""
    if _BARE.fullmatch(text) and text.isprintable():
        return text
    # Leave printable non-ASCII text readable.
    return json.dumps(text, ensure_ascii=not text.isprintable())


def one_line(text: str) -> str:
    """Escape control characters so that `text` fits on one line."""
    return text if text.isprintable() else json.dumps(text)[1:-1]


def _name(name: str) -> str:
    return _NOT_IN_NAME.sub("_", name) or "_"


def _text(name: str, value: object) -> str:
    if _SECRET.search(name):
        return HIDDEN
    match _json_value(value):
        case str() as plain:
            return quoted(plain)
        case list() as items:
            return quoted(", ".join(items))
        case dict() as pairs:
            return quoted(", ".join(f"{key}={each}" for key, each in pairs.items()))
        case other:
            return json.dumps(other)


def _json_value(value: object) -> object:
    """Convert a field value to a size-limited JSON value, masking secret keys in mappings."""
    if value is None or isinstance(value, bool):
        return value
    # Python refuses to print an int of thousands of digits.
    if isinstance(value, int) and value.bit_length() <= 128:
        return value
    if isinstance(value, float):
        # JSON has no NaN and no infinity; many readers refuse the whole line.
        return value if math.isfinite(value) else str(value)
    if isinstance(value, Mapping):
        return {
            (name := _truncate(_safe_str(key))): (
                HIDDEN if _SECRET.search(name) else _truncate(_safe_str(each))
            )
            for key, each in islice(value.items(), MAX_ITEMS)
        }
    if isinstance(value, (list, tuple, set, frozenset)):
        return [_truncate(_safe_str(each)) for each in islice(value, MAX_ITEMS)]
    if isinstance(value, (bytes, bytearray)):
        return _truncate(value.hex())
    return _truncate(_safe_str(value))


def _safe_str(value: object) -> str:
    try:
        return str(value)
    except Exception:
        # A failing __str__ must not lose the record.
        return f"<unprintable {type(value).__name__}>"


def _truncate(text: str) -> str:
    return text if len(text) <= MAX_VALUE_CHARS else text[: MAX_VALUE_CHARS - 1] + "…"


def _timestamp(record: logging.LogRecord) -> str:
    seconds = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
    return f"{seconds}.{int(record.msecs):03d}Z"


def _message(record: logging.LogRecord) -> str:
    try:
        return record.getMessage()
    except Exception:
        # Another library passed arguments that do not match its format string.
        return _safe_str(record.msg)


def _exception_fields(record: logging.LogRecord) -> dict[str, str]:
    """Return `error` and `traceback` fields for the record's exception, if it has one."""
    if not record.exc_info or record.exc_info[1] is None:
        return {}
    error = record.exc_info[1]
    out = io.StringIO()
    traceback.print_exception(error, file=out)
    # Keep the end, which has the innermost frame and the error.
    trace = out.getvalue().strip()[-MAX_TRACEBACK_CHARS:]
    return {"error": _truncate(f"{type(error).__name__}: {_safe_str(error)}"), "traceback": trace}
