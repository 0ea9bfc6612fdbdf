"""Validators for the values of JSON and TOML documents."""

import math

import pytest

from mesos_py.config import fields
from mesos_py.errors import InvalidValue


@pytest.mark.parametrize(
    ("validator", "value", "bounds", "message"),
    [
        (fields.boolean, "true", (), "f: 'true': must be true or false"),
        (fields.integer, True, (0, 5), "f: True: must be an integer from 0 to 5"),
        (fields.integer, 6, (0, 5), "f: 6: must be an integer from 0 to 5"),
        (fields.integer, 1.5, (0, 5), "f: 1.5: must be an integer from 0 to 5"),
        (fields.number, True, (0, 5), "f: True: must be a number from 0 to 5"),
        (fields.number, math.nan, (0.001, 1), "f: nan: must be a number from 0.001 to 1"),
        (fields.number, -1, (0, 2**31 - 1), "f: -1: must be a number from 0 to 2147483647"),
        (fields.string, 1, (), "f: 1: must be a string"),
        (fields.choice, "c", ("a", "b"), "f: 'c': must be one of a, b"),
        (fields.array, "a", (), "f: 'a': must be a list"),
        (fields.array, [1, 2], (1,), "f: '2 entries': must have at most 1"),
        (fields.json_object, [], (), "f: []: must be an object"),
        (fields.json_object, {}, (["a"], ["a"]), "f.a: '': is missing"),
    ],
)
def test_invalid_value_is_refused_with_its_field_and_the_rule(validator, value, bounds, message):
    with pytest.raises(InvalidValue) as caught:
        validator("f", value, *bounds)
    assert caught.value.message == message


def test_whole_float_is_an_integer_unless_the_format_is_exact():
    assert repr(fields.integer("f", 3.0, 0, 5)) == "3"
    with pytest.raises(InvalidValue, match="must be an integer"):
        fields.integer("f", 3.0, 0, 5, exact=True)


@pytest.mark.parametrize("value", ["a\0b", "\ud800"])
def test_string_that_no_process_can_receive_is_not_text(value):
    assert fields.string("f", value) == value
    with pytest.raises(InvalidValue):
        fields.text("f", value)


def test_table_shows_the_value_of_an_unknown_key():
    with pytest.raises(InvalidValue) as caught:
        fields.table("f", {"cpu": 4}, ("cpus",))
    assert caught.value.message == "f.cpu: 4: is not a known field; did you mean 'cpus'?"


def test_json_object_hides_the_value_of_an_unknown_key():
    with pytest.raises(InvalidValue) as caught:
        fields.json_object("f", {"secrit": "hunter2"}, ("secret",))
    assert caught.value.message == "f: 'secrit': is not a known key; did you mean 'secret'?"
