"""Per-task status update streams: ordering, retries, acknowledgements and pauses."""

from agent.core.state.journal import Journal
from agent.core.state.status_streams import (
    FIRST_RETRY_S,
    MAX_RETRY_S,
    SLICE,
    SLICE_S,
    TERMINAL_RETRY_S,
    Ack,
    UpdateStreams,
)
from mesos_py.base.clock import ManualClock
from mesos_py.v1 import types_pb2 as pb

KEY = ("F1", "t")


class Streams:
    def __init__(self) -> None:
        self.clock = ManualClock()
        self.sent: list[tuple[str, str]] = []
        self.streams = UpdateStreams(self._sent, Journal())
        self.streams.resume(self.clock.now())

    def _sent(self, call) -> None:
        update = call.update
        self.sent.append((update.status.uuid.decode(), pb.TaskState.Name(update.latest_state)))

    def add(self, uuid: str, state, key=KEY) -> None:
        status = pb.TaskStatus(task_id=pb.TaskID(value=key[1]), state=state, uuid=uuid.encode())
        self.streams.add(key, status, state, self.clock.now())

    def ack(self, uuid: str, key=KEY) -> Ack:
        return self.streams.acknowledge(key, uuid.encode(), self.clock.now())

    def advance(self, seconds: float) -> None:
        end = self.clock.monotonic_s + seconds
        while (at := self.streams.next_s()) is not None and at <= end:
            self.clock.advance(at - self.clock.monotonic_s)
            self.streams.resend_due(self.clock.now())
        self.clock.advance(end - self.clock.monotonic_s)

    def uuids(self) -> list[str]:
        return [uuid for uuid, _ in self.sent]


def test_next_status_update_is_sent_only_after_the_previous_is_acknowledged():
    s = Streams()
    s.add("1", pb.TASK_STARTING)
    s.add("2", pb.TASK_RUNNING)
    assert s.uuids() == ["1"]
    assert s.ack("1") is Ack.NEXT
    assert s.uuids() == ["1", "2"]


def test_every_status_update_carries_the_tasks_latest_state():
    s = Streams()
    s.add("1", pb.TASK_STARTING)
    s.add("2", pb.TASK_RUNNING)
    s.ack("1")
    s.add("3", pb.TASK_FINISHED)
    s.ack("2")
    assert s.sent == [("1", "TASK_STARTING"), ("2", "TASK_RUNNING"), ("3", "TASK_FINISHED")]


def test_unacknowledged_update_is_retried_with_capped_exponential_backoff():
    s = Streams()
    s.add("1", pb.TASK_RUNNING)
    began = s.clock.monotonic_s
    moments = []
    for _ in range(10):
        at = s.streams.next_s()
        assert at is not None
        moments.append(at - began)
        s.advance(at - s.clock.monotonic_s)
    intervals = [b - a for a, b in zip([0, *moments], moments, strict=False)]
    assert intervals[:7] == [FIRST_RETRY_S * 2**n for n in range(6)] + [MAX_RETRY_S]
    assert intervals[-1] == MAX_RETRY_S
    assert set(s.uuids()) == {"1"}


def test_retry_backoff_resets_for_each_new_status_update():
    s = Streams()
    s.add("1", pb.TASK_STARTING)
    s.add("2", pb.TASK_RUNNING)
    s.advance(100)
    s.ack("1")
    assert s.streams.next_s() == s.clock.monotonic_s + FIRST_RETRY_S


def test_unacknowledged_update_is_retried_early_to_report_that_the_task_has_terminated():
    s = Streams()
    s.add("1", pb.TASK_STARTING)
    s.add("2", pb.TASK_FINISHED)
    assert s.sent == [("1", "TASK_STARTING")]
    s.advance(TERMINAL_RETRY_S)
    assert s.sent[-1] == ("1", "TASK_FINISHED")


def test_task_exit_shortly_before_a_status_update_retry_is_reported_in_that_retry():
    s = Streams()
    s.add("1", pb.TASK_STARTING)
    s.advance(FIRST_RETRY_S - TERMINAL_RETRY_S / 2)
    s.add("2", pb.TASK_FINISHED)
    assert len(s.sent) == 1
    s.advance(TERMINAL_RETRY_S / 2)
    assert s.sent[-1] == ("1", "TASK_FINISHED")


def test_updates_are_not_retried_while_disconnected_from_the_master():
    s = Streams()
    s.add("1", pb.TASK_RUNNING)
    s.streams.pause()
    s.streams.resend_due(s.clock.advance(FIRST_RETRY_S))
    assert s.uuids() == ["1"]


def test_mismatched_or_unknown_status_acknowledgement_changes_nothing():
    s = Streams()
    s.add("1", pb.TASK_STARTING)
    s.add("2", pb.TASK_RUNNING)
    assert s.ack("2") is Ack.MISMATCH
    assert s.ack("x", ("F1", "other")) is Ack.UNKNOWN
    assert s.uuids() == ["1"]
    assert s.ack("1") is Ack.NEXT
    assert s.ack("1") is Ack.MISMATCH


def test_status_update_stream_closes_when_the_terminal_update_is_acknowledged():
    s = Streams()
    s.add("1", pb.TASK_FAILED)
    assert s.streams.ended(KEY)
    assert s.ack("1") is Ack.ENDED
    assert KEY not in s.streams
    assert s.streams.next_s() is None
    assert s.ack("1") is Ack.UNKNOWN


def test_status_updates_are_held_while_disconnected_and_sent_on_resume():
    s = Streams()
    s.add("1", pb.TASK_RUNNING)
    s.streams.pause()
    s.add("2", pb.TASK_RUNNING, ("F1", "u"))
    s.advance(10_000)
    assert s.uuids() == ["1"]
    s.streams.resume(s.clock.now())
    assert s.uuids() == ["1", "1", "2"]
    assert s.streams.next_s() == s.clock.monotonic_s + FIRST_RETRY_S


def test_status_update_acknowledgement_is_accepted_while_sending_is_paused():
    s = Streams()
    s.add("1", pb.TASK_STARTING)
    s.add("2", pb.TASK_RUNNING)
    s.streams.pause()
    assert s.ack("1") is Ack.NEXT
    s.streams.resume(s.clock.now())
    assert s.uuids() == ["1", "2"]


def test_removing_a_framework_drops_its_update_streams():
    s = Streams()
    s.add("1", pb.TASK_RUNNING)
    s.add("2", pb.TASK_RUNNING, ("F2", "t"))
    s.streams.drop_framework("F1")
    assert list(s.streams) == [("F2", "t")]


def test_acknowledged_uuid_is_remembered_while_the_status_update_stream_is_open():
    s = Streams()
    s.add("1", pb.TASK_STARTING)
    s.ack("1")
    assert s.streams.has(KEY, b"1")
    assert not s.streams.has(KEY, b"2")


# ---- A scheduler that has subscribed anew ---------------------------------------------------


def test_resubscribed_scheduler_gets_pending_updates_and_a_reset_backoff():
    s = Streams()
    s.add("1", pb.TASK_RUNNING)
    s.add("2", pb.TASK_FINISHED)
    s.add("u", pb.TASK_RUNNING, ("F1", "u"))
    s.add("v", pb.TASK_RUNNING, ("F2", "v"))
    s.add("w", pb.TASK_RUNNING, ("F1", "w"))
    s.ack("w", ("F1", "w"))
    s.advance(100)
    s.sent.clear()
    s.streams.resend_framework("F1", s.clock.now())
    assert s.sent == [("1", "TASK_FINISHED"), ("u", "TASK_RUNNING")]
    s.sent.clear()
    s.advance(FIRST_RETRY_S)
    assert s.uuids() == ["1", "u"]


def test_status_update_resend_for_a_framework_without_updates_sends_nothing():
    s = Streams()
    s.add("1", pb.TASK_RUNNING)
    s.streams.resend_framework("F9", s.clock.now())
    assert s.uuids() == ["1"]


def test_large_status_update_resend_is_batched_and_sends_each_update_once():
    s = Streams()
    count = 2 * SLICE + 1
    for number in range(count):
        s.add(str(number), pb.TASK_FINISHED, ("F1", str(number)))
    # The regular retry is nearly due, and the resend request must not delay it.
    s.advance(FIRST_RETRY_S - SLICE_S / 2)
    s.sent.clear()
    s.streams.resend_framework("F1", s.clock.now())
    assert len(s.sent) == SLICE
    s.sent.clear()
    s.advance(SLICE_S / 2)
    assert len(s.sent) == SLICE + 1
    assert len(set(s.uuids())) == SLICE + 1


def test_repeated_status_update_resend_requests_do_not_exceed_the_batch_rate():
    s = Streams()
    for number in range(3 * SLICE):
        s.add(str(number), pb.TASK_FINISHED, ("F1", str(number)))
    s.sent.clear()
    for _ in range(100):
        s.streams.resend_framework("F1", s.clock.now())
        s.advance(SLICE_S / 100)
    assert 0 < len(s.sent) <= 2 * SLICE
    s.advance(4 * SLICE_S)
    assert len(set(s.uuids())) == 3 * SLICE


def test_status_update_resend_requested_while_disconnected_is_sent_once_on_resume():
    s = Streams()
    s.add("1", pb.TASK_RUNNING)
    s.streams.pause()
    s.streams.resend_framework("F1", s.clock.now())
    assert s.uuids() == ["1"]
    s.streams.resume(s.clock.now())
    assert s.uuids() == ["1", "1"]


def test_status_update_acknowledged_before_its_resend_batch_is_not_resent():
    s = Streams()
    for number in range(SLICE + 2):
        s.add(str(number), pb.TASK_FINISHED, ("F1", str(number)))
    s.streams.resend_framework("F1", s.clock.now())
    s.sent.clear()
    last = str(SLICE)
    assert s.ack(last, ("F1", last)) is Ack.ENDED
    s.advance(SLICE_S)
    assert s.uuids() == [str(SLICE + 1)]
    assert s.streams.drop_framework("F1")
    s.advance(MAX_RETRY_S)
    assert s.uuids() == [str(SLICE + 1)]
