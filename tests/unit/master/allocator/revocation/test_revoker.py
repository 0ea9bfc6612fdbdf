"""The revoker across rounds: grace periods, holds, cancellations and late responses."""

import pytest

from mesos_py.allocation import FrameworkRemoved, RevocationEnded
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import winners
from tests.kit.master.revocable import RevocableHarness, need, victims

pytestmark = pytest.mark.long


def full(tasks=8, **options):
    """Return a harness with an agent that `greedy` fills; `f` wants offers and holds nothing."""
    h = RevocableHarness(**options)
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("greedy", "a", "cpus:1;mem:64", tasks, role="g")
    h.framework("f")
    return h


def wants(h, count, text="cpus:1;mem:64"):
    h.change_framework("f", needs=(need(text, count),))


# ---- When -------------------------------------------------------------------------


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
    h.task("greedy", "a", "cpus:1;mem:64", role="g")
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


def test_revocation_for_an_unsatisfiable_need_is_retried_with_exponential_backoff():
    h = full(revocation_interval_s=1.0)
    wants(h, 1, "cpus:100")
    wakes = []
    for _ in range(6):
        assert h.round() == []
        before_s = h.now_s
        h.advance_to_wake()
        wakes.append(h.now_s - before_s)
    assert wakes == [1, 2, 4, 8, 8, 8]


def test_changed_needs_skip_the_revocation_retry_backoff():
    h = full(revocation_interval_s=1.0)
    wants(h, 1, "cpus:100")
    for _ in range(6):
        h.round()
        h.advance_to_wake()
    h.round()
    h.advance(0.5)
    wants(h, 1)
    assert len(victims(h.round())) == 1


# ---- What was freed is kept ----------------------------------------------------------


def kept(h, name="other", role="o"):
    """Add a framework that holds less than `f` and would be offered resources before it."""
    h.framework(name, role)
    return h


def test_revoked_resources_go_to_the_claimant():
    h = full()
    wants(h, 2)
    revocations = h.round()
    h.revive("greedy")
    kept(h)
    assert h.cycle() == []
    h.carry_out(revocations)
    assert winners(h.cycle()) == [("f", "a")]
    assert h.held_by("f") == 2


def test_revoked_resources_go_to_the_claimant_even_if_others_rank_higher():
    h = full(tasks=6)
    h.fill("f", "a", "cpus:1;mem:64", 2)
    kept(h)
    wants(h, 3)
    h.change_framework("greedy", suppressed=frozenset())
    found = h.round()
    assert len(victims(found)) == 1
    h.carry_out(found)
    # `other` holds nothing and therefore has the lower share.
    assert winners(h.cycle()) == [("f", "a")]


def test_revoked_resources_are_held_until_the_need_fits():
    h = full()
    wants(h, 1, "cpus:4;mem:256")
    found = h.round()
    kept(h)
    one, two, three, four = victims(found)
    h.end(one)
    # The claimant needs all of it, so it is not offered a part either.
    assert h.cycle() == []
    for name in (two, three, four):
        h.end(name)
    h.answer(found[0], freed=True)
    assert winners(h.cycle()) == [("f", "a")]


def test_revoked_resources_beyond_the_claimants_need_are_offered_to_others():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:9;mem:900")
    h.fill("greedy", "a", "cpus:3;mem:300", 3, role="g")
    h.framework("f")
    h.framework("other", "o")
    wants(h, 1, "cpus:1;mem:100")
    found = h.round()
    assert len(victims(found)) == 1
    h.carry_out(found)
    first, second = h.cycle()
    assert first.framework_id == "f"
    assert first.resources.scalar("cpus") == 1
    assert second.framework_id == "other"
    assert second.resources.scalar("cpus") == 2


def test_expired_hold_on_revoked_resources_wakes_the_allocator_to_offer_them_to_others():
    h = full(revocation_hold_s=30.0)
    wants(h, 2)
    found = h.round()
    # The claimant cannot take the offer at this moment, but keeps its needs.
    kept(h)
    h.change_framework("f", min_free={"*": [need("cpus:5").resources]})
    h.carry_out(found)
    assert h.cycle() == []
    ends_s = h.now_s + 30.0
    while h.now_s < ends_s:
        assert h.cycle() == []
        h.revocations()
        wake_s = h.allocator.next_wake_s()
        assert wake_s is not None
        assert wake_s <= ends_s
        h.now_s = wake_s
    assert winners(h.cycle()) == [("other", "a")]


def test_declining_revoked_resources_releases_them_to_others_and_pauses_revocation():
    h = full(revocation_hold_s=30.0, revocation_interval_s=1.0)
    wants(h, 2)
    h.carry_out(h.round())
    (grant,) = h.cycle()
    kept(h)
    h.decline(grant, seconds=5)
    assert winners(h.cycle()) == [("other", "a")]
    for _ in range(29):
        h.advance(1.0)
        assert h.revocations() == []
        h.cycle()
    h.advance(1.0)
    h.cycle()
    assert h.revocations() != []


def test_hold_on_revoked_resources_ends_when_the_claimant_withdraws_its_need():
    h = full()
    wants(h, 2)
    found = h.round()
    kept(h)
    h.carry_out(found)
    h.change_framework("f", needs=())
    h.suppress("f")
    assert winners(h.cycle()) == [("other", "a")]


def test_hold_on_revoked_resources_ends_when_the_claimant_is_removed():
    h = full()
    wants(h, 2)
    found = h.round()
    kept(h)
    h.carry_out(found)
    h.remove_framework("f")
    assert winners(h.cycle()) == [("other", "a")]


def test_inactive_claimant_keeps_its_hold_on_revoked_resources_only_briefly():
    h = full(revocation_patience_s=1.0)
    wants(h, 2)
    h.round()
    h.advance(1.0)
    h.carry_out(h.round())
    kept(h)
    h.change_framework("f", active=False)
    assert h.cycle() == []
    h.advance_to_wake()
    assert winners(h.cycle()) == [("other", "a")]


def test_explain_names_the_framework_that_resources_are_held_for():
    h = full()
    wants(h, 2)
    h.carry_out(h.round())
    kept(h)
    (skip,) = h.allocator.explain("other", h.cluster, h.now_s)
    assert skip.code == "held"
    assert "'F' (f)" in skip.message
    assert h.allocator.explain("f", h.cluster, h.now_s) == []


def test_explain_tells_a_framework_that_resources_are_held_for_it_during_revocation():
    h = full(tasks=7)
    kept(h, "f2", "f2")
    h.suppress("f2")
    wants(h, 1, "cpus:4;mem:256")
    h.revocations()
    skips = h.allocator.explain("f", h.cluster, h.now_s)
    assert {skip.code for skip in skips} == {"held"}
    assert "itself" in skips[0].message


# ---- Called off --------------------------------------------------------------------


def test_withdrawn_need_cancels_the_revocation_once():
    h = full()
    wants(h, 2)
    (revocation,) = h.round()
    wants(h, 0)
    assert h.round() == []
    assert h.stopped == [revocation]
    assert h.revocations() == []
    assert h.stopped == [revocation], "told twice"


def test_removing_the_claimant_cancels_its_revocations():
    h = full()
    wants(h, 2)
    (revocation,) = h.round()
    h.remove_framework("f")
    h.round()
    assert h.stopped == [revocation]


def test_revocation_is_cancelled_once_the_claimant_launches_elsewhere():
    h = full(revocation_patience_s=1.0)
    wants(h, 1)
    h.round()
    h.advance(1.0)
    (revocation,) = h.round()
    h.agent("b", "cpus:1;mem:64")
    (grant,) = h.cycle()
    h.revocations()
    # It is only an offer so far, which the framework may not accept.
    assert h.stopped == []
    h.launch(grant, "cpus:1;mem:64")
    h.cycle()
    h.advance_to_wake()
    h.round()
    assert h.stopped == [revocation]


def test_reduced_need_cancels_only_the_unneeded_revocation():
    h = RevocableHarness()
    for name in ("x", "y"):
        h.framework(name, name, suppressed=frozenset({name}))
    h.agent("a", "cpus:8;mem:512")
    h.fill("x", "a", "cpus:1;mem:64", 4, role="x")
    h.fill("y", "a", "cpus:1;mem:64", 4, role="y")
    h.framework("f")
    wants(h, 2)
    found = h.round()
    assert len(victims(found)) == 2
    wants(h, 1)
    h.round()
    assert len(found) == 2
    assert len(h.stopped) == 1


def test_resources_freed_after_a_cancelled_revocation_are_offered_to_others():
    h = full()
    wants(h, 2)
    found = h.round()
    h.change_framework("f", needs=())
    kept(h)
    h.suppress("f")
    h.round()
    assert h.stopped == found
    h.carry_out(found)
    assert winners(h.cycle()) == [("other", "a")]


# ---- Late, twice, never ---------------------------------------------------------------


def test_victim_exiting_on_its_own_still_frees_resources_for_the_claimant():
    h = full()
    wants(h, 2)
    found = h.round()
    for name in victims(found):
        h.end(name)
    h.carry_out(found)
    assert winners(h.cycle()) == [("f", "a")]


def test_duplicate_revocation_ended_events_are_harmless():
    h = full()
    wants(h, 2)
    found = h.round()
    h.carry_out(found)
    for freed in (True, False):
        h.allocator.tell(RevocationEnded(found[0], freed))
    assert winners(h.cycle()) == [("f", "a")]


def test_agent_removal_drops_its_revocations():
    h = full()
    wants(h, 2)
    found = h.round()
    h.remove_agent("a")
    assert h.round() == []
    h.answer(found[0], freed=False)
    h.agent("a", "cpus:8;mem:512")
    assert winners(h.round() or h.held) == [("f", "a")]


def test_revocation_abandoned_by_the_master_is_planned_again():
    h = full()
    wants(h, 2)
    (first,) = h.round()
    h.answer(first, freed=False)
    h.advance(1.0)
    (second,) = h.round()
    assert len(second.task_ids) == 2


def test_unanswered_revocation_is_replanned_after_ten_minutes():
    h = full()
    wants(h, 2)
    h.round()
    h.advance(599.0)
    assert h.round() == []
    h.advance(1.0)
    assert len(victims(h.round())) == 2


def test_removing_a_framework_twice_is_harmless():
    h = full()
    wants(h, 2)
    h.round()
    h.remove_framework("f")
    h.allocator.tell(FrameworkRemoved("f"))
    assert h.round() == []


# ---- No thrashing -----------------------------------------------------------------------


def test_two_greedy_frameworks_even_out_without_thrashing():
    h = RevocableHarness(revocation_interval_s=1.0)
    h.agent("a", "cpus:8;mem:512")
    h.agent("b", "cpus:8;mem:512")
    h.framework("x", "x", needs=(need("cpus:1;mem:64", 16, "x"),))
    for grant in h.cycle():
        h.launch(grant, "cpus:1;mem:64", 8)
    h.framework("y", "y", needs=(need("cpus:1;mem:64", 16, "y"),))
    killed = []
    for _ in range(50):
        killed.append(len(h.carry_out(h.round())))
        for grant in h.cycle():
            h.launch(grant, "cpus:1;mem:64", int(grant.resources.scalar("cpus")))
        h.advance(1.0)
    assert sum(killed) == 8
    assert not any(killed[5:])
    assert (h.held_by("x"), h.held_by("y")) == (8, 8)


def test_recent_revocation_victim_cannot_revoke_tasks_that_others_need():
    h = full()
    wants(h, 4)
    h.carry_out(h.round())
    for grant in h.cycle():
        h.launch(grant, "cpus:1;mem:64", 4)
    # A third framework joins: every guarantee shrinks, and `f` is above its own.
    h.framework("third", "t", needs=(need("cpus:1;mem:64", 1, "t"),))
    h.carry_out(h.round())
    h.change_framework("greedy", suppressed=frozenset(), needs=(need("cpus:1", 8, "g"),))
    h.cycle()
    for _ in range(3):
        assert [one for one in h.round() if one.beneficiary == "greedy"] == []
        h.advance(1.0)


def test_resources_revoked_from_a_long_task_are_offered_without_a_time_limit():
    h = RevocableHarness(short_share=0.5, policies={"b": RolePolicy(weight=4.0)})
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    h.agent("a", "cpus:8;mem:800")
    h.fill("greedy", "a", "cpus:1;mem:100", 4, role="g")
    h.framework("brief", "b")
    (grant,) = h.cycle()
    h.launch(grant, "cpus:1;mem:100", 4)
    h.framework("f", needs=(need("cpus:1;mem:64"),))
    assert h.carry_out(h.round()) == ["t1"]
    grant, rest = h.cycle()
    assert (grant.framework_id, grant.max_task_s) == ("f", None)
    assert grant.resources.scalar("cpus") == 1
    assert rest.resources.scalar("cpus") == 0


# ---- What happened long ago ------------------------------------------------------------


def test_revocation_victim_can_later_reclaim_its_guarantee():
    h = full(revocation_hold_s=30.0)
    wants(h, 4)
    h.carry_out(h.round())
    (grant,) = h.cycle()
    h.launch(grant, "cpus:1;mem:64", 4)
    # `greedy` releases the rest too, and `f` declares a need for all of it.
    for name in [one for one, task in h.tasks.items() if task.framework_id == "greedy"]:
        h.end(name)
    wants(h, 8)
    (grant,) = h.cycle()
    h.launch(grant, "cpus:1;mem:64", 4)
    h.round()
    h.advance(31.0)
    h.change_framework("greedy", suppressed=frozenset(), needs=(need("cpus:1", 4, "g"),))
    assert len(victims(h.round())) == 4


def test_unsatisfiable_resource_need_does_not_block_revocation_for_other_frameworks():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(500):
        h.agent(f"a{number}", "cpus:4;mem:256")
        h.fill("greedy", f"a{number}", "cpus:2;mem:128", 2, role="g")
    # Both hold nothing; the first by name has a minimum offer larger than any agent.
    h.framework("first", "a")
    ask = need("cpus:1;mem:64", role="a")
    h.change_framework("first", needs=(ask,), min_free={"a": [Resources.parse("cpus:5")]})
    h.framework("second", "b", needs=(need("cpus:1;mem:64", role="b"),))
    beneficiaries = set()
    for _ in range(3):
        beneficiaries |= {one.beneficiary for one in h.round()}
        h.advance_to_wake()
    assert beneficiaries == {"second"}


def test_thousand_distinct_needs_delay_other_claimants_by_only_one_revocation_round():
    h = RevocableHarness()
    h.framework("greedy", "g", suppressed=frozenset({"g"}))
    for number in range(100):
        h.agent(f"a{number}", "cpus:2;mem:128")
        h.fill("greedy", f"a{number}", "cpus:1;mem:64", 2, role="g")
    kinds = tuple(need(f"cpus:1;mem:{129 + kind}", role="a") for kind in range(1000))
    h.framework("first", "a", needs=kinds)
    h.framework("second", "b", needs=(need("cpus:1;mem:64", role="b"),))
    found = []
    for _ in range(2):
        found.append({one.beneficiary for one in h.round()})
        h.advance(1.0)
    # The first round ends before all declared needs have been examined.
    assert found == [set(), {"second"}]
