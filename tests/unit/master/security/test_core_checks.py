"""Checks in the master's core that a caller reaches only in unusual states."""

from types import SimpleNamespace

import pytest

from master.api.operator.visibility import Visibility
from master.console.cache import Cache
from master.console.pages import activity
from master.console.paging import Query
from master.core.roles.access import role_refusal
from master.core.state.cluster import Options
from master.core.state.disclosure import Disclosure
from master.core.state.transactions import TransactionLimits
from master.core.transactions import watch
from master.core.validation import permissions
from master.jobs import credentials
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.resources import conversions
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import JOB_LOGIN, Caller, Login, Policy
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import CommitResult
from mesos_py.v1.jobs_pb2 import Request
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.denials import caller_without, denying
from tests.kit.master import reserving
from tests.kit.master.core import FakeAgent, World
from tests.kit.master.reserving import amount, by
from tests.kit.master.secured import SecuredWorld
from tests.kit.master.transactions import SharedFramework


class OpenWorld(World):
    """A world whose links may do everything that `deny` has not named."""

    def __init__(self, options=None):
        super().__init__(options or Options(transactions=TransactionLimits(max_precedence=10)))
        self.caller = Caller(Policy())

    def link(self):
        link = super().link()
        self.core.link_opened(link, self.caller)
        return link

    def deny(self, *actions, on=()):
        """Change the policy, as the guard does just before it tells the core."""
        self.caller.policy.authorizer = denying(*actions, on=on)


@pytest.fixture
def world():
    return OpenWorld()


# --- Agents and owners ---------------------------------------------------------------------------


def test_agent_that_loses_its_permission_during_the_registry_write_is_refused():
    world = OpenWorld(Options(durable=True))
    agent = FakeAgent(world, "north", "cpus:1", {})
    agent.register()
    world.deny(Action.REGISTER_AGENTS)
    world.stored()
    assert (agent.orders(), world.cluster.agents) == (["REFUSED"], {})


@pytest.mark.parametrize(("user", "is_kept"), [("nobody", True), ("root", False)])
def test_container_without_an_owner_passes_only_to_a_principal_that_may_run_as_its_user(
    user, is_kept
):
    world = SecuredWorld()
    agent, framework = world.login("node").agent(), world.login("ann").framework()
    earlier = pb.FrameworkInfo(id=framework.info.id, name="f", user=user)
    task = agent.task("t", framework, pb.TASK_RUNNING, user=user)
    world.login("node")
    agent.register(frameworks=[earlier], tasks=[task])
    assert ("t" in world.cluster.frameworks[framework.id].tasks) == is_kept


def test_framework_without_an_owner_record_stays_with_the_principal_that_its_agent_reports():
    world = SecuredWorld()
    info = pb.FrameworkInfo(id={"value": "f1"}, name="f", user="nobody", principal="ann")
    agent = world.login("node").agent()
    agent.register(frameworks=[info], tasks=[agent.task("t", "f1", pb.TASK_RUNNING)])
    assert world.cluster.owners.get("f1") is None
    assert not permissions.authorize_takeover(world.cluster, world.caller("ann"), info)
    with pytest.raises(Forbidden, match="another principal owns this ID"):
        permissions.authorize_takeover(world.cluster, world.caller("bob"), info)


def test_framework_without_roles_needs_a_rule_for_every_role():
    permissions.authorize_roles(caller_without(), Action.REGISTER_FRAMEWORKS, [])
    caller = caller_without(Action.REGISTER_FRAMEWORKS)
    with pytest.raises(Forbidden):
        permissions.authorize_roles(caller, Action.REGISTER_FRAMEWORKS, [])


# --- Reservations and volumes --------------------------------------------------------------------


@pytest.mark.parametrize(
    "operation",
    [
        {"reserve": {"resources": [{"reservation": {"principal": "ann"}}]}},
        {"create": {"volumes": [{"disk": {"persistence": {"principal": "ann"}}}]}},
    ],
)
def test_operator_cannot_reserve_or_create_in_another_principals_name(operation):
    permissions.set_creator(pb.Offer.Operation(**operation), caller_without(principal="ann"))
    with pytest.raises(InvalidValue, match="does not match the authenticated principal"):
        permissions.set_creator(pb.Offer.Operation(**operation), caller_without(principal="eve"))


@pytest.mark.parametrize(
    ("operation", "action"),
    [
        (
            reserving.reserve(amount(by("b"), cpus=1), source=amount(by("a"), cpus=1)),
            Action.RESERVE_RESOURCES,
        ),
        (reserving.create(reserving.volume(by("b"), 1)), Action.CREATE_VOLUMES),
    ],
)
def test_moved_reservation_and_new_volume_need_their_permission_for_the_role(operation, action):
    change = conversions.conversion_of(operation)
    permissions.authorize_operation(caller_without(action, on=["a"]), operation, change)
    with pytest.raises(Forbidden, match=action):
        permissions.authorize_operation(caller_without(action, on=["b"]), operation, change)


@pytest.mark.parametrize("withdrawn", [(), (Action.REGISTER_FRAMEWORKS,)])
def test_offer_operation_needs_the_role_of_the_offer(world, withdrawn):
    agent, framework = world.agent(), world.framework(role="ads")
    offers = framework.offers()
    world.deny(*withdrawn)
    framework.accept(offers, [reserving.reserve(amount(by("ads"), cpus=1))])
    assert bool(reserving.ordered(agent)) == (not withdrawn)


# --- The job scheduler's frameworks --------------------------------------------------------------


def job_world(**options):
    world = OpenWorld(Options(**options))
    world.caller = Caller(Policy(), Login(None, JOB_LOGIN))
    return world


@pytest.mark.parametrize("needs_login", [False, True])
def test_job_without_an_owner_loses_its_role_once_frameworks_need_a_login(needs_login):
    world = job_world(authenticate_jobs=needs_login)
    assert isinstance(role_refusal(world.cluster, world.caller, "*"), Forbidden) == needs_login


def test_job_framework_whose_role_is_withdrawn_gets_no_cell_state():
    world = job_world()
    world.agent()
    world.deny(Action.REGISTER_FRAMEWORKS)
    framework = SharedFramework(world)
    assert Call.WATCH_CELL in [each.call for each in framework.refusals()]
    assert not world.cluster.transactions.watchers


def test_job_framework_regains_its_offers_when_it_drops_a_withdrawn_role():
    world = job_world()
    world.deny(Action.REGISTER_FRAMEWORKS, on=["old"])
    framework = world.framework(role="old")
    record = world.cluster.frameworks[framework.id]
    assert record.withdrawn_roles == {"old"}
    framework.info.role = "new"
    framework.call(type=Call.UPDATE_FRAMEWORK, update_framework={"framework_info": framework.info})
    assert (record.roles, record.withdrawn_roles) == (("new",), set())


def test_job_framework_without_an_owner_cannot_gain_a_role_through_an_update():
    world = job_world(authenticate_jobs=True)
    framework = world.framework(role="old")
    framework.info.role = "new"
    framework.call(type=Call.UPDATE_FRAMEWORK, update_framework={"framework_info": framework.info})
    assert world.cluster.frameworks[framework.id].withdrawn_roles == {"new"}


# --- The cell state ------------------------------------------------------------------------------


def test_watch_is_refused_at_once_without_watch_cell_state(world):
    world.deny(Action.WATCH_CELL_STATE)
    SharedFramework(world)
    assert not world.cluster.transactions.watchers


@pytest.mark.parametrize(("withdrawn", "limit"), [((), 10), ((Action.USE_PRECEDENCE,), 0)])
def test_snapshot_offers_precedence_only_with_use_precedence(world, withdrawn, limit):
    world.deny(*withdrawn)
    framework = SharedFramework(world)
    world.advance(1)
    assert dict(framework.receive()[0].snapshot.max_precedence) == {"*": limit}


@pytest.mark.parametrize("withdrawn", [(), (Action.WATCH_CELL_STATE,)])
def test_commit_result_carries_agent_rows_only_with_watch_cell_state(world, withdrawn):
    agent, framework = world.agent(), SharedFramework(world)
    framework.view()
    world.deny(*withdrawn)
    result = CommitResult()
    watch.attach_rows(world.cluster, world.cluster.frameworks[framework.id], [agent.id], result)
    assert bool(result.rows.agent_ids) == (not withdrawn)


@pytest.mark.parametrize(
    "action", [None, Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS, Action.VIEW_ROLES]
)
def test_cell_state_omits_exactly_what_the_watcher_may_not_view(world, action):
    agent, other = world.agent(resources="cpus:4;mem:64;cpus(secret):1"), SharedFramework(world)
    other.commit(other.claim("other-task", agent))
    world.deny(*filter(None, [action]))
    watcher = SharedFramework(world)
    world.advance(1)
    text = str(watcher.receive())
    assert ("other-task" in text) == (action in (None, Action.VIEW_ROLES))
    assert ("secret" in text) == (action is not Action.VIEW_ROLES)


# --- Explanations and reclaims -------------------------------------------------------------------


@pytest.mark.parametrize(
    ("action", "text"),
    [(Action.VIEW_ROLES, "role 'secret'"), (Action.VIEW_FRAMEWORKS, "framework 'f' (id)")],
)
def test_message_is_masked_for_a_caller_who_lacks_only_one_view_permission(world, action, text):
    assert Disclosure(world.cluster, caller_without()).text(text) == text
    assert Disclosure(world.cluster, caller_without(action)).text(text).endswith(" (hidden)")


async def explain(scene, role, *actions, on=()):
    call = op.Call(type=op.Call.EXPLAIN, explain={"role": role})
    return (await scene.operator.answer(call, caller_without(*actions, on=on))).explain.roles[0]


async def test_explanation_of_a_role_omits_its_hidden_frameworks(scene):
    assert scene.framework.id in str(await explain(scene, "secret-role"))
    text = str(await explain(scene, "secret-role", Action.VIEW_FRAMEWORKS))
    assert (scene.framework.id in text, "1 more frameworks are in it" in text) == (False, True)


async def test_explanation_of_a_role_omits_hidden_subroles_and_standings_of_ancestors(scene):
    parent, child = "secret-role", "secret-role/sub"
    scene.world.framework(role=child)
    assert child in str(await explain(scene, parent))
    assert child not in str(await explain(scene, parent, Action.VIEW_ROLES, on=[child]))
    for withdrawn, roles in (((), {parent, child}), ((Action.VIEW_ROLES,), {child})):
        found = await explain(scene, child, *withdrawn, on=[parent])
        assert {each.role for each in found.standings} == roles


@pytest.mark.parametrize(("withdrawn", "tasks"), [((), ["t"]), ((Action.VIEW_TASKS,), [])])
@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_reclaim_names_only_visible_tasks(world, withdrawn, tasks, is_forgotten):
    agent, victim = world.agent(resources="cpus:1;mem:32"), world.framework()
    victim.start("t")
    agent.report("t", pb.TASK_RUNNING, victim)
    claimant = SharedFramework(world)
    claimant.commit(claimant.claim("u", agent), precedence=5, preempt=True)
    if is_forgotten:
        victim.call(type=Call.TEARDOWN)
        world.cluster.completed_frameworks.clear()
    operator, view = SimpleNamespace(cluster=world.cluster), Visibility(caller_without(*withdrawn))
    page = await activity.reclaims(Query("reclaims", {}, operator, view, Cache()))
    assert [row["tasks"] for row in page["rows"]] == [tasks]


def test_job_token_is_refused_on_the_marathon_api():
    caller = Caller(Policy(), Login("ann", scope=1))
    credentials.check_path(caller, Request(path="/jobs/v1/submissions"))
    with pytest.raises(Forbidden):
        credentials.check_path(caller, Request(path="/v2/apps"))
