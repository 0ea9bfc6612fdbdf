"""Gang allocation: holding offers, releasing them and placing slots."""

from dataclasses import replace

import pytest

from frameworks.common.gang import (
    Gang,
    GangOffer,
    GangRequest,
    Placement,
    exceeds_limit,
    never_fits,
)
from mesos_py import InvalidValue, Resources

SLOT = Resources.of(cpus=1, mem=100)


def room(slots: int) -> Resources:
    return Resources.of(cpus=slots, mem=100 * slots)


def ask(slots: int, per_agent: int | None = None, placement=Placement.PACK) -> GangRequest:
    return GangRequest(slots, SLOT, per_agent, placement)


def gang_with(asked: GangRequest, *rooms: tuple[str, int]) -> Gang:
    gang = Gang(asked)
    for number, (agent, slots) in enumerate(rooms):
        gang.offered(GangOffer(f"o{number}", agent, room(slots)), 0.0, 1.0)
    return gang


def slots_of(gang: Gang) -> dict[str, int] | None:
    shares = gang.complete()
    return None if shares is None else {share.agent_id: share.slots for share in shares}


# --- being complete ---------------------------------------------------------------------------


def test_gang_is_incomplete_until_all_slots_fit():
    gang = gang_with(ask(3), ("a", 2))
    assert gang.complete() is None
    gang.offered(GangOffer("p", "b", room(1)), 0.5, 1.0)
    assert slots_of(gang) == {"a": 2, "b": 1}


def test_gang_combines_offers_from_the_same_agent():
    gang = Gang(ask(1))
    assert not gang.offered(GangOffer("o1", "a", Resources.of(cpus=1)), 0.0, 1.0)
    gang = Gang(ask(3))
    gang.offered(GangOffer("o1", "a", Resources.of(cpus=1, mem=150)), 0.0, 1.0)
    gang.offered(GangOffer("o2", "a", Resources.of(cpus=2, mem=150)), 0.0, 1.0)
    (share,) = gang.complete() or ()
    assert (share.agent_id, share.offer_ids, share.slots) == ("a", ("o1", "o2"), 3)


def test_offer_that_adds_no_gang_slot_is_not_held():
    gang = gang_with(ask(4, per_agent=2), ("a", 2))
    assert not gang.offered(GangOffer("p", "a", room(5)), 0.0, 1.0)
    assert not gang.offered(GangOffer("q", "b", Resources.of(mem=1000)), 0.0, 1.0)
    assert gang.held == 2


def test_gang_ignores_surplus_resources_and_ports_in_an_offer():
    gang = Gang(ask(1))
    more = Resources.of(cpus=1, mem=100, disk=5, ports=[(1, 9)])
    assert gang.offered(GangOffer("o", "a", more), 0.0, 1.0)
    assert slots_of(gang) == {"a": 1}


def test_withdrawn_offer_no_longer_counts_toward_the_gang():
    gang = gang_with(ask(2), ("a", 1), ("b", 1))
    assert gang.gone("o0")
    assert not gang.gone("o0")
    assert gang.complete() is None


# --- giving back ------------------------------------------------------------------------------


def test_incomplete_gang_releases_all_offers_when_the_first_offers_hold_time_expires():
    gang = Gang(ask(3))
    gang.offered(GangOffer("o1", "a", room(1)), 10.0, 1.5)
    gang.offered(GangOffer("o2", "b", room(1)), 11.0, 9.0)
    assert not gang.due(11.4)
    assert gang.due(11.5)
    assert gang.release() == ["o1", "o2"]
    assert (gang.held, gang.due_s) == (0, None)


def test_gang_that_lost_all_its_offers_restarts_its_hold_timeout_at_the_next_offer():
    gang = gang_with(ask(3), ("a", 1))
    gang.gone("o0")
    assert not gang.due(99.0)
    gang.offered(GangOffer("p", "a", room(1)), 100.0, 1.0)
    assert gang.due_s == 101.0


# --- placement --------------------------------------------------------------------------------


def packed(room, slots, placement=Placement.PACK):
    request = GangRequest(slots, Resources.of(cpus=1), placement=placement)
    return request.place({agent: Resources.of(cpus=cpus) for agent, cpus in room.items()})


def spread(room, slots):
    return packed(room, slots, Placement.SPREAD)


def test_pack_placement_uses_the_fewest_agents_and_ends_with_the_smallest_fit():
    assert packed({"a": 2, "b": 8, "c": 3}, 4) == {"b": 4}
    assert packed({"a": 2, "b": 8, "c": 3}, 10) == {"b": 8, "a": 2}
    assert packed({"a": 2, "b": 8, "c": 3}, 11) == {"b": 8, "c": 3}


def test_spread_placement_assigns_slots_round_robin():
    assert spread({"a": 1, "b": 4, "c": 4}, 6) == {"a": 1, "b": 3, "c": 2}
    assert spread({"a": 4, "b": 4, "c": 4}, 2) == {"a": 1, "b": 1}


def test_one_per_agent_placement_needs_a_distinct_agent_for_each_slot():
    gang = gang_with(ask(2, placement=Placement.ONE_PER_AGENT), ("a", 4))
    assert gang.complete() is None
    gang.offered(GangOffer("p", "b", room(4)), 0.0, 1.0)
    assert slots_of(gang) == {"a": 1, "b": 1}


def test_per_agent_limit_caps_the_gang_slots_on_each_agent():
    assert slots_of(gang_with(ask(4, per_agent=2), ("a", 9))) is None
    assert slots_of(gang_with(ask(4, per_agent=2), ("a", 9), ("b", 9))) == {"a": 2, "b": 2}


# --- what can never be ------------------------------------------------------------------------


def test_gang_too_large_for_the_empty_cluster_gets_an_explanation():
    assert never_fits(ask(4), [room(2), room(2)]) == ""
    reported = never_fits(ask(5), [room(2), room(2)])
    assert reported == "needs 5 x (1 CPU, 100 MB); 2 agents have room for 4 when empty"
    reported = never_fits(ask(3, per_agent=1), [room(9)])
    assert reported == (
        "needs 3 x (1 CPU, 100 MB), at most 1 on an agent; 1 agent has room for 1 when empty"
    )
    assert "0 agents have room for 0" in never_fits(ask(1), [])


def test_gang_above_the_resource_limit_gets_an_explanation():
    assert exceeds_limit(ask(4), Resources.of(cpus=4), "it has") == ""
    assert (
        exceeds_limit(ask(4), Resources.of(cpus=3.5), "it has") == "needs 4 cpus in all; it has 3.5"
    )
    assert exceeds_limit(ask(4), Resources.of(gpus=1), "it has") == ""


@pytest.mark.parametrize("wrong", [{"slots": 0}, {"slots": 1, "per_agent": 0}])
def test_gang_request_with_zero_slots_or_per_agent_is_rejected(wrong):
    with pytest.raises(InvalidValue, match=next(reversed(wrong))):
        GangRequest(each=SLOT, **wrong)


def test_gang_request_with_ports_is_rejected():
    with pytest.raises(InvalidValue, match="each"):
        GangRequest(1, Resources.of(cpus=1, ports=[(1, 2)]))


@pytest.mark.parametrize(("per_agent", "declared"), [(None, 0), (2, 2), (9, 0)])
def test_gang_request_is_declared_as_gang_demand_with_its_per_agent_limit(per_agent, declared):
    need = GangRequest(4, Resources.of(cpus=1), per_agent).need("rank")
    assert (need.count, need.gang, need.per_agent) == (4, True, declared)


def test_gang_uses_reserved_resources_before_a_machine_due_for_maintenance():
    gang = Gang(GangRequest(3, Resources.of(cpus=1)))
    gang.offered(GangOffer("o1", "due", Resources.of(cpus=8), last_resort=True), 0.0, 1.0)
    gang.offered(GangOffer("o2", "a", Resources.parse_reserved("cpus(edge):2")), 0.0, 1.0)
    assert gang.complete(last_resort=False) is None
    assert {share.agent_id: share.slots for share in gang.complete()} == {"a": 2, "due": 1}


# --- topology ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("slots", "is_preferred", "expected"),
    [
        (4, False, {"b": 2, "c": 2}),
        (4, True, {"b": 2, "c": 2}),
        (7, False, None),
        (7, True, {"d": 7}),
    ],
)
def test_gang_takes_the_tightest_value_of_its_attribute(slots, is_preferred, expected):
    gang = Gang(replace(ask(slots), same="rack", same_is_preferred=is_preferred))
    for agent, rack, count in (("a", "x", 6), ("b", "y", 2), ("c", "y", 2), ("d", None, 9)):
        held = gang.offered(GangOffer(agent, agent, room(count), value=rack), 0.0, 1.0)
        assert held == (is_preferred or rack is not None)

    assert slots_of(gang) == expected
    assert (gang.ask.need("n").same, gang.ask.need("n").same_is_preferred) == ("rack", is_preferred)
