"""Past usage changes who gets free resources, but never kills and never changes a guarantee."""

import pytest

from mesos_py.allocation import PastUsage
from tests.kit.master.revocable import SLOT, cluster, cpus_of, holder, need, victims

SIZE = "cpus:8;mem:8000"


def used(h, role, user, cpus):
    h.allocator.tell(PastUsage({(role, user): {"cpus": cpus * 1000}}))


def wanting(h, user, role="*", count=8):
    h.framework(user, role, user=user, needs=(need(SLOT, count, role),))


@pytest.mark.parametrize("roles", [("*", "*"), ("a", "b")], ids=["users", "roles"])
def test_free_cpus_are_divided_so_that_current_plus_past_usage_is_equal(roles):
    h = cluster(SIZE)
    used(h, roles[0], "alice", 4)
    wanting(h, "alice", roles[0])
    wanting(h, "bob", roles[1])
    assert cpus_of(h.cycle()) == {"alice": 2, "bob": 6}
    assert h.revocations() == []


@pytest.mark.parametrize("heavy", ["alice", "bob"])
@pytest.mark.parametrize("same_role", [True, False])
def test_framework_without_needs_is_offered_after_one_that_used_less(heavy, same_role):
    h = cluster(SIZE)
    roles = {user: "*" if same_role else user for user in ("alice", "bob")}
    for user, role in roles.items():
        h.framework(user, role, user=user)
    used(h, roles[heavy], heavy, 1)
    assert set(cpus_of(h.cycle())) == set(roles) - {heavy}


def test_heavy_user_loses_no_more_tasks_than_without_past_usage():
    h = cluster(SIZE)
    holder(h, "alice", user="alice")
    h.fill("alice", "a0", SLOT, 8)
    used(h, "*", "alice", 8)
    wanting(h, "bob")
    assert len(victims(h.round())) == 4


def test_heavy_user_does_not_preempt_what_past_usage_gave_to_another():
    h = cluster(SIZE)
    holder(h, "bob", user="bob")
    h.fill("bob", "a0", SLOT, 8)
    used(h, "*", "alice", 4)
    wanting(h, "alice")
    assert len(victims(h.round())) == 2


def test_guarantee_and_reported_share_ignore_past_usage():
    h = cluster(SIZE)
    h.rule("a", guarantee={"cpus": 3000})
    wanting(h, "alice", "a")
    wanting(h, "bob", "b")
    used(h, "a", "alice", 8)
    assert cpus_of(h.cycle()) == {"alice": 3, "bob": 5}
    assert h.guaranteed("alice") == h.guaranteed("bob") == 4


def test_heavy_users_engines_still_share_what_the_user_holds():
    h = cluster(SIZE)
    for user in ("alice", "bob"):
        h.framework(user, user=user, needs=(need(SLOT, 8, preemptible=True),))
        h.fill(user, "a0", SLOT, 4, cost=0.0 if user == "alice" else None)
    used(h, "*", "alice", 8)
    h.framework("second", user="alice", needs=(need(SLOT, 8, preemptible=True),))
    assert [(each.framework_id, len(each.task_ids)) for each in h.round()] == [("alice", 2)]


def test_light_user_gets_the_only_slot_twice_in_a_row_although_the_heavy_user_has_booked_it():
    h = cluster("cpus:1;mem:8000")
    wanting(h, "bob")
    task = h.task("bob", "a0", SLOT, ran_s=100.0, limit_s=3600.0)
    wanting(h, "alice")
    h.allocator.tell(PastUsage({("*", "alice"): {"cpus": 900}, ("*", "bob"): {"cpus": 100}}))
    h.cycle()
    assert [each.owner.framework_id for each in h.bookings()] == ["alice"]
    h.end(task)
    assert cpus_of(h.cycle()) == {"bob": 1}
