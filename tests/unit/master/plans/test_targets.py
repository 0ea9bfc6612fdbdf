"""Targets for small plans whose results are known."""

import pytest

from master.plans import parser
from tests.kit.master.plans import MEGOS, load_plan, megos, targets

B1, B2, B3 = (f"Mesos/DeptB/ConsB{number}" for number in (1, 2, 3))
A1, A2 = "Mesos/DeptA/ConsA1", "Mesos/DeptA/ConsA2"
ALL = 1000


@pytest.mark.parametrize(
    ("interval", "busy", "expected"),
    [
        ("office", (B1, B2, B3, A1, A2), [60, 15, 47, 4, 18]),
        ("evening", (B1, B2, B3, A1, A2), [19, 19, 50, 11, 45]),
        ("office", (B1, B2), [90, 22]),
        ("evening", (B1, B2), [56, 56]),
    ],
)
def test_megos_example_plan_yields_the_expected_allocation_targets(interval, busy, expected):
    assert targets(megos(), 144, dict.fromkeys(busy, ALL), interval) == expected


def test_leading_slash_in_a_consumer_path_is_ignored():
    plan = parser.load(MEGOS.read_text().replace('path = "Mesos', 'path = "/Mesos'))
    assert list(plan.consumers) == list(megos().consumers)


@pytest.mark.parametrize(("ratio", "expected"), [(1, [250, 0, 50]), (0, [300, 0, 0])])
def test_borrower_with_share_ratio_zero_yields_to_other_borrowers(ratio, expected):
    loans = "owned = 150, lend = true, borrow = true"
    plan = load_plan({"a": loans, "b": loans, "c": f"borrow = true, share_ratio = {ratio}"})
    assert targets(plan, 300, {"a": 300, "b": 0, "c": 50}) == expected


@pytest.mark.parametrize(
    ("owner", "borrower", "expected"),
    [
        ("", "borrow = true", 6),
        ("lend = true", "", 6),
        ("lend = true", "borrow = true", 9),
        ("lend = true, lend_limit = 2", "borrow = true", 8),
        ("lend = true", "borrow = true, borrow_limit = 1", 7),
        ("lend = true", "borrow = true, share_limit = 2", 5),
        ("lend = true", "borrow = true, limit = 7", 7),
        ('lend = true, lend_to = ["c"]', "borrow = true", 6),
        ('lend = true, lend_max_grace = "10s"', "borrow = true", 6),
        ('lend = true, lend_max_grace = "10s"', 'borrow = true, reclaim_grace = "10s"', 9),
    ],
)
def test_lend_and_borrow_settings_bound_the_borrowers_plan_target(owner, borrower, expected):
    consumers = {
        "a": f"owned = 4, {owner}".rstrip(", "),
        "b": borrower,
        "c": 'borrow = true, reclaim_grace = "1s"',
    }
    assert targets(load_plan(consumers), 10, {"a": 1, "b": ALL}) == [1, expected]


def test_slots_owned_by_a_parent_plan_consumer_go_to_its_children_first():
    plan = load_plan({"a": "owned = 6", "a/x": "", "b": ""})
    assert targets(plan, 10, {"a/x": ALL, "b": ALL}) == [8, 2]
    assert targets(plan, 10, {"a/x": 1, "b": ALL}) == [1, 9]


@pytest.mark.parametrize(("level", "expected"), [("branch", [6, 0, 6]), ("leaf", [4, 0, 8])])
def test_plan_share_level_option_decides_who_gets_an_idle_consumers_share(level, expected):
    plan = load_plan({"a": "", "a/x": "", "a/y": "", "b": ""}, f'share_level = "{level}"')
    assert targets(plan, 12, {"a/x": ALL, "a/y": 0, "b": ALL}) == expected


@pytest.mark.parametrize(("rule", "expected"), [("rank", [2, 6]), ("proportional", [4, 4])])
def test_plan_splits_a_capacity_shortage_among_owners_by_rank_or_proportionally(rule, expected):
    plan = load_plan({"a": "owned = 6", "b": "owned = 6, rank = 0"}, f'shortage = "{rule}"')
    assert targets(plan, 8, {"a": ALL, "b": ALL}) == expected


@pytest.mark.parametrize(("rule", "expected"), [("ratio", [5, 7]), ("ownership", [3, 9])])
def test_lent_slots_are_split_among_borrowers_by_share_ratio_or_by_ownership(rule, expected):
    consumers = {
        "a": "owned = 1, borrow = true",
        "b": "owned = 3, borrow = true",
        "c": "owned = 8, lend = true",
    }
    plan = load_plan(consumers, f'borrow_split = "{rule}"')
    assert targets(plan, 12, {"a": ALL, "b": ALL}) == expected


def test_plan_consumer_share_priority_overrides_share_ratio():
    plan = load_plan({"a": "share_ratio = 100", "b": "share_priority = 6"})
    assert targets(plan, 10, {"a": ALL, "b": 7}) == [3, 7]


@pytest.mark.parametrize("owned", ["4", '"25%"', "{hosts = 2}"])
def test_ownership_in_slots_percent_or_hosts_gives_the_same_plan_target(owned):
    plan = load_plan({"a": f"owned = {owned}", "b": ""})
    assert targets(plan, 16, {"b": ALL}, hosts=8) == [12]


def test_plan_in_resource_units_reproduces_the_example_of_the_drf_paper():
    plan = load_plan({"a": "", "b": ""}, 'units = "resources"')
    found = targets(plan, (9, 18), {"a": (100, 400), "b": (300, 100)})
    assert found == [pytest.approx((3, 12), abs=0.01), pytest.approx((6, 2), abs=0.01)]


def test_plan_target_rounding_errors_do_not_add_up_across_pools():
    plan = load_plan({"data": "owned = 2", "data/etl": "share_ratio = 3", "data/adhoc": ""})
    assert targets(plan, 4, {"data/etl": ALL, "data/adhoc": ALL}) == [3, 1]
