import pytest

from master.allocator.reservations import Reservations, may_use
from mesos_py.allocation import AgentRow
from mesos_py.constraints import Host
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources

AGENT = AgentRow("id-1", Host("box", {}), Resources.of(cpus=1))


@pytest.mark.parametrize("name", ["id-1", "box"])
def test_dedicated_agent_is_matched_by_id_or_hostname(name):
    reservations = Reservations({"r": RolePolicy(agents=frozenset({name, "elsewhere"}))})
    assert reservations
    assert reservations.owners(AGENT) == {"r"}


def test_agent_can_be_owned_by_one_role_by_id_and_another_by_hostname():
    reservations = Reservations(
        {"r": RolePolicy(agents=frozenset({"id-1"})), "s": RolePolicy(agents=frozenset({"box"}))}
    )
    assert reservations.owners(AGENT) == {"r", "s"}


def test_agent_listed_by_a_role_and_its_parent_belongs_to_the_subrole():
    named = RolePolicy(agents=frozenset({"box"}))
    assert Reservations({"r": named, "r/x": named}).owners(AGENT) == {"r/x"}


def test_agent_not_dedicated_to_any_role_has_no_owners():
    assert Reservations({}).owners(AGENT) == frozenset()
    assert not Reservations({"r": RolePolicy(weight=2.0)})
    other = Reservations({"r": RolePolicy(agents=frozenset({"other"}))})
    assert other.owners(AGENT) == frozenset()


@pytest.mark.parametrize(
    ("role", "may"), [("r", True), ("r/x/y", True), ("rr", False), ("*", False), ("s", True)]
)
def test_only_owners_and_their_subroles_may_use_a_dedicated_agent(role, may):
    assert may_use(role, {"r", "s"}) is may
