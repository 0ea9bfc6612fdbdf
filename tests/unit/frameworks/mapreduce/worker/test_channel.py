from __future__ import annotations

import socket
import threading

import msgspec
import pytest

from frameworks.mapreduce.model.messages import AttemptReport, GetMapOutputs, MapOutputs
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone
from frameworks.mapreduce.worker.channel import Ended, ProgressUpdate, for_attempt, for_worker


@pytest.fixture
def ends():
    one, other = socket.socketpair()
    with one, other:
        yield for_worker(one), for_attempt(other)


def test_worker_channel_records_are_received_unchanged_in_both_directions(ends):
    worker, attempt = ends
    attempt.send(ProgressUpdate(AttemptReport(0.5, "map", "so", {"g": {"n": 1}})))
    attempt.send(GetMapOutputs("a", 3))
    assert worker.receive() == [
        ProgressUpdate(AttemptReport(0.5, "map", "so", {"g": {"n": 1}})),
        GetMapOutputs("a", 3),
    ]
    worker.send(MapOutputs("a", 0, ()))
    assert attempt.receive() == [MapOutputs("a", 0, ())]


def test_large_channel_record_is_reassembled_from_several_reads(ends):
    worker, attempt = ends
    sent = Ended(failure=Failure(blame="program", message="m", details="é\n" * 300_000))
    sender = threading.Thread(target=attempt.send, args=(sent,))
    sender.start()
    while not (got := worker.receive()):
        pass
    sender.join()
    assert got == [sent]


def test_channel_receive_returns_none_after_the_peer_closes(ends):
    worker, attempt = ends
    attempt.send(ProgressUpdate(AttemptReport(1.0)))
    attempt.close()
    assert len(worker.receive()) == 1
    assert worker.receive() is None


def test_nonblocking_receive_without_data_returns_an_empty_list():
    one, other = socket.socketpair()
    with one, other:
        one.setblocking(False)
        assert for_worker(one).receive() == []


def test_unknown_record_type_raises_a_decode_error():
    one, other = socket.socketpair()
    with one, other:
        other.sendall(b'{"type": "Unknown"}\n')
        with pytest.raises(msgspec.MsgspecError):
            for_worker(one).receive()


@pytest.mark.parametrize(
    "one",
    [
        Ended(map=MapDone(part=0)),
        Ended(reduce=ReduceDone()),
        Ended(failure=Failure(blame="data", message="x")),
    ],
)
def test_outcome_of_an_ended_attempt_is_its_map_result_reduce_result_or_failure(one):
    assert one.outcome in (one.map, one.reduce, one.failure)


def test_attempt_ended_record_without_a_result_is_a_failure():
    assert isinstance(Ended().outcome, Failure)
