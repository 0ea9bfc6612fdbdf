"""Usage statistics and their wire format."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.usage.statistics import (
    MAX_OTHER,
    STATISTICS,
    add_soft_limits,
    as_mesos,
    statistics,
    values_of,
)
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb


def test_every_usage_statistic_maps_to_a_distinct_protobuf_field():
    fields = [number.field for number in STATISTICS.values()]
    assert len(set(fields)) == len(fields)
    assert set(fields) <= set(pb.ResourceStatistics.DESCRIPTOR.fields_by_name)


@pytest.mark.parametrize("name", STATISTICS)
def test_each_statistic_round_trips_through_the_protobuf_message(name):
    message = statistics({name: 3.0}, 12.5)
    assert message.timestamp == 12.5
    assert list(values_of(message)) == [(name, 3.0)]


def test_cpu_times_and_core_limits_keep_their_fractions():
    message = statistics({"cpu_user_seconds": 0.25, "cpu_limit_cores": 1.5}, 1)
    assert (message.cpus_user_time_secs, message.cpus_limit) == (0.25, 1.5)


@pytest.mark.parametrize("value", [math.nan, math.inf, -1.0])
def test_nan_infinite_and_negative_statistics_are_omitted(value):
    assert list(values_of(statistics({"memory_bytes": value, "pids": 2}, 1))) == [("pids", 2)]


def test_custom_statistics_are_included_up_to_a_limit():
    found = dict(values_of(statistics({f"gpu_{n}": n for n in range(100)}, 1)))
    assert len(found) == MAX_OTHER
    assert found["gpu_3"] == 3


@given(st.dictionaries(st.sampled_from(sorted(STATISTICS)) | st.text(max_size=5), st.floats()))
def test_arbitrary_isolator_statistics_give_a_serializable_message(numbers):
    message = statistics(numbers, 1.0)
    assert pb.ResourceStatistics.FromString(message.SerializeToString()) == message
    assert all(value >= 0 for _, value in values_of(message))


def test_soft_limits_are_the_sum_of_the_allocated_resources():
    message = pb.ResourceStatistics()
    first = Resources.of(cpus=0.5, mem=32).to_proto()
    add_soft_limits(message, [*first, *Resources.of(cpus=1, disk=7).to_proto()])
    assert (message.cpus_soft_limit, message.mem_soft_limit_bytes) == (1.5, 32 << 20)
    assert not message.HasField("mem_limit_bytes")


def test_usage_statistics_conversion_fills_in_the_mesos_memory_field_aliases():
    given = pb.ResourceStatistics(mem_rss_bytes=1, mem_cache_bytes=2, mem_soft_limit_bytes=3)
    found = as_mesos(given)
    assert (found.mem_anon_bytes, found.mem_file_bytes, found.mem_limit_bytes) == (1, 2, 3)
    assert not given.HasField("mem_limit_bytes")
    given.mem_limit_bytes = 5
    assert as_mesos(given).mem_limit_bytes == 5
    assert as_mesos(pb.ResourceStatistics()) == pb.ResourceStatistics()
