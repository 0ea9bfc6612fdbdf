from __future__ import annotations

import os

import numpy
import pytest

from frameworks.rdd.executor import packets
from frameworks.rdd.executor.blocks import frames


class File:
    """An in-memory file, written through a sink."""

    def __init__(self):
        self.fd = packets.memory_file("test")
        self.sink = frames.Sink(lambda data, position: packets.write_all(self.fd, data, position))

    def mapped(self) -> memoryview:
        return frames.map_file(self.fd)


@pytest.fixture
def file():
    made = File()
    yield made
    os.close(made.fd)


def written(file, *batches) -> list:
    for batch in batches:
        file.sink.add(batch)
    return list(frames.read(file.mapped()))


def test_batches_round_trip_through_a_frame_file(file):
    batches = [[1, "a", None], [], [(1.5, {"k": [b"x"]})]]
    assert written(file, *batches) == batches
    assert file.sink.elements == 4


def test_arrays_read_from_a_frame_file_are_copy_on_write_views(file):
    file.sink.add([numpy.arange(10_000)])
    first, second = (next(iter(frames.read(file.mapped())))[0] for _ in range(2))
    assert not first.flags.owndata
    assert first.ctypes.data % frames.ALIGNMENT == 0
    # A write to the file shows in arrays read earlier, so no copy was made.
    place = bytes(file.mapped()).index(numpy.arange(10_000).tobytes())
    packets.write_all(file.fd, numpy.int64(42).tobytes(), place)
    assert first[0] == second[0] == 42
    first[0] = 7
    assert second[0] == next(frames.read(file.mapped()))[0][0] == 42


def test_array_views_stay_valid_after_the_frame_file_is_closed():
    file = File()
    file.sink.add([numpy.arange(10_000)])
    ((array,),) = frames.read(file.mapped())
    os.close(file.fd)
    assert array.sum() == 49_995_000


@pytest.mark.parametrize(
    "array",
    [
        numpy.zeros((100, 100))[:, ::2],
        numpy.asfortranarray(numpy.ones((100, 100))),
        numpy.zeros(0),
        numpy.array([{"an": "object"}] * 1000, dtype=object),
        numpy.zeros(3),
    ],
)
def test_strided_fortran_empty_and_object_arrays_round_trip(file, array):
    ((found,),) = written(file, [array])
    numpy.testing.assert_array_equal(found, array)


def test_lambdas_are_serialized_with_the_cloudpickle_fallback(file):
    ((array, function),) = written(file, [numpy.ones(9000), lambda x: x + 1])
    assert (array.sum(), function(1)) == (9000, 2)


def test_frame_file_read_returns_only_the_batches_before_the_end_offset(file):
    file.sink.add([1])
    end = file.sink.size
    file.sink.add([2])
    assert list(frames.read(file.mapped(), end)) == [[1]]


def test_failed_frame_write_leaves_size_and_element_count_unchanged(file):
    def full(_data, _position):
        raise OSError("full")

    sink = frames.Sink(full)
    with pytest.raises(OSError, match="full"):
        sink.add([1])
    assert (sink.size, sink.elements) == (0, 0)


@pytest.mark.parametrize("cut", [1, 8, 20, 70_000])
def test_truncated_frame_file_raises_eof_error(file, cut):
    file.sink.add([numpy.arange(10_000)])
    os.ftruncate(file.fd, file.sink.size - cut)
    with pytest.raises(EOFError):
        list(frames.read(file.mapped()))


def test_single_value_round_trips_through_encode_value():
    value = {"a": numpy.arange(2000)}
    found = frames.read_value(memoryview(frames.encode_value(value)))
    assert found["a"].sum() == value["a"].sum()


def lengths(count: int, record_bytes: int) -> list[int]:
    """Return the batch lengths for `count` elements that pickle to `record_bytes` each."""
    found: list[int] = []
    for batch in frames.batches(range(count), lambda: record_bytes * sum(found)):
        found.append(len(batch))
    return found


def test_serialization_batch_length_doubles_up_to_a_pickled_size_limit():
    found = lengths(10_000, 100)
    assert found[:6] == [1, 2, 4, 8, 16, 32]
    # About 256 kB.
    assert max(found) == 2621
    assert sum(found) == 10_000


def test_big_elements_get_their_own_serialization_batch():
    assert lengths(20, 10_000_000) == [1] * 20
