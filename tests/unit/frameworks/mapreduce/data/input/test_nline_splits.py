"""NLineInputFormat: a fixed number of lines per map."""

import gzip

import pytest

from frameworks.mapreduce.data.input import nline_splits
from frameworks.mapreduce.data.input.line_reader import LineReader
from frameworks.mapreduce.data.input.listing import InputFile
from mesos_py.errors import InvalidValue

LINES = "mapreduce.input.lineinputformat.linespermap"


def divided(path, lines=None, most=1000):
    conf = {} if lines is None else {LINES: str(lines)}
    file = InputFile(f"file://{path}", path.stat().st_size, not path.name.endswith(".gz"))
    return list(nline_splits.divide([file], conf, most))


def read(split):
    return list(LineReader(split.pieces, {}).lines())


@pytest.mark.parametrize("lines", [1, 2, 3, 7, 100_000, 200_000])
def test_splits_have_the_configured_line_count_and_cover_all_lines(tmp_path, lines):
    path = tmp_path / "in.txt"
    # The file exceeds the read buffer and has lines both longer and shorter than it.
    texts = [b"%d" % n * (n % 7) for n in range(1000)] + [b"x" * 600_000] + [b""] * 5 + [b"last"]
    path.write_bytes(b"\n".join(texts))
    got = [read(split) for split in divided(path, lines, most=10_000)]
    assert got == [texts[at : at + lines] for at in range(0, len(texts), lines)]


def test_nline_input_defaults_to_one_line_per_split(tmp_path):
    path = tmp_path / "in.txt"
    path.write_bytes(b"a\nb\n")
    assert [split.size for split in divided(path)] == [2, 2]


def test_empty_file_yields_no_nline_splits(tmp_path):
    path = tmp_path / "in.txt"
    path.write_bytes(b"")
    assert divided(path) == []


def test_nline_input_rejects_a_compressed_file(tmp_path):
    path = tmp_path / "in.gz"
    path.write_bytes(gzip.compress(b"a\nb\n"))
    with pytest.raises(InvalidValue, match=r"input: .*in.gz.*NLineInputFormat cannot split it"):
        divided(path)


def test_nline_input_exceeding_the_split_limit_is_rejected(tmp_path):
    path = tmp_path / "in.txt"
    path.write_bytes(b"\n" * 11)
    with pytest.raises(InvalidValue, match=r"linespermap: '1': would create more than 10 splits"):
        divided(path, most=10)
