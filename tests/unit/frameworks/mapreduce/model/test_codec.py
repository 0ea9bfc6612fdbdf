"""JSON encoding of records, and errors for invalid input."""

import pytest

from frameworks.mapreduce.model.codec import decode, encode, from_worker, to_worker
from frameworks.mapreduce.model.job import JobSpec, Piece, Program, Split
from frameworks.mapreduce.model.messages import (
    AttemptReport,
    GetMapOutputs,
    MapOutput,
    MapOutputs,
    Progress,
    PurgeJob,
)
from frameworks.mapreduce.model.work import Segment, Work
from mesos_py.errors import InvalidValue

SPEC = JobSpec(
    job_id="job_1_0001",
    name="n",
    user="u",
    inputs=("a b", "é\n"),
    output="o",
    mapper=Program(function=bytes(range(256))),
    conf={"k": "v"},
)
SPLIT = Split((Piece("file:///a", 0, -1), Piece("s3://b/c", 2**40, 5)), 7, ("h",))


def test_mapreduce_records_round_trip_through_json():
    for record in (SPEC, Work(attempt="a", job_url="u", split=SPLIT)):
        assert decode(type(record), encode(record), "it") == record


def test_tracker_and_worker_messages_round_trip_and_are_rejected_in_the_wrong_direction():
    progress = Progress(attempts={"a": AttemptReport(0.5, "map", "s", {"g": {"n": 1}})})
    assert from_worker(encode(progress)) == progress
    assert from_worker(encode(GetMapOutputs("a", 3))) == GetMapOutputs("a", 3)
    maps = MapOutputs("a", 0, (MapOutput(1, "m", "s", "u", "p", Segment(1, 2, 3, 4)),))
    assert to_worker(encode(maps)) == maps
    with pytest.raises(InvalidValue):
        to_worker(encode(progress))
    with pytest.raises(InvalidValue):
        from_worker(encode(PurgeJob("job_1_0001")))


def test_record_decoding_ignores_unknown_fields():
    assert decode(Piece, b'{"url":"u","start":1,"length":2,"later":[]}', "it") == Piece("u", 1, 2)


@pytest.mark.parametrize(
    ("data", "where"),
    [
        (b"", "truncated"),
        (b"\xff\xfe", "malformed"),
        (b"[]", "Expected `object`"),
        (b'{"url":"u","start":"x","length":2}', "`$.start`"),
        (b'{"url":"u","start":1}', "missing required field `length`"),
        (b'{"url":null,"start":1,"length":2}', "`$.url`"),
    ],
)
def test_decode_error_names_the_problem_and_its_location(data, where):
    with pytest.raises(InvalidValue) as caught:
        decode(Piece, data, "the piece")
    assert caught.value.field == "the piece"
    assert where in caught.value.message
