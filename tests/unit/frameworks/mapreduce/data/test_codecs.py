import bz2
import gzip
import pickle

import pytest
import zstandard

from frameworks.mapreduce.data import codecs
from frameworks.mapreduce.data.codecs import Bzip2, Gzip, Zstd
from frameworks.mapreduce.data.files import Unreadable
from mesos_py.errors import InvalidValue

by_name = pytest.mark.parametrize("codec", codecs.ALL, ids=lambda codec: codec.name)


def unpacked(codec, data, chunk=1 << 16):
    parts = [data[i : i + chunk] for i in range(0, len(data), chunk)]
    return b"".join(codec.decompress(parts, "u"))


def test_codecs_decompress_reference_library_output():
    assert unpacked(Gzip(), gzip.compress(b"text")) == b"text"
    assert unpacked(Bzip2(), bz2.compress(b"text")) == b"text"
    assert unpacked(Zstd(), zstandard.compress(b"text")) == b"text"


def test_reference_libraries_decompress_codec_output():
    assert gzip.decompress(Gzip().compress(b"text")) == b"text"
    assert bz2.decompress(Bzip2().compress(b"text")) == b"text"
    assert (
        zstandard.ZstdDecompressor().decompressobj().decompress(Zstd().compress(b"text")) == b"text"
    )


@by_name
def test_compression_is_deterministic(codec):
    assert codec.compress(b"text" * 1000) == codec.compress(b"text" * 1000)


@by_name
def test_empty_input_decompresses_to_empty_output(codec):
    assert unpacked(codec, b"") == b""
    assert unpacked(codec, codec.compress(b"")) == b""


@by_name
def test_decompression_ignores_trailing_zeros_as_padding(codec):
    assert unpacked(codec, codec.compress(b"text") + b"\0" * 700, 100) == b"text"


@by_name
def test_garbage_after_compressed_data_raises_unreadable_with_its_offset(codec):
    packed = codec.compress(b"text")
    with pytest.raises(
        Unreadable, match=f"input u at byte {len(packed)}: is not valid {codec.name} data"
    ):
        unpacked(codec, packed + b"rubbish that goes on")


@by_name
def test_corrupt_compressed_data_raises_unreadable(codec):
    packed = bytearray(codec.compress(bytes(range(256)) * 100))
    packed[len(packed) // 2] ^= 0x55
    with pytest.raises(Unreadable, match=r"^input u at byte "):
        unpacked(codec, bytes(packed))


@by_name
@pytest.mark.long
def test_highly_compressed_data_is_decompressed_in_bounded_blocks(codec):
    packed = codec.compress(bytes(50_000_000))
    sizes = [len(block) for block in codec.decompress([packed], "u")]
    assert sum(sizes) == 50_000_000
    assert max(sizes) <= 4 * codecs.BLOCK


def test_zstd_skippable_frames_are_ignored():
    skipped = (0x184D2A50).to_bytes(4, "little") + (3).to_bytes(4, "little") + b"abc"
    assert unpacked(Zstd(), skipped + Zstd().compress(b"text") + skipped) == b"text"


def test_codec_lookup_resolves_short_and_hadoop_names_and_rejects_others():
    assert codecs.by_name("f", "gzip").extension == ".gz"
    assert codecs.by_name("f", " GZip ").name == "gzip"
    assert codecs.by_name("f", "org.apache.hadoop.io.compress.BZip2Codec").name == "bzip2"
    assert codecs.by_name("f", "org.apache.hadoop.io.compress.ZStandardCodec").name == "zstd"
    with pytest.raises(InvalidValue, match=r"^f: 'gzp': is not one of .*did you mean gzip"):
        codecs.by_name("f", "gzp")
    with pytest.raises(InvalidValue, match="SnappyCodec"):
        codecs.by_name("f", "org.apache.hadoop.io.compress.SnappyCodec")


def test_codecs_are_detected_by_extension_and_unsupported_ones_are_rejected():
    found = [codecs.by_extension(f"s3://b/x{end}") for end in (".gz", ".bz2", ".zst", ".txt", "gz")]
    assert [codec and codec.name for codec in found] == ["gzip", "bzip2", "zstd", None, None]
    with pytest.raises(
        InvalidValue, match=r"^input: 's3://b/x\.xz': uses an unsupported compression"
    ):
        codecs.by_extension("s3://b/x.xz")


def test_unreadable_error_survives_pickling():
    error = Unreadable("u", "is truncated", 7)
    again = pickle.loads(pickle.dumps(error))
    assert (str(again), again.url, again.position) == (str(error), "u", 7)
