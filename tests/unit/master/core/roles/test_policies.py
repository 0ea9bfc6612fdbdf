"""Role policy updates: merging, validation, persistence, effect on offers, and recovery."""

import pytest

from master.core.roles.policies import Change, unknown_agents
from master.core.state.cluster import Options
from mesos_py.errors import Conflict, InsufficientResources, InvalidValue, TooLarge
from mesos_py.policy import RolePolicy, policy_to_proto
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.scenes import agent_record, recovered

ANY_ROLE = [pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)]


def amounts(**given):
    return {name: pb.Value.Scalar(value=value) for name, value in given.items()}


def message(guarantee=None, limit=None, need_limit=None, **fields):
    return pb.RolePolicy(
        guarantees=amounts(**(guarantee or {})),
        limits=amounts(**(limit or {})),
        need_limits=amounts(**(need_limit or {})),
        **fields,
    )


def change(role, *fields, **policy):
    return Change(role, message(**policy), fields)


class Scene:
    """Master with a registry, and a record of which policy updates have completed."""

    def __init__(self, agents=1):
        self.world = World(Options(durable=True))
        self.agents = [self.world.agent(f"h{number}") for number in range(agents)]
        self.request_count, self.done = 0, []

    @property
    def c(self):
        return self.world.cluster

    def say(self, *changes, force=False, stored=True):
        number, self.request_count = self.request_count, self.request_count + 1

        def done():
            self.done.append(number)

        self.world.core.update_roles(changes, self.world.clock.now(), done, force=force)
        if stored:
            self.world.stored()

    def refused(self, *changes, error=InvalidValue, **how):
        """Assert that the update is refused and changes nothing, and return the error message."""
        before = dict(self.c.policies), dict(self.c.latest_policies)
        with pytest.raises(error) as caught:
            self.say(*changes, **how)
        assert (self.c.policies, self.c.latest_policies) == before
        assert self.world.outbox.writes == []
        assert caught.value.fields["field"] in caught.value.message
        return caught.value.message

    def records(self):
        return {key: value for key, value in self.world.records.items() if "agent/" not in key}

    def framework(self, role, **fields):
        return self.world.framework(role, roles=[role], capabilities=ANY_ROLE, **fields)


@pytest.fixture
def scene():
    made = Scene()
    yield made
    made.world.check()


# ---- Merging ---------------------------------------------------------------------------


def test_update_replaces_only_the_named_role_policy_fields(scene):
    scene.say(change("web", weight=2.0, priority=3, limit={"cpus": 8}, agents=["h0"]))
    scene.say(change("web", "priority", "need_limits", priority=4, need_limit={"mem": 1}))
    expected = RolePolicy(
        weight=2.0,
        priority=4,
        limit={"cpus": 8000},
        need_limit={"mem": 1000},
        agents=frozenset({"h0"}),
    )
    assert scene.c.policies == scene.c.latest_policies == {"web": expected}


def test_update_without_field_names_replaces_the_whole_role_policy(scene):
    scene.say(change("web", weight=2.0, priority=3))
    scene.say(change("web", limit={"cpus": 8}))
    assert scene.c.policies == {"web": RolePolicy(limit={"cpus": 8000})}
    assert list(scene.records()) == ["role/web"]


def test_empty_role_policy_removes_its_registry_records(scene):
    scene.say(change("web", weight=2.0, guarantee={"cpus": 1}))
    assert sorted(scene.records()) == ["role/web", "weight/web"]
    scene.say(change("web"))
    assert scene.c.policies == scene.c.latest_policies == scene.records() == {}


def test_zero_guarantee_is_dropped_but_zero_limit_is_kept(scene):
    scene.say(change("web", guarantee={"cpus": 0}, limit={"cpus": 0}))
    assert scene.c.policies == {"web": RolePolicy(limit={"cpus": 0})}


def test_update_of_several_roles_is_one_registry_write(scene):
    scene.say(change("a", priority=1, weight=2.0), change("b", priority=2), stored=False)
    ((_, written),) = scene.world.outbox.writes
    assert sorted(written) == ["role/a", "role/b", "weight/a"]
    assert reg.Role.FromString(written["role/a"]).policy == pb.RolePolicy(priority=1)


def test_empty_role_policy_update_completes_at_once(scene):
    scene.say(stored=False)
    assert scene.done == [0]


def test_weight_from_flags_applies_unless_an_operator_sets_one(scene):
    now = scene.world.clock.now()
    scene.world.core.set_weight("web", 3.0, now)
    scene.say(change("web", "priority", priority=1))
    assert scene.c.policy("web") == RolePolicy(weight=3.0, priority=1)
    assert list(scene.records()) == ["role/web"]
    # The default weight is an explicit setting if the flags set a different one.
    scene.say(change("web", weight=1.0))
    assert scene.c.policies == {}
    assert list(scene.records()) == ["weight/web"]
    scene.say(change("web"))
    assert scene.c.policies == {"web": RolePolicy(weight=3.0)}
    assert scene.records() == {}


# ---- What cannot be said ---------------------------------------------------------------


@pytest.mark.parametrize(
    ("wrong", "text"),
    [
        (change("a b"), "role: 'a b': must not contain white space or control characters"),
        (change(""), "role: '': must not be empty"),
        (change("web", "quota"), "changes[web].fields: 'quota': must be one of weight, priority, "),
        (change("web", weight=0.0), "changes[web].policy.weight: 0.0: must be a finite number"),
        (change("we.b", weight=-1.0), "changes[we.b].policy.weight: -1.0: must be a finite"),
        (
            change("web", limit={"cpus": -1}),
            "changes[web].policy.limits.cpus: -1.0: must be above zero",
        ),
        (
            change("web", limit={"cpus": 0.0004}),
            "changes[web].policy.limits.cpus: 0.0004: is below 0.001, the smallest amount",
        ),
        (
            change("web", guarantee={"gpus": 0.5}),
            "changes[web].policy.guarantees.gpus: 0.5: must be an integer",
        ),
        (
            change("web", need_limit={"cpus": float("nan")}),
            "changes[web].policy.need_limits.cpus: nan: must be a finite number",
        ),
        (
            change("web", limit={"c:d": 1}),
            "changes[web].policy.limits.name: 'c:d': is not a valid resource name",
        ),
        (
            change("web", guarantee={"cpus": 2}, limit={"cpus": 1}),
            "changes[web].policy.guarantees.cpus: 2.0: is above the limit, 1",
        ),
        (
            change("web", agents=["h 1"]),
            "changes[web].policy.agents: 'h 1': must be a host name or an agent id",
        ),
        (
            change("web", agents=["x" * 256]),
            "must be a host name or an agent id",
        ),
    ],
)
def test_one_invalid_change_rejects_the_whole_role_policy_update(scene, wrong, text):
    assert text in scene.refused(change("good", priority=1), wrong)
    assert scene.done == []


def test_policy_update_naming_a_role_twice_is_rejected(scene):
    text = scene.refused(change("web", priority=1), change("web", priority=2))
    assert text == "role: 'web': is in the call twice"


def test_role_policy_too_large_for_the_registry_is_rejected(scene):
    hosts = [f"{number:0250}" for number in range(2200)]
    scene.refused(change("web", agents=hosts), error=TooLarge)


# ---- What cannot hold together ---------------------------------------------------------


def test_guarantee_above_cluster_capacity_is_rejected_unless_forced(scene):
    wanted = change("web", guarantee={"cpus": 5})
    assert scene.refused(wanted, error=InsufficientResources) == (
        "changes[web].policy.guarantees.cpus: 5: all guarantees come to 5 cpus, the cluster "
        "has 4 (can be forced)"
    )
    scene.say(wanted, force=True)
    assert scene.c.policies == {"web": RolePolicy(guarantee={"cpus": 5000})}


def test_after_capacity_loss_only_guarantee_increases_are_rejected(scene):
    scene.say(change("web", guarantee={"cpus": 4}))
    scene.agents[0].disconnect()
    scene.world.advance(80)
    scene.world.stored()
    assert scene.c.ledger.cluster_total() == {}
    scene.say(change("db", weight=2.0))
    scene.say(change("web", guarantee={"cpus": 3}))
    assert "come to 3.5 cpus" in scene.refused(
        change("db", guarantee={"cpus": 0.5}), error=InsufficientResources
    )


def test_child_limit_cannot_exceed_the_parent_limit_in_either_update_order(scene):
    scene.say(change("a", limit={"cpus": 3}))
    assert scene.refused(change("a/b", limit={"cpus": 4}), error=Conflict) == (
        "changes[a/b].policy.limits.cpus: 4: is above the limit of a, 3"
    )
    scene.say(change("a/b", limit={"cpus": 2}))
    assert scene.refused(change("a", limit={"cpus": 1}), error=Conflict) == (
        "changes[a].policy.limits.cpus: 1: is below the limit of a/b, 2"
    )
    scene.say(change("a", limit={"cpus": 1}), change("a/b", limit={"cpus": 1}))


def test_force_does_not_allow_a_guarantee_above_the_parent_limit(scene):
    scene.say(change("a", limit={"cpus": 3}))
    scene.refused(change("a/b", guarantee={"cpus": 4}), error=Conflict, force=True)


def test_parent_guarantee_below_that_of_a_child_is_rejected(scene):
    scene.say(change("a/b", guarantee={"cpus": 2}))
    assert scene.refused(change("a", guarantee={"cpus": 1}), error=Conflict) == (
        "changes[a].policy.guarantees.cpus: 1: the guarantees below it come to 2 cpus"
    )


def test_agent_cannot_be_dedicated_to_two_roles_via_hostname_and_id(scene):
    scene.say(change("a", agents=["h0"]))
    agent_id = scene.agents[0].id
    assert scene.refused(change("b", agents=[agent_id]), error=Conflict) == (
        f"changes[b].policy.agents: '{agent_id}': is reserved for a"
    )


def test_recovered_agents_count_towards_capacity_after_failover(scene):
    successor = scene.world.successor()
    assert successor.cluster.ledger.cluster_total() == {}
    successor.core.update_roles(
        [change("web", guarantee={"cpus": 4})], successor.clock.now(), lambda: None
    )
    with pytest.raises(InsufficientResources):
        successor.core.update_roles(
            [change("web", guarantee={"cpus": 5})], successor.clock.now(), lambda: None
        )


def test_unknown_host_in_a_role_policy_is_accepted_and_reported(scene):
    policy = RolePolicy(agents=frozenset({"h0", "h9", scene.agents[0].id}))
    scene.say(Change("web", policy_to_proto(policy)))
    assert scene.c.policies == {"web": policy}
    assert unknown_agents(scene.c, policy) == ["h9"]


# ---- Stored, and then in effect --------------------------------------------------------


def test_pending_role_policy_updates_accumulate_and_take_effect_only_once_stored(scene):
    scene.say(change("web", "priority", priority=1), stored=False)
    scene.say(change("web", "limits", limit={"cpus": 1}), stored=False)
    assert (scene.c.policies, scene.done) == ({}, [])
    scene.world.stored(1)
    assert scene.c.policies == {"web": RolePolicy(priority=1)}
    assert scene.done == [0]
    scene.world.stored()
    assert scene.c.policies == {"web": RolePolicy(priority=1, limit={"cpus": 1000})}
    assert scene.done == [0, 1]


def test_pending_guarantee_counts_when_validating_the_next_update(scene):
    scene.say(change("a", guarantee={"cpus": 3}), stored=False)
    scene.world.outbox.writes.clear()
    scene.refused(change("b", guarantee={"cpus": 2}), error=InsufficientResources, stored=False)


@pytest.mark.parametrize("arrived", [0, 1])
def test_role_policy_update_is_atomic_across_a_master_crash(scene, arrived):
    scene.say(change("a", weight=2.0), change("b", priority=1))
    scene.say(change("a"), change("b", priority=2, weight=3.0), stored=False)
    successor = scene.world.successor(unconfirmed=arrived)
    expected = (
        {"b": RolePolicy(priority=2, weight=3.0)}
        if arrived
        else {"a": RolePolicy(weight=2.0), "b": RolePolicy(priority=1)}
    )
    assert successor.cluster.policies == successor.cluster.latest_policies == expected


def test_all_role_policy_fields_are_recovered_after_failover(scene):
    policy = RolePolicy(
        weight=0.5,
        priority=-7,
        guarantee={"cpus": 1500},
        limit={"cpus": 1500, "mem": 0},
        need_limit={"cpus": 1},
        agents=frozenset({"h0", "h1"}),
    )
    scene.say(Change("a/b", policy_to_proto(policy)))
    assert scene.world.successor().cluster.policies == {"a/b": policy}


def test_stored_weight_overrides_the_weight_from_flags():
    world = World(Options(durable=True))
    for role in ("web", "db"):
        world.core.set_weight(role, 3.0, world.clock.now())
    stored = pb.RolePolicy(priority=2)
    records = {
        "weight/web": reg.Weight(weight=5.0).SerializeToString(),
        "role/db": reg.Role(policy=stored).SerializeToString(),
    }
    world.core.recover(records, world.clock.now())
    assert world.cluster.policies == {
        "web": RolePolicy(weight=5.0),
        "db": RolePolicy(weight=3.0, priority=2),
    }


@pytest.mark.parametrize(
    ("key", "value", "why"),
    [
        ("role/a", b"\xff", "cannot be decoded"),
        ("role/a b", reg.Role(), "white space"),
        ("role/a", reg.Role(policy=message(limit={"cpus": -1})), "policy.limits.cpus"),
        ("role/a", reg.Role(policy=message({"cpus": 2}, {"cpus": 1})), "is above the limit"),
        ("weight/a", reg.Weight(weight=float("inf")), "must be a finite number above zero"),
    ],
)
def test_recovery_skips_only_the_damaged_role_policy_record(key, value, why):
    good = reg.Role(policy=pb.RolePolicy(priority=1))
    world = recovered({key: value, "role/good": good, "agent/a1": agent_record("a1")})
    assert world.cluster.policies == {"good": RolePolicy(priority=1)}
    ((reason, ids),) = world.outbox.drops
    assert (reason, ids["record"]) == ("registry-record-damaged", key)
    assert why in ids["why"]


# ---- Offers that are out ---------------------------------------------------------------


def rescinded(framework):
    return framework.kinds().count("RESCIND")


def test_lowering_a_role_limit_rescinds_the_newest_offers_until_the_limit_is_met():
    scene = Scene(agents=3)
    a = scene.framework("a")
    offers = a.offers()
    assert len(offers) == 3
    b = scene.framework("b")
    scene.say(change("a", limit={"cpus": 9}))
    assert scene.c.frameworks[a.id].offers == {offer.id.value for offer in offers[:2]}
    assert rescinded(a) == 1
    assert rescinded(b) == 0
    # A repeated limit, or one that is not below the offered total, rescinds nothing.
    scene.say(change("a", limit={"cpus": 9}), change("b", limit={"cpus": 1}))
    scene.say(change("a", limit={"cpus": 8, "mem": 10**6}))
    assert rescinded(a) == 0


def test_lowering_a_role_limit_rescinds_offers_but_keeps_running_tasks(scene):
    framework = scene.framework("a/b")
    framework.start("t1", text="cpus:2;mem:32")
    assert len(framework.offers()) == 1
    scene.say(change("a", limit={"cpus": 1}))
    assert framework.kinds() == ["RESCIND"]
    assert list(scene.c.frameworks[framework.id].tasks) == ["t1"]


def test_role_limit_on_a_resource_not_in_any_offer_rescinds_nothing(scene):
    framework = scene.framework("a")
    framework.offers()
    scene.say(change("a", limit={"gpus": 0}))
    assert framework.kinds() == []


def test_dedicating_an_agent_rescinds_its_offers_to_other_roles():
    scene = Scene(agents=2)
    others, below = scene.framework("b"), scene.framework("a/x")
    held = {o.agent_id.value: f for f in (others, below) for o in f.offers()}
    (mine,) = [agent for agent in scene.agents if held[agent.id] is others]
    scene.say(change("a", agents=[mine.id]))
    assert rescinded(others) == 1
    assert rescinded(below) == 0
    (kept,) = [agent for agent in scene.agents if held[agent.id] is below]
    scene.say(change("a", agents=[mine.id, kept.info.hostname]))
    assert rescinded(below) == 0


def test_weight_change_rescinds_offers_only_if_it_changes_the_drf_order():
    scene = Scene(agents=3)
    a, b = scene.framework("a"), scene.framework("b")
    beside = scene.framework("c/d")
    beside.call(type=6)  # irrelevant to this test
    sizes = sorted(((len(f.offers()), f.info.name, f) for f in (a, b, beside)), reverse=True)
    assert [size for size, _, _ in sizes] == [1, 1, 1]
    scene.say(change("a", weight=2.0))
    # The shares were equal; "a" now ranks ahead of the others and would have received their offers.
    assert (rescinded(a), rescinded(b)) == (0, 1)
    scene.say(change("a", weight=1.9))
    assert (rescinded(a), rescinded(b)) == (0, 0)


def test_lowering_a_role_weight_rescinds_its_newest_offers_above_the_fair_share():
    scene = Scene(agents=4)
    a = scene.framework("a")
    offers = a.offers()
    scene.say(change("a", weight=4.0))
    b = scene.framework("b")
    scene.world.agent("h9")
    b.start("t1", text="cpus:4;mem:4096")
    a.take()
    # With weights of 4 to 1, "a" ranked ahead of "b", which has one agent; with 1 to 1 it ranks
    # behind.
    scene.say(change("a", weight=1.0))
    assert scene.c.frameworks[a.id].offers == {offers[0].id.value}
    assert rescinded(a) == 3


def test_weight_change_rescinds_no_offers_when_the_roles_differ_in_priority():
    scene = Scene(agents=2)
    a, b = scene.framework("a"), scene.framework("b")
    assert (len(a.offers()), len(b.offers())) == (1, 1)
    scene.say(change("a", "priority", priority=-1))
    scene.say(change("a", "weight", weight=2.0))
    assert (rescinded(a), rescinded(b)) == (0, 0)


def test_weight_change_for_a_role_without_demand_rescinds_nothing(scene):
    framework = scene.framework("a")
    framework.offers()
    scene.say(change("b", weight=100.0))
    assert framework.kinds() == []
