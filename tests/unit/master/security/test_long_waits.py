"""What `doctor` says, and to whom, about a user who has long waited behind another."""

import shlex
from types import SimpleNamespace

import pytest

from mesos_py.allocation import Need, Queued
from mesos_py.cli import queue_text
from mesos_py.cli.commands.doctor import checks, facts
from mesos_py.cli.commands.resources import roles
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.operator_pb2 import Call
from mesos_py.version import VERSION
from tests.kit.denials import caller_without
from tests.kit.master.core import FakeFramework
from tests.kit.master.operator_service import Scene


class Lab(Scene):
    """An agent whose 4 CPUs Ann holds, while Bob waits."""

    def __init__(self, role="*", bobs_role=None, hours=13, cpus=1):
        super().__init__()
        world = self.world
        self.agent, self.ann = world.agent(), self.subscribe("ann", role)
        self.ann.launch(self.ann.offers()[0], world.task("train", cpus=4))
        self.agent.report("train", pb.TASK_RUNNING, self.ann)
        self.bob = self.subscribe("bob", bobs_role or role)
        need = Need(bobs_role or role, Resources.of(cpus=cpus))
        entry = Queued(self.bob.id, need, 1, world.clock.monotonic_s - hours * 3600, "waits")
        world.cluster.allocator.queue = lambda *_: [entry]

    def subscribe(self, user, role):
        framework = FakeFramework(self.world, pb.FrameworkInfo(name="f", user=user, role=role))
        framework.subscribe()
        return framework

    async def findings(self, caller=UNRESTRICTED):
        response = await self.service.answer(Call(type=Call.GET_QUEUE), caller)
        queue = queue_text.fetch(SimpleNamespace(queue=lambda: response.get_queue))
        cluster = facts.Cluster(blocked=queue["blocked"], queue_time_s=queue["time"])
        return [each for each in checks.check_cluster(cluster, VERSION, 0) if each.check == "queue"]


@pytest.mark.parametrize("role", ["*", "lab/vision"])
async def test_doctor_names_both_users_and_a_command_that_limits_the_holder(role):
    lab = Lab(role)
    world = lab.world
    world.core.set_policy(role, RolePolicy(user_limit={"mem": 2048_000}), world.clock.now())

    [finding] = await lab.findings()

    assert finding.message == (
        "bob holds nothing and has waited for 13 h behind ann, who holds 4 CPUs with a fair share "
        "of 2 CPUs"
    )
    words = shlex.split(finding.fix.split("`")[1])
    assert words[:4] == ["sudo", "mesos-py", "roles", "set"]
    options = roles.set_.make_context("set", words[4:]).params
    policy, fields = roles.changes_of(options)
    change = {"role": options["role"], "policy": policy, "fields": fields}
    await lab.ask(Call.UPDATE_ROLES, update_roles={"changes": [change]})
    assert world.cluster.policy(role).user_limit == {"cpus": 2000, "mem": 2048_000}

    lab.agent.report("train", pb.TASK_FINISHED, lab.ann)
    lab.bob.call(type="SUPPRESS")
    assert Resources.from_proto("offer", lab.ann.offers()[-1].resources).scalars["cpus"] == 2000


async def test_suggested_limit_leaves_room_for_the_waiting_job():
    [finding] = await Lab(cpus=3).findings()
    assert "--user-limit cpus:3`" in finding.fix


@pytest.mark.parametrize("how", [{"hours": 11}, {"cpus": 5}])
async def test_short_wait_or_work_that_fits_no_agent_is_not_reported(how):
    assert await Lab(**how).findings() == []


async def test_holder_within_a_guarantee_is_not_reported():
    lab = Lab("owners", "guests")
    policy = RolePolicy(guarantee={"cpus": 4000})
    lab.world.core.set_policy("owners", policy, lab.world.clock.now())
    assert await lab.findings() == []


async def test_user_who_holds_something_is_not_reported():
    lab = Lab(cpus=3)
    lab.world.agent(resources="cpus:1;mem:64")
    lab.bob.launch(lab.bob.offers()[-1], lab.world.task("small"))
    assert await lab.findings() == []


async def test_doctor_does_not_name_users_or_roles_that_the_caller_may_not_view():
    lab = Lab("secret", "guests")

    [finding] = await lab.findings(caller_without(Action.VIEW_FRAMEWORKS, on=["ann"]))

    assert "bob holds nothing and has waited for 13 h behind another user" in finding.message
    assert finding.fix.startswith("Ask an operator")
    assert await lab.findings(caller_without(Action.VIEW_FRAMEWORKS)) == []
