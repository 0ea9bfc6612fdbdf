import pytest

from frameworks.rdd import properties
from mesos_py.errors import InvalidValue


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("1g", 1 << 30),
        ("512m", 512 << 20),
        ("65536kb", 64 << 20),
        ("300", 300 << 20),
        ("70 MB", 70 << 20),
    ],
)
def test_executor_memory_accepts_spark_size_syntax(text, size):
    conf = {"spark.executor.memory": text}
    assert properties.EXECUTOR_MEMORY.of(conf) == size


@pytest.mark.parametrize("text", ["", "much", "-1g", "1.5g", "1x", "63m"])
def test_invalid_executor_memory_is_rejected_with_name_and_value(text):
    with pytest.raises(InvalidValue, match=r"spark\.executor\.memory") as caught:
        properties.EXECUTOR_MEMORY.of({"spark.executor.memory": text})
    assert caught.value.fields["value"] == text


@pytest.mark.parametrize("each", properties.ALL, ids=lambda each: each.name)
def test_every_spark_property_accepts_its_own_default(each):
    text = each.kind.show(each.default)
    assert each.of({each.name: text}) == each.default
    assert each.of({}) == each.default
    assert each.help


def test_executor_environment_comes_from_executor_env_properties():
    conf = {"spark.executorEnv.A": "1", "spark.executorEnv.": "x", "spark.app.name": "n"}
    assert properties.executor_environment(conf) == {"A": "1"}


@pytest.mark.parametrize(
    ("each", "text", "value"),
    [
        (properties.EXECUTOR_MEMORY, "2GB", 2 << 30),
        (properties.EXECUTOR_MEMORY, "2GiB", 2 << 30),
        (properties.LOCALITY_WAIT_S, "3000", 3),
        (properties.IDLE_S, "90", 90),
        (properties.IDLE_S, "2MIN", 120),
        (properties.MEMORY_FRACTION, ".5", 0.5),
        (properties.MEMORY_FRACTION, "1e-1", 0.1),
        (properties.FILES, "a, b,,", ("a", "b")),
    ],
)
def test_properties_parse_spark_size_time_and_list_syntax(each, text, value):
    assert each.of({each.name: text}) == value
