"""Watching and committing across reconnects."""

import pytest

from mesos_py import CommitResult, InvalidValue, Rejection, Transaction, UnsupportedProtocol
from mesos_py.v1.cell_pb2 import Snapshot, Update, Watch
from mesos_py.v1.scheduler_pb2 import Call, Event
from mesos_py.v1.types_pb2 import TaskStatus
from tests.kit.sdk.cell import agent, task, view
from tests.kit.sdk.scheduler_session import subscribe, subscribed_session, taken

SNAPSHOT = Event(type=Event.CELL, cell=Update(snapshot=Snapshot(epoch="e")))


def commit(session):
    transaction = Transaction(view(agent("a")), transaction_id="t")
    transaction.launch(task("1"), agent("a"))
    return session.commit(transaction.message)


def answer(session, **fields):
    session.take_items()
    session.receive(
        [Event(type=Event.COMMIT_RESULT, commit_result=CommitResult(transaction_id="t", **fields))]
    )
    return [item.commit_result for item in session.take_items()]


def types(session):
    return [call.type for call in taken(session)]


def reconnect(session):
    session.lost("gone")
    subscribe(session)


def test_cell_updates_are_acknowledged_and_notifications_merged():
    session = subscribed_session()
    session.watch_cell(Watch())
    session.take_items()
    session.receive([SNAPSHOT, Event(type=Event.CELL)])
    assert types(session) == [Call.WATCH_CELL, Call.ACKNOWLEDGE_CELL, Call.ACKNOWLEDGE_CELL]
    assert [item.type for item in session.take_items()] == [Event.CELL]
    assert session.cell().epoch == "e"
    reconnect(session)
    assert session.cell() is None
    assert types(session) == [Call.WATCH_CELL]


def test_transaction_commit_is_resent_until_its_final_result_arrives():
    session = subscribed_session()
    commit(session)
    with pytest.raises(InvalidValue, match="no final result"):
        commit(session)
    (first,) = taken(session)
    answer(session, outcome=CommitResult.PENDING)
    reconnect(session)
    assert taken(session) == [first]
    assert len(answer(session, outcome=CommitResult.COMMITTED)) == 1
    assert answer(session, outcome=CommitResult.COMMITTED, duplicate=True) == []
    reconnect(session)
    assert taken(session) == []


@pytest.mark.parametrize("sent", [False, True])
def test_stale_epoch_commit_has_an_unknown_outcome_if_it_was_sent_to_an_earlier_master(sent):
    session = subscribed_session()
    commit(session)
    if sent:
        taken(session)
    reconnect(session)
    assert types(session) == [Call.COMMIT]
    (result,) = answer(session, outcome=CommitResult.REJECTED, reason=Rejection.STALE_EPOCH)
    assert result.outcome == (CommitResult.UNKNOWN if sent else CommitResult.REJECTED)
    assert [each.task_id for each in result.rejections] == ([] if sent else ["1"])
    assert types(session) == ([Call.RECONCILE] if sent else [])


def test_reconciliation_status_for_a_rejected_transaction_task_is_not_delivered():
    def delivered():
        status = TaskStatus(state="TASK_GONE", reason="REASON_RECONCILIATION")
        status.task_id.value = "1"
        session.receive([Event(type=Event.UPDATE, update=Event.Update(status=status))])
        return len(session.take_items())

    session = subscribed_session()
    commit(session)
    answer(session, outcome=CommitResult.REJECTED, reason=Rejection.RECOVERING)
    assert delivered() == 0
    commit(session)
    assert delivered() == 0
    answer(session, outcome=CommitResult.COMMITTED)
    assert delivered() == 1
    commit(session)
    answer(session, outcome=CommitResult.REJECTED, reason=Rejection.INVALID)
    assert delivered() == 1


def test_transaction_commit_on_a_standby_is_rejected():
    session = subscribed_session()
    session.lost("gone")
    session.receive([Event(type=Event.STANDBY)])
    session.take_items()
    commit(session)
    (item,) = session.take_items()
    assert [each.task_id for each in item.commit_result.rejections] == ["1"]


@pytest.mark.parametrize("required", [False, True])
def test_master_without_transactions_is_fatal_only_if_they_are_required(required):
    session = subscribed_session()
    session.watch_cell(Watch(), required=required)
    session.receive([Event(type=Event.REFUSED, refused=Event.Refused(call=Call.WATCH_CELL))])
    assert isinstance(session.fatal, UnsupportedProtocol) == required
