"""Events and explanations do not name another tenant's frameworks or roles."""

from types import SimpleNamespace

import pytest

from master.allocator.drf import DrfAllocator
from master.allocator.plan.allocator import PlanAllocator
from master.api.operator import plans
from master.api.operator.explain import explain_framework, explain_role, hide_others
from master.api.operator.visibility import Visibility
from master.console.cache import Cache
from master.console.pages import activity
from master.console.paging import Query
from master.core.state.cluster import Options
from master.core.state.disclosure import Disclosure
from master.core.state.transactions import TransactionLimits
from mesos_py.allocation import AllocatorOptions, Skip
from mesos_py.model.messages import (
    Message,
    consumer_name,
    framework_name,
    reservation_name,
    role_name,
    untyped,
)
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.policy import RolePolicy
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.master import plan_world
from tests.kit.master.core import World
from tests.kit.master.secured import SecuredWorld
from tests.kit.master.transactions import SharedFramework

SECRET = "secret"


class Tenants(SecuredWorld):
    """A world in which `ann` may view neither the user `daemon` nor the role SECRET."""

    def __init__(self, allocator=DrfAllocator):
        secured = SecuredWorld()
        options = Options(transactions=TransactionLimits(max_precedence=10))
        World.__init__(self, options, allocator(AllocatorOptions()))
        self.policy, self.acls, self.principal = secured.policy, secured.acls, "admin"

    def own(self):
        return self.login("ann").framework("own", role="ads")

    def other(self, kind=World.framework):
        framework = kind(self.login("admin"), f'{SECRET}\'s "framework" (x)', role=SECRET)
        self.cluster.frameworks[framework.id].info.user = "daemon"
        return framework

    async def reclaims(self, principal):
        """Return the console's Reclaims page."""
        operator, view = SimpleNamespace(cluster=self.cluster), Visibility(self.caller(principal))
        return await activity.reclaims(Query("reclaims", {}, operator, view, Cache()))

    def assert_explanation_hides(self, own, other):
        c, now, texts = self.cluster, self.clock.now(), {}
        for principal in ("admin", "ann"):
            view = Visibility(self.caller(principal))
            response = op.Response.Explain(
                frameworks=[explain_framework(c, c.frameworks[own.id], now, view.caller)],
                roles=[explain_role(c, "ads", now, view.caller)],
            )
            hide_others(response, c, view)
            texts[principal] = str(response)
            if c.plans.plan is not None:
                texts[principal] += str(plans.status(c, view, now))
        assert SECRET in texts["admin"]
        assert_hidden(texts["ann"], other)


def assert_hidden(found, other):
    text = str(found)
    assert "(hidden)" in text
    assert SECRET not in text
    assert other.id not in text


@pytest.mark.parametrize("cause", ["holds", "reserved", "guarantee", "dedicated"])
def test_explain_hides_the_tenant_that_blocks_the_resources(cause):
    world = Tenants()
    agent = world.agent(resources=f"cpus({SECRET}):4" if cause == "reserved" else "cpus:4;mem:64")
    other = world.other()
    if cause == "holds":
        other.start("t", text="cpus:4;mem:64")
    else:
        other.call(type=Call.SUPPRESS)
    policies = {
        "guarantee": RolePolicy(guarantee={"cpus": 4000, "mem": 64000}),
        "dedicated": RolePolicy(agents=frozenset({agent.id})),
    }
    if cause in policies:
        world.core.set_policy(SECRET, policies[cause], world.clock.now())
    world.assert_explanation_hides(world.own(), other)


def test_explain_hides_the_tenant_that_ranks_higher():
    world = Tenants()
    world.agent()
    own = world.own()
    own.start("t")
    world.assert_explanation_hides(own, world.other())


async def test_a_preempted_framework_does_not_learn_who_preempts_it():
    world = Tenants()
    agent, own = world.agent(resources="cpus:1;mem:32"), world.own()
    own.start("t")
    agent.report("t", TASK_RUNNING, own)
    other = world.other(SharedFramework)
    other.commit(other.claim("u", agent), precedence=5, preempt=True)
    world.assert_explanation_hides(own, other)
    assert_hidden([each for each in own.take() if each.type == Event.INVERSE_OFFERS], other)
    pages = {name: await world.reclaims(name) for name in ("ann", "guest")}
    assert [row["tasks"] for row in pages["ann"]["rows"]] == [["t"]]
    assert pages["guest"]["rows"] == []
    assert_hidden(pages["ann"], other)
    agent.take()
    world.advance(world.cluster.options.revocation_grace_s + 1)
    assert_hidden(agent.take(), other)


def test_plan_reclaim_does_not_name_the_claiming_tenant():
    world = Tenants(PlanAllocator)
    agent = world.agent(resources="cpus:2;mem:64")
    group = '[[group]]\nname = "all"\nslot = "cpus:1"'
    plan_world.apply(
        world, {"ads": "borrow = true", SECRET: "owned = 2, lend = true"}, tables=group
    )
    own = world.own()
    own.start("t1", "t2")
    for task_id in ("t1", "t2"):
        agent.report(task_id, TASK_RUNNING, own)
    other = world.other()
    plan_world.need(other, 2)
    events = []
    while not world.cluster.revocations.by_name and len(events) < 100:
        agent.pong()
        world.advance(1)
        events.append(own.take())
    assert_hidden(events, other)
    world.assert_explanation_hides(own, other)


def test_explain_hides_a_lender_that_reached_its_lend_limit():
    world = Tenants(PlanAllocator)
    world.agent(resources="cpus:4;mem:256")
    group = '[[group]]\nname = "all"\nslot = "cpus:1"'
    plan_world.apply(
        world,
        {"ads": "borrow = true", SECRET: "owned = 4, lend = true, lend_limit = 1"},
        tables=group,
    )
    own, other = world.own(), world.other()
    other.call(type=Call.SUPPRESS)
    plan_world.need(own, 4)
    own.start("t1")
    world.assert_explanation_hides(own, other)


@pytest.mark.parametrize("is_typed", [True, False])
@pytest.mark.parametrize(
    "message",
    [
        lambda name: Message("consumer ads has enough, and ", consumer_name(name), " has not"),
        lambda name: Message("the plan puts consumer ", consumer_name(f"{name}/."), " before ads"),
        lambda name: role_name("ads") + " now outranks " + role_name(name) + " by weight",
        lambda name: "for " + framework_name(f"{SECRET}'s", name) + ", which has too little",
        lambda name: "it's 'odd that " + reservation_name(name) + " starts in 1m",
    ],
)
def test_unknown_names_and_other_tenants_names_are_masked_identically(message, is_typed):
    world = Tenants()
    other, disclosure = world.other(), Disclosure(world.cluster, world.caller("ann"))
    texts = [message(name) for name in (SECRET, other.id, "unknown")]
    masked = {disclosure.text(each if is_typed else str(each)) for each in texts}
    assert len(masked) == 1
    assert_hidden(masked, other)


def test_visible_names_and_public_quotes_are_kept():
    world = Tenants()
    own, disclosure = world.own(), Disclosure(world.cluster, world.caller("ann"), ["ads"])
    names = framework_name("own", own.id) + " in " + role_name("ads")
    assert disclosure.text(Message("need 'train' of ", names)) == "need 'train' of " + names
    assert disclosure.text(str(names)) == names


def test_plain_text_that_a_framework_knows_is_shown_in_full_only_to_its_principal():
    world = Tenants()
    own, other = world.own(), world.other()
    disclosure = Disclosure(world.cluster, world.caller("ann"))
    assert disclosure.text(untyped("no user 'bob'", own.id)) == "no user 'bob'"
    assert disclosure.text(untyped("no user 'bob'", other.id)) == "no user (hidden)"


def test_explain_hides_the_names_in_a_plug_in_allocators_plain_text():
    class PlugIn(DrfAllocator):
        def explain(self, framework_id, view, now_s):
            return [Skip("held", f"kept in role {SECRET!r} for {other.id}")]

    world = Tenants(PlugIn)
    world.agent()
    own, other = world.own(), world.other()
    world.assert_explanation_hides(own, other)


def test_a_rescinded_offer_does_not_name_the_role_that_caused_it():
    world = Tenants()
    agent, own, other = world.agent(), world.own(), world.other()
    other.call(type=Call.SUPPRESS)
    world.advance(1)
    offer_id = next(iter(world.cluster.frameworks[own.id].offers))
    world.core.set_policy(SECRET, RolePolicy(agents=frozenset({agent.id})), world.clock.now())
    world.assert_explanation_hides(own, other)
    own.take()
    accept = Call.Accept(offer_ids=[{"value": offer_id}])
    own.call(type=Call.ACCEPT, accept=accept)
    assert SECRET not in str(own.take())


def test_a_commit_result_names_a_role_for_a_framework_that_may_view_it():
    world = Tenants()
    dedicated = world.agent()
    world.core.set_policy("ads", RolePolicy(agents=frozenset({dedicated.id})), world.clock.now())
    other = world.other(SharedFramework)
    result = other.commit(other.claim("a", dedicated))
    assert result.rejections[0].message == "the agent is dedicated to role 'ads'"


def test_the_cell_state_and_commit_results_hide_other_roles():
    world = Tenants()
    agent = world.agent(resources=f"cpus:4;mem:64;cpus({SECRET}):1;cpus(ads):2")
    dedicated = world.agent()
    world.core.set_policy(SECRET, RolePolicy(agents=frozenset({dedicated.id})), world.clock.now())
    other = world.other(SharedFramework)
    own = SharedFramework(world.login("ann"), role="ads")
    world.advance(1)
    assert SECRET in str(other.receive())
    updates = str(own.receive())
    assert (SECRET in updates, "ads" in updates) == (False, True)
    assert_hidden(own.commit(own.claim("a", dedicated), own.claim("b", agent, "cpus:9")), other)


def test_cell_watch_ends_at_once_when_permission_is_revoked():
    world = Tenants()
    world.agent()
    own = SharedFramework(world.login("ann"), role="ads")
    own.view()
    world.deny_all(Action.WATCH_CELL_STATE)
    world.core.acls_changed(world.clock.now())
    assert ["watch_cell_state" in each.message for each in own.refusals()] == [True]
    assert not world.cluster.transactions.watchers
