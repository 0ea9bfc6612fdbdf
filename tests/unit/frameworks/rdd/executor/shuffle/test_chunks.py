from __future__ import annotations

import io

import pytest

from frameworks.rdd.executor.shuffle import chunks


def unpacked(data: bytes, length: int | None = None) -> list:
    return list(chunks.decode(io.BytesIO(data).read, len(data) if length is None else length))


def test_concatenated_shuffle_chunks_decode_in_order():
    first, second = chunks.encode([1, 2]), chunks.encode([("a", None)])
    assert unpacked(first + second) == [([1, 2], len(first)), ([("a", None)], len(second))]


def test_empty_input_decodes_to_no_shuffle_chunks():
    assert unpacked(b"") == []


def test_shuffle_data_truncation_at_any_offset_raises_corrupt_chunk():
    data = chunks.encode([1, 2]) + chunks.encode([3])
    for end in range(1, len(data)):
        with pytest.raises(chunks.CorruptChunk):
            unpacked(data[:end], len(data))


def test_bit_flip_in_any_shuffle_byte_raises_corrupt_chunk():
    data = chunks.encode(["abc", 1])
    for place in range(len(data)):
        with pytest.raises(chunks.CorruptChunk):
            unpacked(data[:place] + bytes([data[place] ^ 1]) + data[place + 1 :])


def test_chunk_extending_past_its_partition_raises_corrupt_chunk():
    data = chunks.encode(["abc", 1])
    with pytest.raises(chunks.CorruptChunk, match="beyond"):
        unpacked(data + b"more", len(data) - 1)


@pytest.mark.parametrize(
    ("record_bytes", "chunk_bytes", "lengths"),
    [(1 << 30, 1 << 20, [1, 1, 1]), (256 << 10, 1 << 20, [2, 1]), (0, 100, [3]), (1, 2, [2, 1])],
)
def test_shuffle_records_are_batched_by_their_size(record_bytes, chunk_bytes, lengths):
    assert [len(part) for part in chunks.batch_records("abc", record_bytes, chunk_bytes)] == lengths
