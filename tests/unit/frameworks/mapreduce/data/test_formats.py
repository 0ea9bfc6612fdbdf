"""Line ends, byte order marks and input formats."""

import gzip
import os
import random
import zlib
from codecs import BOM_UTF8

import pytest

from frameworks.mapreduce.data.formats import InputFormat
from frameworks.mapreduce.data.input import nline_splits
from frameworks.mapreduce.data.input.line_reader import LineReader
from frameworks.mapreduce.data.input.listing import InputFile
from frameworks.mapreduce.model.job import Piece
from mesos_py.base import syscalls

pytestmark = pytest.mark.long

LINES = {"mesos.streaming.records": "lines"}


def read(pieces, conf=LINES, name="text", chunk=None):
    with os.fdopen(syscalls.memfd_create("mapper"), "w+b") as file:
        reader = LineReader(pieces, conf, chunk=chunk, form=InputFormat.of(name, conf))
        reader.copy_to(file.fileno(), lambda _: None)
        file.seek(0)
        return file.read()


def test_each_line_is_read_once_wherever_splits_and_chunks_end(tmp_path):
    rng, path = random.Random(16), tmp_path / "in"
    for _ in range(300):
        data = b"".join(rng.choices([b"a", b"\r", b"\n", b"\r\n", BOM_UTF8], k=rng.randrange(12)))
        path.write_bytes(data)
        size, chunk = rng.randint(1, 12), rng.randint(1, 6)
        pieces = [Piece(str(path), at, len(data[at:][:size])) for at in range(0, len(data), size)]
        lines = [line + b"\n" for line in data.removeprefix(BOM_UTF8).splitlines()]
        assert read(pieces, chunk=chunk) == b"".join(lines), data
        assert read(pieces, name="key-value", chunk=chunk) == b"".join(lines), data


@pytest.mark.parametrize(("name", "pack"), [("a.gz", gzip.compress), ("a.deflate", zlib.compress)])
def test_compressed_input_has_its_bom_stripped_and_line_ends_normalized(tmp_path, name, pack):
    (tmp_path / name).write_bytes(pack(BOM_UTF8 + b"a\r\nb\rc"))
    assert read([Piece(str(tmp_path / name), 0, -1)], chunk=1) == b"a\nb\nc\n"


def test_nline_records_are_keyed_by_their_byte_offset_in_the_file(tmp_path):
    size = (tmp_path / "in").write_bytes(BOM_UTF8 + b"a\r\nb\rc")
    splits = nline_splits.divide([InputFile(str(tmp_path / "in"), size, True)], LINES, 10)
    assert [read(each.pieces, name="nline") for each in splits] == [b"0\ta\n", b"6\tb\n", b"8\tc\n"]


def test_custom_record_delimiter_replaces_line_ends(tmp_path):
    (tmp_path / "in").write_bytes(b"a\r;;;b;;c")
    conf = {**LINES, "textinputformat.record.delimiter": ";;"}
    assert read([Piece(str(tmp_path / "in"), 0, -1)], conf, chunk=1) == b"a\r\n;b\nc\n"
