"""Explanations of why a framework or a pending task does or does not get resources."""

import pytest

from master.core import explain
from mesos_py.allocation import Skip
from mesos_py.constraints import hosts_only
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeFramework, World


@pytest.fixture
def world():
    return World()


def findings(framework):
    world = framework.world
    record = world.cluster.frameworks[framework.id]
    return explain.findings(world.cluster, record, world.clock.now())


def need(framework, text, name=""):
    wanted = pb.Request(resources=Resources.parse(text).to_proto())
    if name:
        wanted.name = name
    framework.call(type=sched.Call.REQUEST, request=sched.Call.Request(requests=[wanted]))


# ---- What never fits ---------------------------------------------------------------------


def test_explain_reports_a_resource_need_larger_than_any_agent(world):
    world.agent(resources="cpus:2;mem:100")
    world.agent(resources="cpus:1;mem:200")
    framework = world.framework()
    need(framework, "cpus:100")
    assert findings(framework)[0] == "it needs 100 CPUs, largest agent has 2"
    need(framework, "cpus:100;mem:1000;ports:[80-80];racks:{a}", "big")
    assert findings(framework)[0] == (
        "'big' needs 100 CPUs, largest agent has 2; 1000 MB of memory, largest agent has 200; "
        "ports:[80-80], no agent has it; racks:{a}, no agent has it"
    )


def test_explain_reports_a_resource_need_that_no_single_agent_can_satisfy(world):
    world.agent(resources="cpus:8;mem:100")
    world.agent(resources="cpus:1;mem:8000;ports:[80-80]")
    framework = world.framework()
    need(framework, "cpus:4;mem:4000;ports:[80-80]")
    assert findings(framework)[0] == (
        "it needs 4 CPUs, 3.9 GB, ports:[80-80]: no single agent has all of these"
    )


def test_explain_reports_that_no_agent_is_connected(world):
    framework = world.framework()
    need(framework, "cpus:1", "web")
    assert findings(framework)[0] == "'web' needs 1 CPU, and no agent is connected"


def test_explain_reports_no_connected_agent_if_the_only_agent_disconnects(world):
    world.agent().disconnect()
    framework = world.framework()
    need(framework, "cpus:1")
    assert "no agent is connected" in findings(framework)[0]


@pytest.mark.parametrize(("count", "words"), [(1, "the 1 agent"), (2, "the 2 agents")])
def test_explain_reports_a_constraint_that_no_agent_matches(world, count, words):
    for _ in range(count):
        world.agent()
    framework = FakeFramework(world, pb.FrameworkInfo(name="f", user="u"))
    only = sched.OfferConstraints(role_constraints={"*": hosts_only(["nowhere"])})
    framework.subscribe(offer_constraints=only)
    need(framework, "cpus:1")
    assert findings(framework)[0] == (
        f"it needs an agent with hostname equals nowhere, and none of {words} matches"
    )


# ---- What does not fit now ------------------------------------------------------------------


def test_explain_reports_a_resource_need_blocked_by_cpus_in_use(world):
    agent = world.agent(resources="cpus:4;mem:100")
    framework = world.framework()
    framework.start("t1", text="cpus:2.5;mem:10")
    need(framework, "cpus:4")
    assert findings(framework)[0] == "it needs 4 CPUs, and each agent has at most 1.5 CPUs free"
    agent.report("t1", pb.TASK_FINISHED, framework)
    assert "needs" not in findings(framework)[0]


def test_explain_reports_a_resource_need_blocked_by_ports_in_use(world):
    world.agent(resources="cpus:4;ports:[80-81]")
    framework = world.framework()
    framework.start("t1", text="cpus:1;ports:[80-80]")
    need(framework, "cpus:1;ports:[80-80]")
    assert findings(framework)[0] == (
        "it needs 1 CPU, ports:[80-80]: not free together on one agent now"
    )


def test_explain_reports_the_unanswered_offer_that_covers_a_resource_need(world):
    world.agent()
    framework = world.framework()
    framework.offers()
    need(framework, "cpus:4")
    before_cycle = findings(framework)[:2]
    world.settle()
    assert findings(framework)[:2] == before_cycle
    assert before_cycle[0].endswith("the framework has not used that room yet")
    assert before_cycle[1].startswith("it holds 1 offer that it has not answered")


# ---- How the framework stands ------------------------------------------------------------------


def test_explain_reports_that_a_disconnected_framework_gets_no_offers(world):
    framework = world.framework(failover_timeout=60.0)
    framework.disconnect()
    assert findings(framework) == [
        "the framework is not connected, so it is offered nothing",
        f"user {framework.info.user!r} holds 0.0% of the cluster",
        "it has never been sent an offer by this master",
    ]


def test_explain_reports_an_offer_due_in_the_next_cycle(world):
    framework = world.framework()
    world.agent()
    assert findings(framework)[0] == "an offer is due in the next allocation cycle"


def test_explain_reports_unanswered_offers_naming_at_most_five_hosts(world):
    for number in range(7):
        world.agent(f"host{number}")
    framework = world.framework()
    framework.offers()
    assert findings(framework)[0] == (
        "it holds 7 offers that it has not answered (host0, host1, host2, host3, host4 and others)"
    )


def test_explain_reports_the_age_of_the_last_offer(world):
    world.agent()
    framework = world.framework()
    framework.decline(*framework.offers())
    world.clock.advance(2.5)
    assert findings(framework)[-1] == "its last offer was sent 2.5 s ago; 1 in total"
    world.clock.wall_s -= 3600
    assert findings(framework)[-1] == "its last offer was sent 0.0 s ago; 1 in total"


def test_explain_reports_an_agent_filtered_by_the_frameworks_own_decline(world):
    world.agent("web1")
    framework = world.framework()
    framework.decline(*framework.offers(), refuse_s=3600)
    text = findings(framework)[0]
    assert text.startswith("web1: ")
    assert "(filtered)" in text


def test_explain_lists_at_most_20_reasons_for_skipped_agents():
    skips = [Skip("filtered", f"web{n}: declined", f"m-S{n}") for n in range(25)]
    found = explain._skip_findings(skips)
    assert found[0] == "web0: declined (filtered)"
    assert found[-1] == "5 more similar reasons"
    assert len(found) == 21


def test_explain_reports_running_tasks_and_no_unmet_needs():
    world = World()
    world.agent()
    framework = world.framework()
    framework.start("t1")
    found = explain.findings(
        world.cluster, world.cluster.frameworks[framework.id], world.clock.now()
    )
    assert found[0] == "1 task is running; the framework has declared no unmet needs"


# ---- Tasks -----------------------------------------------------------------------------------


def task_findings(framework, task_id="t1"):
    world = framework.world
    record = world.cluster.frameworks[framework.id]
    task = record.find(task_id) or record.completed_tasks[-1]
    return explain.task_findings(world.cluster, record, task)


def test_explain_reports_a_task_without_updates_as_staging(world):
    world.agent("web1")
    framework = world.framework()
    framework.start("t1")
    assert task_findings(framework) == ["task 't1' is STAGING on web1"]


def test_explain_reports_a_failed_task_with_its_reason_and_message(world):
    agent = world.agent("web1")
    framework = world.framework()
    framework.start("t1")
    agent.report(
        "t1",
        pb.TASK_FAILED,
        framework,
        reason=pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED,
        message="no such file",
    )
    assert task_findings(framework) == [
        "task 't1' is FAILED on web1",
        "REASON_CONTAINER_LAUNCH_FAILED: no such file",
    ]


def test_explain_shows_an_unknown_status_reason_as_a_number(world):
    agent = world.agent("web1")
    framework = world.framework()
    framework.start("t1")
    agent.report("t1", pb.TASK_FAILED, framework, reason=777)
    assert task_findings(framework)[1] == "777"


def test_explain_adds_no_finding_for_a_status_without_reason_or_message(world):
    agent = world.agent("web1")
    framework = world.framework()
    framework.start("t1")
    agent.report("t1", pb.TASK_RUNNING, framework)
    assert task_findings(framework) == ["task 't1' is RUNNING on web1"]


def test_explain_task_reports_a_disconnected_agent_and_framework(world):
    agent = world.agent("web1")
    framework = world.framework(failover_timeout=60.0)
    framework.start("t1")
    agent.disconnect()
    assert task_findings(framework)[1:] == ["its agent web1 is not connected"]
    framework.kill("t1")
    framework.disconnect()
    assert task_findings(framework) == [
        "task 't1' is STAGING on web1",
        "its agent web1 is not connected",
        "it will be killed when its agent reconnects",
        "its framework is not connected, so its status updates are pending",
    ]


def test_explain_reports_a_task_as_lost_after_its_agent_unregisters(world):
    agent = world.agent("web1")
    framework = world.framework(failover_timeout=60.0)
    framework.start("t1")
    agent.call(type=agent_pb2.Call.UNREGISTER)
    assert task_findings(framework) == [
        f"task 't1' is LOST on {agent.id}",
        "REASON_AGENT_REMOVED: agent removed: it unregistered",
    ]


# ---- Agents that do not answer ---------------------------------------------------------------


def test_explain_reports_disconnected_and_timed_out_agents_as_unreachable(world):
    agent = world.agent()
    framework = world.framework()
    agent.disconnect()
    assert any(
        text.endswith("the agent is disconnected (unreachable)") for text in findings(framework)
    )
    world.advance(world.cluster.options.agent_timeout_s + 1)
    host = agent.info.hostname
    assert f"1 agent ({host}) cannot be reached (unreachable)" in findings(framework)
    agent.register()
    assert not any("(unreachable)" in text for text in findings(framework))


def test_explain_omits_a_resource_need_that_running_tasks_cover(world):
    world.agent(resources="cpus:1;mem:32")
    framework = world.framework()
    framework.start("t1")
    need(framework, "cpus:1;mem:32")
    assert findings(framework)[0].startswith("1 task is running")
