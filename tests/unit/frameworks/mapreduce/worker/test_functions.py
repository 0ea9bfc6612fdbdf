"""The code of a function's subprocess, run in-process."""

from __future__ import annotations

import io
import itertools

import pytest

from frameworks.mapreduce.functions import encoded_key, encoded_value, text_line
from frameworks.mapreduce.model.job import JobSpec, Program
from frameworks.mapreduce.worker import functions
from frameworks.mapreduce.worker.functions import RecordFormat, Records, write_all
from mesos_py.errors import InvalidValue

FUNCTION = Program(function=b"f")
COMMAND = Program(command="cat")


def spec(mapper, reducer, combiner=None, reduces=1):
    return JobSpec(
        job_id="job_1_0001",
        name="",
        user="",
        inputs=(),
        output="",
        mapper=mapper,
        reducer=reducer,
        combiner=combiner,
        reduces=reduces,
    )


@pytest.mark.parametrize(
    ("job", "coded"),
    [
        (spec(FUNCTION, FUNCTION), True),
        (spec(FUNCTION, FUNCTION, FUNCTION), True),
        (spec(FUNCTION, FUNCTION, COMMAND), False),
        (spec(FUNCTION, COMMAND), False),
        (spec(COMMAND, FUNCTION), False),
        (spec(FUNCTION, None, reduces=0), False),
    ],
)
def test_mapreduce_records_are_encoded_only_when_all_stages_are_python_functions(job, coded):
    assert RecordFormat.of(job).coded == coded


def lines(*pairs):
    return io.BytesIO(
        b"".join(encoded_key(key) + b"\t" + encoded_value(value) + b"\n" for key, value in pairs)
    )


def test_reducer_receives_values_grouped_by_key():
    records = Records(lines(("a", 1), ("a", 2), (3, "x")), True)
    made = list(records.reduced(lambda key, values: [(key, list(values))]))
    assert made == [("a", [1, 2]), (3, ["x"])]


def test_key_that_is_a_prefix_of_another_is_grouped_separately():
    data = io.BytesIO(b"a\t1\na\nab\t2\nab\nb\n")
    made = list(Records(data, False).reduced(lambda key, values: [(key, list(values))]))
    assert made == [("a", ["1", ""]), ("ab", ["2", ""]), ("b", [""])]


def test_unconsumed_reducer_values_are_skipped():
    records = Records(lines(("a", 1), ("a", 2), ("b", 3)), True)
    assert list(records.reduced(lambda key, values: [(key, next(values))])) == [("a", 1), ("b", 3)]
    records = Records(lines(("a", 1), ("a", 2), ("b", 3)), True)
    assert list(records.reduced(lambda key, values: None)) == []


def test_stale_values_iterator_does_not_yield_the_next_keys_values():
    kept = []

    def reducer(key, values):
        kept.append(values)
        return [(key, 0)]

    list(Records(lines(("a", 1), ("a", 2), ("b", 3)), True).reduced(reducer))
    assert [list(values) for values in kept] == [[], []]


def test_record_reader_reports_the_last_input_line_read():
    records = Records(io.BytesIO(b"x\ny\n"), False)
    assert records.where == ""
    made = records.mapped(lambda line: [(line, 1)])
    next(made)
    assert records.where == "at input line 1: b'x\\n'"


@pytest.mark.parametrize("made", ["ab", ("a",), 3, None])
def test_function_output_writer_rejects_records_that_are_not_pairs(made):
    with pytest.raises(InvalidValue, match="pair"):
        write_all(iter([("a", 1), made]), io.BytesIO(), text_line)


def test_function_output_records_are_written_one_per_line():
    out = io.BytesIO()
    write_all(iter([("a", 1), ["b", "x"]]), out, text_line)
    assert out.getvalue() == b"a\t1\nb\tx\n"


KEYS = ["a", "a\tb", "\\", "", "\udcff", b"a", 1, 1.0, True, None, ("a", 1), "x" * 100]
VALUES = ["a", b"a", 1, True, 1.0, 0, False, -7, 10**100, None, [1], {"a": (1,)}]


def test_caching_encoder_matches_the_uncached_encoding(monkeypatch):
    monkeypatch.setattr(functions, "_CACHE_ENTRIES", 2)
    line = functions.caching_encoder()
    for _ in range(2):
        for key, value in itertools.product(KEYS, VALUES):
            assert line(key, value) == encoded_key(key) + b"\t" + encoded_value(value) + b"\n"


def test_cached_decoding_preserves_values_and_types(monkeypatch):
    monkeypatch.setattr(functions, "_CACHE_ENTRIES", 2)
    coded = [(value, b"a\t" + encoded_value(value) + b"\n") for value in VALUES * 2]
    stdin = io.BytesIO(b"".join(line for _, line in coded))

    def reducer(key, values):
        yield key, [(type(value), value) for value in values]

    ((key, found),) = functions.Records(stdin, coded=True).reduced(reducer)
    assert (key, found) == ("a", [(type(value), value) for value, _ in coded])
