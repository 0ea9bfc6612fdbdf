"""Repeated reconciliation in the scheduler session."""

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.model.task_states import TASK_FINISHED, TASK_LOST, TASK_RUNNING
from mesos_py.testing.builders import make_offer, make_status, make_task
from mesos_py.v1.cell_pb2 import Commit, CommitResult, Rejection
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.sdk.scheduler_session import run, subscribe, subscribed_session, taken, update


def asked_after(session, seconds):
    """Advance the clock, and return the (task, agent) pairs that the session then asks about."""
    session._clock.advance(seconds)
    session.repeat_reconciliation()
    calls = [call for call in taken(session) if call.type == Call.RECONCILE]
    assert all(call.reconcile.tasks for call in calls), "an empty call would ask for all tasks"
    return [(t.task_id.value, t.agent_id.value) for call in calls for t in call.reconcile.tasks]


def test_unanswered_reconciliation_is_retried_with_backoff():
    session = subscribed_session()
    session.reconcile_until_answered([("t1", "a"), "t2"])
    for pause_s in (1, 2, 4, 8, 10, 10):
        assert asked_after(session, pause_s - 0.5) == []
        assert asked_after(session, 0.5) == [("t1", "a"), ("t2", "")]


def test_any_status_update_ends_reconciliation_of_its_task():
    session = subscribed_session()
    session.reconcile_until_answered(["t1", "t2"])
    session.receive([update(make_status("t1", TASK_RUNNING))])
    assert asked_after(session, 1) == [("t2", "")]
    session.receive([update(make_status("t2", TASK_LOST, acknowledged=False))])
    assert not session.reconciling


def test_repeated_reconciliation_of_an_empty_task_list_sends_nothing():
    session = subscribed_session()
    session.reconcile_until_answered([])
    assert not session.reconciling
    assert asked_after(session, 60) == []


def test_reconciliation_rejects_an_invalid_task_id_before_adding_any_task():
    session = subscribed_session()
    with pytest.raises(InvalidValue, match="task_id"):
        session.reconcile_until_answered(["t1", ""])
    assert not session.reconciling


def test_adding_tasks_frequently_does_not_postpone_reconciliation():
    session = subscribed_session()
    session.reconcile_until_answered(["t1"])
    assert asked_after(session, 0.5) == []
    session.reconcile_until_answered(["t2"])
    assert asked_after(session, 0.5) == [("t1", ""), ("t2", "")]


def test_reconciliation_requests_pause_while_disconnected_and_restart_on_subscription():
    session = subscribed_session()
    session.reconcile_until_answered(["t1"])
    for _ in range(4):
        assert asked_after(session, 10)
    session._clock.advance(600)
    session.lost("gone")
    assert asked_after(session, 60) == []
    subscribe(session)
    assert asked_after(session, 0.5) == []
    assert asked_after(session, 0.5) == asked_after(session, 2) == [("t1", "")]


def test_standby_drops_pending_reconciliations_and_refuses_new_ones():
    session = subscribed_session()
    session.reconcile_until_answered(["t1"])
    session.lost("gone")
    session.receive([Event(type=Event.STANDBY)])
    session.take_items()
    session.reconcile_until_answered(["t2"])
    assert not session.reconciling
    assert [item.refused.value for item in session.take_items()] == ["t2"]


def test_launch_with_a_reused_task_id_ends_reconciliation_of_that_id():
    session = subscribed_session(make_offer("o1"))
    session.reconcile_until_answered(["t1"])
    run(session, "o1", make_task("t1"))
    assert not session.reconciling


def test_rejected_transaction_ends_reconciliation_of_its_task():
    session, commit = subscribed_session(), Commit()
    commit.claims.add(task=make_task("t1"))
    result = CommitResult(transaction_id=session.commit(commit), outcome=CommitResult.REJECTED)
    session.reconcile_until_answered(["t1"])
    result.rejections.add(task_id="t1", reason=Rejection.STALE_EPOCH)
    session.receive([Event(type=Event.COMMIT_RESULT, commit_result=result)])
    assert not session.reconciling


def test_acknowledging_an_earlier_update_ends_reconciliation_only_if_it_is_terminal():
    session = subscribed_session()
    statuses = [make_status("t1", TASK_FINISHED), make_status("t2", TASK_RUNNING)]
    session.receive([update(status) for status in statuses])
    session.reconcile_until_answered(["t1", "t2"])
    session.acknowledge(statuses)
    assert asked_after(session, 1) == [("t2", "")]
