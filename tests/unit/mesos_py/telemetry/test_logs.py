from __future__ import annotations

import io
import json
import logging
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs

MOMENT = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z"


@pytest.fixture(autouse=True)
def restored():
    """Restore the process-wide logging state."""
    root, ours = logging.getLogger(), logging.getLogger(logs.ROOT)
    before = list(root.handlers), ours.level
    yield
    root.handlers[:], level = before
    ours.setLevel(level)


def written(fmt: str = "text", level: str = "info") -> io.StringIO:
    stream = io.StringIO()
    logs.setup(level, fmt, stream)
    return stream


def parsed(line: str) -> dict[str, str]:
    """Parse the fields of a line as a generic key=value parser would."""
    pairs = re.findall(r'([A-Za-z0-9_.-]+)=("(?:[^"\\]|\\.)*"|[^\s"=\\]+)', line)
    return {key: json.loads(value) if value[0] == '"' else value for key, value in pairs}


def test_text_log_record_is_one_line_with_message_and_fields() -> None:
    stream = written()
    logs.get("master.api").info("agent registered", agent="S0", cpus=4.0, roles=["a", "b"])
    assert re.fullmatch(
        MOMENT + r' INFO master\.api agent registered agent=S0 cpus=4\.0 roles="a, b"\n',
        stream.getvalue(),
    )


def test_json_log_format_preserves_field_types() -> None:
    stream = written("json")
    logs.get("agent").warning(
        "task lost",
        task="t 1",
        cpus=0.5,
        tries=3,
        final=True,
        reason=None,
        ids=("a",),
        env={"A": 1},
    )
    line = json.loads(stream.getvalue())
    assert re.fullmatch(MOMENT, line.pop("time"))
    assert line == {
        "level": "warning",
        "logger": "agent",
        "message": "task lost",
        "task": "t 1",
        "cpus": 0.5,
        "tries": 3,
        "final": True,
        "reason": None,
        "ids": ["a"],
        "env": {"A": "1"},
    }


def test_field_colliding_with_a_standard_json_key_gets_an_underscore() -> None:
    stream = written("json")
    logs.get("x").info("hello", message="mine", level=3)
    line = json.loads(stream.getvalue())
    assert (line["message"], line["message_"]) == ("hello", "mine")
    assert (line["level"], line["level_"]) == ("info", 3)


def test_bound_log_fields_come_first_and_later_values_override_them() -> None:
    stream = written()
    log = logs.get("x").bind(agent="S0", epoch=1).bind(epoch=2)
    log.info("offer sent", offer="O1")
    log.info("offer sent", agent="S1")
    first, second = stream.getvalue().splitlines()
    assert first.endswith("offer sent agent=S0 epoch=2 offer=O1")
    assert second.endswith("offer sent agent=S1 epoch=2")


@given(st.text(max_size=300))
def test_any_log_field_value_stays_on_one_line_and_round_trips(value: str) -> None:
    event = str(logs.Event("something happened", {"before": 1, "value": value, "after": 2}))
    assert len(event.splitlines()) == 1
    assert event.isprintable()
    assert parsed(event) == {"before": "1", "value": value, "after": "2"}
    event.encode("utf-8")


@given(st.text(max_size=50), st.text(max_size=20))
def test_any_log_message_and_name_stay_on_one_line(message: str, name: str) -> None:
    event = str(logs.Event(message, {name: "x"}))
    assert len(f"{event}.".splitlines()) == 1
    event.encode("utf-8")


@given(st.text(max_size=300), st.text(max_size=300))
def test_json_log_record_is_one_ascii_line_and_round_trips(message: str, value: str) -> None:
    record = logging.LogRecord("mesos_py.x", 20, "", 1, logs.Event(message, {"v": value}), (), None)
    line = logs.JsonFormatter().format(record)
    assert len(line.splitlines()) == 1
    assert line.isascii()
    read = json.loads(line)
    assert (read["message"], read["v"]) == (message, value)


@pytest.mark.parametrize(
    "name",
    ["token", "JOIN_TOKEN", "password", "db_passwd", "secret", "credentials", "api_key", "apiKey"],
)
@pytest.mark.parametrize("fmt", ["text", "json"])
def test_log_fields_with_secret_names_are_masked(name: str, fmt: str) -> None:
    stream = written(fmt)
    logs.get("x").info("joined", **{name: "hunter2", "environment": {name: "hunter2"}})
    assert "hunter2" not in stream.getvalue()
    assert stream.getvalue().count("***") == 2


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (None, "null"),
        (True, "true"),
        (3, "3"),
        (0.1, "0.1"),
        (float("nan"), "nan"),
        (float("-inf"), "-inf"),
        ("", '""'),
        (b"\x00\xff", "00ff"),
        ({"a": 1}, '"a=1"'),
        ([], '""'),
        ("größe", "größe"),
        ('say "a\\b"', r'"say \"a\\b\""'),
        ("a\u2028b", r'"a\u2028b"'),
        ("\x7f\x1b[31m", r'"\u007f\u001b[31m"'),
    ],
)
def test_log_field_values_are_formatted_and_escaped_by_type(value: object, shown: str) -> None:
    assert str(logs.Event("m", {"v": value})) == f"m v={shown}"


def test_unprintable_value_is_logged_as_a_placeholder() -> None:
    class Broken:
        def __str__(self) -> str:
            raise RuntimeError("broken")

    event = logs.Event("m", {"v": Broken(), "w": 1})
    assert str(event) == 'm v="<unprintable Broken>" w=1'


def test_int_too_long_to_print_is_logged_as_a_placeholder() -> None:
    assert str(logs.Event("m", {"v": 10**5000})) == 'm v="<unprintable int>"'


def test_long_log_values_are_truncated() -> None:
    event = logs.Event("m", {"text": "x" * 10**6, "many": range(3), "list": list(range(10**5))})
    assert len(str(event)) < 3 * logs.MAX_VALUE_CHARS


def test_exception_and_traceback_are_logged_on_one_line() -> None:
    stream = written()
    try:
        raise ValueError("bad\nthing")
    except ValueError:
        logs.get("x").exception("callback failed", task="t1")
    (line,) = stream.getvalue().splitlines()
    fields = parsed(line)
    assert fields["error"] == "ValueError: bad\nthing"
    assert "test_logs.py" in fields["traceback"]
    assert fields["task"] == "t1"


def test_json_log_record_includes_the_exception() -> None:
    stream = written("json")
    try:
        raise ValueError("bad")
    except ValueError:
        logs.get("x").exception("callback failed")
    assert json.loads(stream.getvalue())["error"] == "ValueError: bad"


def test_exception_call_outside_a_handler_logs_a_plain_error() -> None:
    stream = written()
    logs.get("x").exception("odd")
    assert stream.getvalue().endswith(" ERROR x odd\n")


def test_log_level_filters_records_and_can_be_changed() -> None:
    stream = written(level="warning")
    log = logs.get("x")
    log.debug("a")
    log.info("b")
    log.warning("c")
    log.error("d")
    assert not log.enabled(logging.INFO)
    logs.set_level("debug")
    assert log.enabled(logging.DEBUG)
    log.debug("e")
    assert [line[-1] for line in stream.getvalue().splitlines()] == ["c", "d", "e"]


def test_log_fields_are_not_rendered_when_the_level_is_off() -> None:
    written(level="info")

    class Costly:
        def __str__(self) -> str:
            raise AssertionError("was rendered")

    logs.get("x").debug("m", value=Costly())


def test_repeated_logging_setup_replaces_only_its_own_handler() -> None:
    other = logging.NullHandler()
    logging.getLogger().addHandler(other)
    first, second = written(), written()
    logs.get("x").info("m")
    assert first.getvalue() == ""
    assert len(second.getvalue().splitlines()) == 1
    assert other in logging.getLogger().handlers


@pytest.mark.parametrize("fmt", ["text", "json"])
def test_third_party_warning_is_logged_on_one_line(fmt: str) -> None:
    stream = written(fmt)
    logging.getLogger("kazoo.client").warning("lost %s\nand %d", "a", 1)
    logging.getLogger("kazoo.client").info("not of interest")
    (line,) = stream.getvalue().splitlines()
    assert r"lost a\nand 1" in line


def test_record_with_mismatched_format_arguments_is_still_logged() -> None:
    record = logging.LogRecord("kazoo", 30, "", 1, "lost %d of them", ("a",), None)
    assert logs.TextFormatter().format(record).endswith(" WARNING kazoo lost %d of them")


def test_without_setup_any_handler_shows_the_fields(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, logs.ROOT):
        logs.get("x").info("agent registered", agent="S0")
    (record,) = caplog.records
    assert record.getMessage() == "agent registered agent=S0"
    assert record.filename == "test_logs.py"
    assert record.funcName == "test_without_setup_any_handler_shows_the_fields"


@pytest.mark.parametrize("arguments", [("loud", "text"), ("info", "xml")])
def test_unknown_log_levels_and_formats_are_refused(arguments: tuple[str, str]) -> None:
    with pytest.raises(InvalidValue, match="must be one of"):
        logs.setup(*arguments)
    with pytest.raises(InvalidValue, match="must be one of"):
        logs.set_level("loud")
