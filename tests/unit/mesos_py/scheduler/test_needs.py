"""The SDK's handling of needs, waiting work, guarantees and revocations."""

import pytest

import mesos_py
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.model.task_states import TASK_FAILED, TASK_KILLED, is_preempted
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.needs import Need, asked_back, requests_of
from mesos_py.testing.builders import (
    make_asking_back,
    make_inverse_offer,
    make_offer,
    make_status,
    make_task,
)
from mesos_py.v1.scheduler_pb2 import Call, Event
from mesos_py.v1.types_pb2 import TaskStatus
from tests.kit.sdk.scheduler_session import (
    heartbeat,
    kinds,
    make_session,
    offers,
    rescind,
    run,
    statuses,
    subscribe,
    subscribed_session,
    taken,
)

CPU = Resources.of(cpus=1)


# ---- Needs -----------------------------------------------------------------------------


@pytest.mark.parametrize(("count"), [0, -1, 1.5, True, 2**32, "1"])
def test_bad_count_of_a_resource_need_is_an_error(count):
    with pytest.raises(InvalidValue, match="count"):
        requests_of([("x", CPU, count)])


def test_too_many_resource_needs_are_an_error():
    with pytest.raises(InvalidValue, match="at most 1000"):
        requests_of([("x", CPU, 1)] * 1001)


def test_request_without_resources_is_valid_only_when_reporting_waiting_work():
    with pytest.raises(InvalidValue, match="must not be empty"):
        requests_of([("x", EMPTY, 1)])
    assert len(requests_of([("x", EMPTY, 1)], waiting=True)) == 1


def test_resource_need_with_an_invalid_agent_id_is_rejected():
    with pytest.raises(InvalidValue, match="agent_id"):
        requests_of([Need("x", CPU, agent_id="a/b")])


def test_tuple_is_equivalent_to_a_resource_need():
    assert requests_of([("x", CPU, 2)]) == requests_of([Need("x", CPU, 2)])


def test_request_carries_all_set_resource_need_fields_and_omits_defaults():
    need = mesos_py.Need("x", CPU, 2, role="r", agent_id="a1", mandatory=True)
    (request,) = requests_of([need])
    assert (request.name, request.count, request.role) == ("x", 2, "r")
    assert (request.agent_id.value, request.mandatory) == ("a1", True)
    assert not request.HasField("waiting")
    (plain,) = requests_of([("x", CPU, 1)])
    for field in ("role", "agent_id", "mandatory", "waiting"):
        assert not plain.HasField(field)


def requested(sess):
    """Return the names of the needs and of the waiting work in the last REQUEST."""
    call = [call for call in taken(sess) if call.type == Call.REQUEST][-1]
    items = call.request.requests
    return (
        [item.name for item in items if not item.waiting],
        [item.name for item in items if item.waiting],
    )


def test_resource_needs_and_waiting_work_are_sent_together_but_replaced_separately():
    sess = subscribed_session()
    sess.request([("a", CPU, 1)])
    sess.wait_for([("b", CPU, 1), ("c", CPU, 1)])
    assert requested(sess) == (["a"], ["b", "c"])
    sess.request([("d", CPU, 1)])
    assert requested(sess) == (["d"], ["b", "c"])
    sess.wait_for([])
    assert requested(sess) == (["d"], [])


def test_unchanged_resource_needs_are_not_resent():
    sess = subscribed_session()
    for _ in range(2):
        sess.request([("a", CPU, 1)])
        sess.wait_for([("b", CPU, 1)])
    assert kinds(taken(sess)) == ["REQUEST", "REQUEST"]


def test_exceeding_the_combined_resource_need_count_raises_and_changes_nothing():
    sess = subscribed_session()
    sess.wait_for([("x", CPU, 1)] * 600)
    with pytest.raises(InvalidValue, match="including waiting work"):
        sess.request([("x", CPU, 1)] * 401)
    assert len(sess.wants.requests) == 600


def test_oversized_resource_needs_raise_and_change_nothing():
    sess = subscribed_session()
    with pytest.raises(MesosPyError, match="needs"):
        sess.request([("x" * 1024 * 1024, CPU, 1)])
    assert sess.wants.requests == []


def test_latest_resource_needs_and_waiting_work_are_resent_on_resubscribe():
    sess = subscribed_session()
    sess.request([("a", CPU, 1)])
    taken(sess)
    sess.lost("gone")
    sess.wait_for([("b", CPU, 1)])
    subscribe(sess)
    assert requested(sess) == (["a"], ["b"])


@pytest.mark.parametrize("written", [True, False])
def test_withdrawal_of_resource_needs_is_resent_on_resubscribe(written):
    """Resend, because the master retains the needs and the withdrawal may have been lost with the
    connection.
    """
    sess = subscribed_session()
    sess.request([("a", CPU, 1)])
    taken(sess)
    if written:
        sess.request([])
        assert requested(sess) == ([], [])
        sess.lost("gone")
    else:
        sess.lost("gone")
        sess.request([])
    subscribe(sess)
    assert requested(sess) == ([], [])


def test_resource_needs_of_a_standby_are_sent_when_it_is_promoted():
    sess = make_session(standby=True, id={"value": "f1"})
    sess.opening()
    sess.receive([Event(type=Event.STANDBY)])
    sess.request([("a", CPU, 1)])
    assert taken(sess) == []
    subscribe(sess)
    assert requested(sess) == (["a"], [])


def test_resource_needs_event_is_delivered_to_the_scheduler():
    sess = subscribed_session()
    answer = Event(type=Event.NEEDS, needs=Event.Needs(admitted=False, message="no"))
    sess.receive([answer])
    assert sess.take_items() == [answer]


# ---- Guarantees --------------------------------------------------------------------------


def guarantee(text):
    share = Event.Guarantee(resources=Resources.parse(text).to_proto())
    return Event(type=Event.GUARANTEE, guarantee=share)


def test_scheduler_sees_its_latest_guaranteed_share_before_consuming_the_events():
    sess = subscribed_session()
    sess.receive([guarantee("cpus:2"), guarantee("cpus:3")])
    assert sess.guaranteed_share == Resources.of(cpus=3)
    assert len(sess.take_items()) == 2


def test_guaranteed_share_survives_a_disconnect_until_resubscribe():
    sess = subscribed_session()
    sess.receive([guarantee("cpus:2")])
    sess.lost("gone")
    assert sess.guaranteed_share == Resources.of(cpus=2)
    subscribe(sess, guaranteed_share=Resources.of(cpus=5).to_proto())
    assert sess.guaranteed_share == Resources.of(cpus=5)
    subscribe(sess)
    assert sess.guaranteed_share == EMPTY


# ---- Given back -----------------------------------------------------------------------------


def test_revocation_is_parsed_from_an_inverse_offer_unless_it_is_for_maintenance():
    asked = asked_back(make_asking_back("t1", "t2", resources=CPU, deadline_s=7.5, reason="why"))
    assert asked is not None
    assert (asked.task_ids, asked.resources, asked.deadline_s) == (("t1", "t2"), CPU, 7.5)
    assert asked.reason == "why"
    assert asked.role == ""
    assert asked_back(make_inverse_offer()) is None


def test_parsed_revocation_includes_the_allocation_role():
    offer = make_asking_back("t1", resources=CPU)
    offer.resources[0].allocation_info.role = "b"
    asked = asked_back(offer)
    assert asked is not None
    assert (asked.role, asked.resources) == ("b", CPU)


@pytest.mark.parametrize(
    ("state", "reason", "preempted"),
    [
        (TASK_KILLED, TaskStatus.REASON_CONTAINER_PREEMPTED, True),
        (TASK_FAILED, TaskStatus.REASON_CONTAINER_PREEMPTED, False),
        (TASK_KILLED, TaskStatus.REASON_AGENT_DRAINING, False),
    ],
)
def test_is_preempted_requires_task_killed_with_the_preempted_reason(state, reason, preempted):
    assert is_preempted(make_status("t1", state, reason=reason)) is preempted


def test_kill_without_a_reason_is_not_a_preemption():
    assert not is_preempted(make_status("t1", TASK_KILLED))


# ---- Late answers ---------------------------------------------------------------------------


def late(*offer_ids):
    """Return a session whose offers were rescinded before it responded."""
    sess = subscribed_session(*(make_offer(offer_id) for offer_id in offer_ids))
    sess.receive([rescind(offer_id) for offer_id in offer_ids])
    return sess


def declined(sess):
    calls = [call for call in taken(sess) if call.type == Call.DECLINE]
    return [item.value for call in calls for item in call.decline.offer_ids]


def test_launch_on_a_rescinded_offer_fails_locally_and_sends_a_decline():
    sess = late("o1")
    run(sess, "o1", make_task("t1"))
    assert [status.task_id.value for status in statuses(sess)] == ["t1"]
    assert declined(sess) == ["o1"]


def test_decline_of_a_rescinded_offer_is_sent_once():
    sess = late("o1", "o2")
    for _ in range(2):
        sess.decline(["o1", "o2"], None)
    assert declined(sess) == ["o1", "o2"]


def test_offers_from_a_previous_stream_are_not_declined():
    sess = late("o1")
    sess.lost("gone")
    subscribe(sess)
    sess.decline(["o1"], None)
    assert declined(sess) == []


def test_offer_declined_before_its_rescind_cannot_be_declined_again():
    sess = subscribed_session()
    sess.receive([offers(make_offer("o1")), heartbeat()])
    sess.decline(["o1"], None)
    sess.receive([rescind("o1")])
    with pytest.raises(InvalidValue, match="already declined"):
        sess.decline(["o1"], None)
    assert declined(sess) == ["o1"]
