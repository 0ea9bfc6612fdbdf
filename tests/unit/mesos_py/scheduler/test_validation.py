"""Validation of the arguments that frameworks pass to the SDK, before anything is sent."""

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.scheduler import validation
from mesos_py.testing.builders import make_framework, make_offer
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1.types_pb2 import Filters, FrameworkInfo, OfferID

INFINITY = float("inf")
Capability = FrameworkInfo.Capability


def completed(**fields):
    return validation.complete_framework(make_framework(**fields), "user-1", "host-1")


def test_completing_framework_info_adds_defaults_without_changing_its_input():
    given = make_framework("n")
    info = validation.complete_framework(given, "user-1", "host-1")
    assert (info.user, info.hostname, info.failover_timeout) == ("user-1", "host-1", 3600)
    assert not given.user


def test_completing_framework_info_keeps_explicit_values():
    info = completed(user="u", hostname="h", failover_timeout=0.0, role="r")
    assert (info.user, info.hostname, info.failover_timeout) == ("u", "h", 0)
    assert validation.roles_of(info) == ("r",)


def test_roles_field_adds_the_multi_role_capability_once():
    info = completed(roles=["a", "b"])
    again = validation.complete_framework(info, "u", "h")
    assert [item.type for item in again.capabilities] == [Capability.MULTI_ROLE]
    assert validation.roles_of(again) == ("a", "b")
    assert validation.roles_of(completed()) == ("*",)


@pytest.mark.parametrize(
    "fields",
    [
        {"name": ""},
        {"id": "a/b"},
        {"failover_timeout": -1.0},
        {"failover_timeout": INFINITY},
        {"failover_timeout": float("nan")},
        {"roles": ["a"], "role": "b"},
    ],
)
def test_bad_framework_is_an_error_naming_the_field(fields):
    with pytest.raises(InvalidValue, match=r"framework\."):
        completed(**fields)


def test_decline_filter_accepts_seconds_or_a_message_and_is_capped_at_a_year():
    assert validation.filters_of(None) is None
    assert validation.filters_of(1.5) == Filters(refuse_seconds=1.5)
    assert validation.filters_of(Filters()) == Filters()
    year = Filters(refuse_seconds=validation.MAX_REFUSE_S)
    assert validation.filters_of(INFINITY) == year
    assert validation.filters_of(Filters(refuse_seconds=1e12)) == year


@pytest.mark.parametrize("value", [-1, float("nan"), "5", True, Filters(refuse_seconds=-1)])
def test_bad_refuse_seconds_are_an_error(value):
    with pytest.raises(InvalidValue, match="refuse_seconds"):
        validation.filters_of(value)


def test_offer_ids_of_accepts_offers_ids_and_strings():
    offers: list[validation.OfferLike] = [make_offer("o1"), OfferID(value="o2"), "o3"]
    assert validation.offer_ids_of(offers) == ["o1", "o2", "o3"]
    assert validation.offer_ids_of("o1") == validation.offer_ids_of(make_offer("o1")) == ["o1"]


def test_kill_grace_must_be_finite():
    assert validation.kill_policy_of(None) is None
    with pytest.raises(InvalidValue, match="finite"):
        validation.kill_policy_of(INFINITY)


def test_offer_filter_requires_both_its_hosts_and_its_constraints_to_match():
    exists = pb.AttributeConstraint(
        selector=pb.AttributeConstraint.Selector(attribute_name="rack"),
        predicate=pb.AttributeConstraint.Predicate(
            exists=pb.AttributeConstraint.Predicate.Exists()
        ),
    )
    given = validation.RoleConstraints()
    given.groups.add(attribute_constraints=[exists])
    both = validation.role_constraints_of(["h1", "h2"], given)
    assert both is not None
    validation.check_constraints(both)
    assert [len(group.attribute_constraints) for group in both.groups] == [2, 2]
    assert validation.role_constraints_of(None, given) is given
    assert validation.role_constraints_of(None, None) is None


def test_empty_min_free_list_sets_an_empty_min_allocatable_resources_filter():
    filters = validation.min_free_of([])
    assert filters.HasField("min_allocatable_resources")
    assert not filters.min_allocatable_resources.quantities


def test_offer_constraints_without_a_group_are_an_error():
    with pytest.raises(InvalidValue, match="at least one group"):
        validation.check_constraints(validation.RoleConstraints())
