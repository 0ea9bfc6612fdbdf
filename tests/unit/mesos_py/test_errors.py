"""The error hierarchy: self-contained messages, and pickling."""

import pickle

import pytest

from mesos_py import errors
from mesos_py.errors import (
    Conflict,
    InsufficientResources,
    InvalidResources,
    InvalidValue,
    MesosPyError,
    NotFound,
    NotLeader,
    Superseded,
    TooLarge,
    shortened,
    shown,
)

EXAMPLES = [
    MesosPyError("plain", a=1),
    InvalidValue("task_id", "a/b", "must not contain a slash"),
    InvalidResources("resources.cpus", float("inf"), "must be a finite number"),
    NotFound("agent", "S1"),
    NotFound("agent", "S1", "not connected"),
    Conflict("clash", holder="me"),
    InsufficientResources("cpus: 2 wanted, 1 there", name="cpus"),
    NotLeader("10.0.0.1:5050"),
    NotLeader(None),
    Superseded(3, 5),
    TooLarge("5 MB", field="task"),
]


@pytest.mark.parametrize("error", EXAMPLES, ids=repr)
def test_an_error_survives_pickling(error):
    again = pickle.loads(pickle.dumps(error))
    assert type(again) is type(error)
    assert (str(again), again.fields, again.message) == (str(error), error.fields, error.message)


def test_every_error_has_its_own_code():
    found = [e for e in vars(errors).values() if isinstance(e, type)]
    found.remove(errors.FrameworkRemoved)  # It shares the code of Refused.
    found.remove(errors.MasterTimedOut)  # It shares the code of MasterUnreachable.
    codes = [error.code for error in found if issubclass(error, MesosPyError)]
    # InvalidResources subclasses InvalidValue but has a more specific code.
    assert len(codes) == len(set(codes)) > 10


def test_invalid_value_message_has_field_value_and_reason():
    error = InvalidValue("kill_policy.grace_period", -5, "must not be negative")
    assert str(error) == "kill_policy.grace_period: -5: must not be negative"
    assert (error.field, error.value, error.reason) == (
        "kill_policy.grace_period",
        -5,
        "must not be negative",
    )


def test_nesting_an_error_prefixes_its_field_and_keeps_its_type():
    error = InvalidResources("cpus", "x", "must be a number").under("resources")
    assert isinstance(error, InvalidResources)
    assert str(error) == "resources.cpus: 'x': must be a number"


def test_error_repr_shows_the_fields():
    assert repr(Conflict("clash", holder="me")) == "Conflict('clash', holder='me')"


def test_not_leader_without_an_address_reports_an_unknown_leader():
    assert str(NotLeader(None)).endswith("the leader is not known")
    assert NotLeader("h:1").leader == "h:1"


@pytest.mark.parametrize(
    ("value", "text"),
    [("a\nb", r"'a\nb'"), (b"\0", r"b'\x00'"), (5, "5"), ("x" * 300, "'" + "x" * 198 + "…")],
)
def test_values_in_error_messages_are_quoted_and_truncated(value, text):
    assert shown(value) == text


def test_error_text_is_truncated_only_beyond_its_limit():
    assert shortened("x" * 500) == "x" * 500
    assert shortened("x" * 501) == "x" * 499 + "…"
    assert shortened(5, 1) == "5"
