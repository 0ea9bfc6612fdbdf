"""When tasks and offers are given notice, and when a notice is withdrawn."""

import pytest

from mesos_py.allocation import FrameworkRemoved, RevocationEnded
from mesos_py.testing.allocator_harness import winners
from tests.kit.master.revocable import (
    SLOT,
    RevocableHarness,
    cluster,
    full,
    hog,
    need,
    victims,
    wants,
)

# ---- When ----------------------------------------------------------------------------------------


def test_revocation_waits_for_the_grace_period_and_schedules_a_wake_up():
    h = full(revocation_patience_s=2.0)
    wants(h, 1)
    assert h.round() == []
    assert h.allocator.next_wake_s() == h.now_s + 2.0
    h.advance(1.9)
    assert h.round() == []
    h.advance_to_wake()
    assert len(victims(h.round())) == 1


def test_need_met_within_the_revocation_grace_period_kills_nothing_and_resets_the_timer():
    h = full(revocation_patience_s=2.0)
    wants(h, 1)
    h.round()
    h.advance(1.0)
    h.end("t1")
    (grant,) = h.cycle()
    (mine,) = h.launch(grant, "cpus:1;mem:64")
    assert h.revocations() == []
    h.advance(5.0)
    h.end(mine)
    h.task("greedy", "a0", "cpus:1;mem:64", role="g")
    assert h.round() == []
    h.advance(1.9)
    assert h.round() == []
    h.advance(0.1)
    assert len(victims(h.round())) == 1


def test_revocation_rounds_are_spaced_by_the_interval():
    h = full(revocation_interval_s=5.0)
    wants(h, 1)
    assert len(victims(h.round())) == 1
    h.advance(1.0)
    wants(h, 2)
    assert h.round() == []
    h.advance_to_wake()
    assert h.now_s == pytest.approx(1005.0)
    assert len(victims(h.round())) == 1


def test_revocations_in_progress_are_not_planned_twice():
    h = full()
    h.change_framework("f", needs=(need("cpus:1", 2),))
    assert len(victims(h.round())) == 2
    for _ in range(3):
        h.advance(1)
        assert h.round() == []
    h.change_framework("f", needs=(need("cpus:1", 3),))
    assert len(victims(h.round())) == 1
    assert len(set(victims(h.open))) == 3


def test_need_that_can_never_run_schedules_no_wake_up_and_does_not_delay_a_later_need():
    h = full(revocation_interval_s=1.0)
    wants(h, 1, "cpus:100")
    assert h.round() == []
    assert h.allocator.next_wake_s() is None
    wants(h, 1)
    assert len(victims(h.round())) == 1


def taken_back(**options):
    """Return a harness in which `greedy` filled an agent and `f` runs on a CPU revoked for it."""
    h = RevocableHarness(**options)
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", 8, role="g")
    h.framework("f")
    h.change_framework("f", needs=(need("cpus:1;mem:64"),))
    h.carry_out(h.round())
    (grant,) = h.cycle()
    return h, h.launch(grant, "cpus:1;mem:64")[0]


def test_declining_an_offer_long_after_a_revocation_does_not_block_the_next_one():
    h, mine = taken_back(revocation_hold_s=30.0)
    h.cycle()
    h.advance(3600.0)
    h.end(mine)
    (grant,) = h.cycle()
    h.decline(grant)
    h.task("greedy", "a", "cpus:1;mem:64", role="g")
    h.advance(6.0)
    assert len(victims(h.round())) == 1


def test_declining_an_older_offer_does_not_cancel_a_new_revocation():
    h, mine = taken_back(revocation_hold_s=30.0)
    h.cycle()
    h.advance(3600.0)
    h.end(mine)
    (grant,) = h.cycle()
    h.change_framework("f", needs=(need("cpus:1;mem:64", 3),))
    found = h.round()
    assert len(victims(found)) == 2
    h.decline(grant)
    h.round()
    assert h.stopped == []


# ---- Offers in the way ---------------------------------------------------------------------------


def test_offers_are_rescinded_before_tasks_are_killed():
    h = full(tasks=6)
    h.change_framework("f", suppressed=frozenset({"*"}))
    h.revive("greedy")
    (grant,) = h.cycle()
    assert grant.framework_id == "greedy"
    h.change_framework("f", suppressed=frozenset(), needs=(need("cpus:1", 3),))
    found = h.round()
    by_kind = {bool(one.task_ids): one for one in found}
    assert by_kind[False].resources.scalar("cpus") == 2
    assert len(by_kind[True].task_ids) == 1
    h.suppress("greedy")
    h.carry_out(found)
    assert [(one.framework_id, one.resources.scalar("cpus")) for one in h.cycle()] == [("f", 3)]


def test_recent_offer_is_rescinded_only_after_a_grace_period():
    h = full(tasks=6, revocation_patience_s=1.0)
    made_s = h.now_s + 0.9
    h.since = lambda grant: made_s
    h.change_framework("f", suppressed=frozenset({"*"}))
    h.revive("greedy")
    h.cycle()
    h.change_framework("f", suppressed=frozenset(), needs=(need("cpus:1"),))
    assert h.round() == []
    h.advance(1.0)
    assert h.round() == []
    h.advance(1.0)
    (revocation,) = h.round()
    assert revocation.task_ids == ()


# ---- Withdrawal ----------------------------------------------------------------------------------


def test_withdrawn_need_cancels_the_revocation_once():
    h = full()
    wants(h, 2)
    (revocation,) = h.round()
    wants(h, 0)
    assert h.round() == []
    assert h.stopped == [revocation]
    assert h.round() == []
    assert h.stopped == [revocation], "told twice"


def test_removing_the_claimant_cancels_its_revocations():
    h = full()
    wants(h, 2)
    (revocation,) = h.round()
    h.remove_framework("f")
    h.round()
    assert h.stopped == [revocation]


def test_reduced_need_cancels_only_the_unneeded_revocation():
    h = RevocableHarness()
    for name in ("x", "y"):
        h.framework(name, name, suppressed=frozenset({name}))
    h.agent("a0", "cpus:8;mem:512")
    h.fill("x", "a0", "cpus:1;mem:64", 4, role="x")
    h.fill("y", "a0", "cpus:1;mem:64", 4, role="y")
    h.framework("f")
    wants(h, 2)
    found = h.round()
    assert len(victims(found)) == 2
    wants(h, 1)
    h.round()
    assert len(found) == 2
    assert len(h.stopped) == 1


def test_notice_is_withdrawn_once_the_need_fits_elsewhere():
    h = full()
    wants(h, 1)
    (revocation,) = h.round()
    h.agent("a1", SLOT)
    assert winners(h.cycle()) == [("f", "a1")]
    assert h.revocations() == []
    assert h.stopped == [revocation]


def test_smaller_need_spares_some_tasks_of_a_revocation():
    h = full()
    wants(h, 3)
    first = victims(h.round())
    wants(h, 2)
    assert h.round() == []
    assert (h.stopped, victims(h.open)) == ([], first[:2])


def test_declining_spare_memory_does_not_cancel_a_revocation():
    h = cluster("cpus:4;mem:4096")
    hog(h, "a0", "cpus:1;mem:128", 4)
    h.framework("f", needs=(need("cpus:1;mem:128"),))
    assert len(victims(h.round())) == 1

    for _ in range(2):
        for grant in list(h.held):
            h.decline(grant, 0.0)
        h.round()
    assert h.stopped == []


def test_resources_freed_after_a_cancelled_revocation_are_offered_to_others():
    h = full()
    wants(h, 2)
    found = h.round()
    h.change_framework("f", needs=())
    h.framework("other", "o")
    h.suppress("f")
    h.round()
    assert h.stopped == found
    h.carry_out(found)
    assert winners(h.cycle()) == [("other", "a0")]


# ---- Late and repeated answers -------------------------------------------------------------------


def test_victim_exiting_on_its_own_still_frees_resources_for_the_claimant():
    h = full()
    wants(h, 2)
    found = h.round()
    for name in victims(found):
        h.end(name)
    h.carry_out(found)
    assert winners(h.cycle()) == [("f", "a0")]


def test_duplicate_revocation_ended_events_are_harmless():
    h = full()
    wants(h, 2)
    found = h.round()
    h.carry_out(found)
    for freed in (True, False):
        h.allocator.tell(RevocationEnded(found[0], freed))
    assert winners(h.cycle()) == [("f", "a0")]


def test_agent_removal_drops_its_revocations():
    h = full()
    wants(h, 2)
    found = h.round()
    h.remove_agent("a0")
    assert h.round() == []
    h.answer(found[0], freed=False)
    h.agent("a0", "cpus:8;mem:512")
    assert winners(h.round() or h.held) == [("f", "a0")]


def test_revocation_abandoned_by_the_master_is_planned_again():
    h = full()
    wants(h, 2)
    (first,) = h.round()
    h.answer(first, freed=False)
    h.advance(1.0)
    (second,) = h.round()
    assert len(second.task_ids) == 2


def test_removing_a_framework_twice_is_harmless():
    h = full()
    wants(h, 2)
    h.round()
    h.remove_framework("f")
    h.allocator.tell(FrameworkRemoved("f"))
    assert h.round() == []
