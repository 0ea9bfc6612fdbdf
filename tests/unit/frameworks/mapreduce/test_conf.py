"""Job properties: types, defaults, deprecated names and validation."""

import pytest

from frameworks.mapreduce import conf
from mesos_py.errors import InvalidValue


def test_every_property_accepts_its_own_default():
    for each in conf.ALL.values():
        assert each.of({}) == each.default
        assert each.help.endswith(".")
        text = str(each.default)
        if text:
            given = text.lower() if isinstance(each.default, bool) else text
            assert each.of({each.name: given}) == each.default


def test_each_deprecated_name_maps_to_one_current_property():
    assert conf.DEPRECATED["mapred.reduce.tasks"] == "mapreduce.job.reduces"
    assert not set(conf.DEPRECATED) & set(conf.ALL)
    assert set(conf.DEPRECATED.values()) <= set(conf.ALL)
    assert sum(len(each.old) for each in conf.ALL.values()) == len(conf.DEPRECATED)


def test_normalize_renames_deprecated_properties():
    given = {"mapred.reduce.tasks": "3", "my.own": "x", "mapreduce.job.name": "n"}
    found = conf.normalize(given)
    assert found == {"mapreduce.job.reduces": "3", "my.own": "x", "mapreduce.job.name": "n"}
    assert conf.REDUCES.of(found) == 3


def test_deprecated_and_current_names_must_have_the_same_value():
    both = {"mapred.reduce.tasks": "3", "mapreduce.job.reduces": "3"}
    assert conf.normalize(both) == {"mapreduce.job.reduces": "3"}
    with pytest.raises(InvalidValue, match=r"contradicts mapred|contradicts mapreduce"):
        conf.normalize({"mapred.reduce.tasks": "3", "mapreduce.job.reduces": "4"})


@pytest.mark.parametrize(
    ("name", "text", "why"),
    [
        ("mapreduce.job.reduces", "-1", "an integer from 0 to 30000"),
        ("mapreduce.job.reduces", "30001", "an integer from 0 to 30000"),
        ("mapreduce.job.reduces", "1.5", "an integer"),
        ("mapreduce.job.reduces", "²", "an integer"),
        ("mapreduce.job.reduces", "", "an integer"),
        ("mapreduce.map.cpu.vcores", "nan", "a number from 0.01"),
        ("mapreduce.map.cpu.vcores", "inf", "a number from 0.01"),
        ("mapreduce.map.cpu.vcores", "one", "a number from 0.01"),
        ("mapreduce.map.speculative", "yes", "true or false"),
        ("mapreduce.job.priority", "hihg", "did you mean high?"),
        ("mapred.reduce.tasks", "many", "an integer"),
    ],
)
def test_invalid_value_error_names_the_property_and_reason(name, text, why):
    with pytest.raises(InvalidValue, match=conf.DEPRECATED.get(name, name)) as caught:
        conf.normalize({name: text})
    assert caught.value.value == text
    assert why in caught.value.message


def test_enum_and_boolean_values_are_case_insensitive():
    assert conf.PRIORITY.of({"mapreduce.job.priority": "HIGH"}) == "high"
    assert conf.MAP_SPECULATIVE.of({"mapreduce.map.speculative": "False"}) is False
