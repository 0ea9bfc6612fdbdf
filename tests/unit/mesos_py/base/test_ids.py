"""Validation of ids and role names, and the format of the ids that a master generates."""

import pytest

from mesos_py.base.ids import MasterIds, check_id, check_role, check_user_name
from mesos_py.errors import InvalidValue


@pytest.mark.parametrize("value", ["a", "t-1", "...", "über", "a b", "x" * 255, "ü" * 127, "a:b"])
def test_valid_id_is_accepted(value):
    assert check_id("task_id", value) == value


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ("", "must not be empty"),
        (".", "must not be '.'"),
        ("..", "must not be '.'"),
        ("x" * 256, "longer than 255 bytes"),
        ("ü" * 128, "longer than 255 bytes"),
        ("a/b", "slash"),
        ("a\\b", "slash"),
        ("a\nb", "control"),
        ("a\0b", "control"),
        ("a\x7fb", "control"),
        ("\ud800" * 100, "longer than 255 bytes"),
    ],
)
def test_invalid_id_is_rejected_with_a_reason(value, why):
    with pytest.raises(InvalidValue, match=why) as caught:
        check_id("task_id", value)
    assert caught.value.field == "task_id"
    assert caught.value.value == value


@pytest.mark.parametrize(
    "value", ["*", "web", "a/b/c", "web.prod", "a-b", "ü", "...", "/".join("a" * 128)]
)
def test_valid_role_is_accepted(value):
    assert check_role("role", value) == value


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ("", "must not be empty"),
        ("/a", "slash"),
        ("a/", "slash"),
        ("a//b", "slash"),
        ("a/./b", "component"),
        ("..", "component"),
        ("a/*", "component"),
        ("-a", "starts with '-'"),
        ("a/-b", "starts with '-'"),
        ("a b", "white space"),
        ("a\tb", "white space"),
        ("a\u00a0b", "white space"),
        ("a\x7fb", "white space"),
        ("a\x01b", "white space"),
        ("/".join("a" * 128) + "b", "longer than 255 bytes"),
    ],
)
def test_invalid_role_is_rejected_with_a_reason(value, why):
    with pytest.raises(InvalidValue, match=why):
        check_role("role", value)


def test_generated_ids_follow_the_mesos_format():
    ids = MasterIds("m", lambda: b"u" * 16)
    assert [ids.framework_id(), ids.framework_id()] == ["m-0000", "m-0001"]
    assert [ids.agent_id(), ids.agent_id()] == ["m-S0", "m-S1"]
    assert [ids.offer_id(), ids.offer_id()] == ["m-O0", "m-O1"]
    assert ids.uuid() == b"u" * 16


def test_user_name_may_have_a_backslash_but_no_slash():
    assert check_user_name("AD\\ann") == "AD\\ann"
    with pytest.raises(InvalidValue, match=r"must not contain a slash$"):
        check_user_name("AD/ann")
