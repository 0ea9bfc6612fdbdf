"""Recovery of the agent core from its checkpoint after kill -9, including corrupt records."""

import pytest

from agent.core.recovery import Record, agent_record, require_compatible
from agent.core.state.journal import AGENT_KEY, Kind
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    FRAMEWORK,
    AgentWorld,
    agent_info,
    command,
    executor_info,
    for_executor,
    framework_info,
    status,
)

CONTAINER, TASK, UPDATE = Kind.CONTAINER, Kind.TASK, Kind.UPDATE


@pytest.fixture
def world() -> AgentWorld:
    return AgentWorld()


def registered(world: AgentWorld) -> agent_pb2.Call.Register:
    return world.core.register_call("v", 1).register


def keys(world: AgentWorld, kind: Kind) -> list[tuple[Kind, tuple[str, ...]]]:
    return [each for each in world.records if each[0] is kind]


# ---- Nothing is forgotten -------------------------------------------------------------


def test_an_agent_that_never_registered_has_nothing_to_restore():
    world = AgentWorld(registered=False)
    restored = world.restart()
    assert restored.info is None
    assert world.core.state.agent_id == ""


def test_agent_keeps_its_id_after_a_restart(world):
    restored = world.restart()
    assert restored.info.id.value == registered(world).agent_info.id.value == "A1"


def test_running_task_is_recovered_with_its_pid(world):
    world.run(command("t"))
    world.started("t", pid=77)
    world.acknowledge_all("t")
    world.restart()
    [container] = world.core.saved_containers()
    assert (container.executor_id, container.pid) == ("t", 77)
    assert container.resources == Resources.of(cpus=1)
    [task] = registered(world).tasks
    assert (task.task_id.value, task.state) == ("t", pb.TASK_RUNNING)
    assert task.allocation_role == "*"
    assert registered(world).frameworks == [world.framework]
    assert world.effects == []


def test_task_that_exited_during_downtime_is_reported_once_with_its_status(world):
    world.run(command("t"))
    world.started("t")
    world.acknowledge_all("t")
    world.restart()
    world.register()
    world.ended("t", status=3 << 8)
    assert world.states("t") == ["FAILED"]
    assert world.last("t").exit_status.exit_code == 3
    world.acknowledge("t")
    assert world.records.keys() <= {(Kind.AGENT, AGENT_KEY), (Kind.FRAMEWORK, (FRAMEWORK,))}
    world.restart()
    world.register()
    assert world.updates("t") == []


def test_unacknowledged_updates_are_sent_again_in_order(world):
    world.run(command("t"))
    world.started("t")
    world.ended("t")
    world.restart()
    assert world.updates("t") == []
    world.register()
    assert world.states("t") == ["STARTING"]
    world.acknowledge_all("t")
    assert world.states("t") == ["STARTING", "RUNNING", "FINISHED"]


def test_acknowledged_update_is_not_resent_after_a_restart(world):
    world.run(command("t"))
    world.acknowledge("t")
    world.started("t")
    world.restart()
    world.register()
    assert world.states("t") == ["RUNNING"]


def test_resent_update_keeps_its_uuid_after_a_restart(world):
    world.run(command("t"))
    uuid = world.last("t").uuid
    world.restart()
    world.register()
    assert world.last("t").uuid == uuid


def test_duplicate_launch_after_a_restart_does_not_rerun_the_task(world):
    world.run(command("t"))
    world.restart()
    world.register()
    world.run(command("t"))
    assert world.specs() == []
    assert "task is here already" in world.drops()


def test_task_that_started_during_agent_downtime_is_reported_as_running(world):
    world.run(command("t"))
    world.restart()
    world.register()
    world.started("t", pid=5)
    world.acknowledge_all("t")
    assert world.states("t") == ["STARTING", "RUNNING"]
    assert world.last("t").container_status.executor_pid == 5


def test_task_never_started_before_the_restart_fails_with_a_message(world):
    world.run(command("t"))
    world.restart()
    world.register()
    world.failed("t", "the agent was started anew before it was started")
    world.acknowledge_all("t")
    assert world.states("t") == ["STARTING", "FAILED"]
    assert "started anew" in world.last("t").message


def test_kill_resumes_with_the_remaining_grace_after_a_restart(world):
    """Resend SIGTERM, because it may not have been sent before the crash."""
    world.run(command("t", grace_s=60))
    world.started("t")
    world.kill("t")
    container = world.container("t")
    world.advance(20)
    world.restart(executor_shutdown_grace_s=5.0)
    assert world.kills() == [(container, "TERM")]
    world.advance(39.9)
    assert world.kills() == [(container, "TERM")]
    world.advance(0.2)
    assert world.kills() == [(container, "TERM"), (container, "KILL")]
    world.register()
    world.ended("t", status=9)
    world.acknowledge_all("t")
    assert world.states("t")[-1] == "KILLED"


@pytest.mark.parametrize("step_s", [3600.0, -3600.0])
def test_wall_clock_step_across_a_restart_does_not_shift_deadlines(world, step_s):
    dying, limited = command("dying", grace_s=60), command("limited")
    limited.max_completion_time.nanoseconds = 100 * 10**9
    for task in (dying, limited):
        world.run(task)
        world.started(task.task_id.value)
    world.kill("dying")
    killed, ended = world.container("dying"), world.container("limited")
    world.clock.wall_s += step_s
    world.restart()
    assert world.kills() == [(killed, "TERM")]
    world.advance(59)
    assert world.kills() == [(killed, "TERM")]
    world.advance(2)
    assert world.kills() == [(killed, "TERM"), (killed, "KILL")]
    world.advance(38)
    assert len(world.kills()) == 2
    world.advance(2)
    assert world.kills()[2:] == [(ended, "KILL")]


def test_immediate_kill_is_repeated_after_an_agent_restart(world):
    world.run(command("t"))
    world.started("t")
    world.kill("t", grace_s=0)
    container = world.container("t")
    world.restart()
    assert world.kills() == [(container, "KILL")]


def test_container_limitation_reason_survives_an_agent_restart(world):
    world.run(command("t"))
    world.started("t")
    limitation = pb.TaskResourceLimitation(resources=Resources.of(mem=64).to_proto())
    reason = pb.TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY
    container = world.container("t")
    now = world.clock.now()
    world.core.on_container_limited(container, reason, "too much", limitation, now)
    world.collect()
    world.restart()
    world.register()
    world.ended("t", status=9)
    world.acknowledge_all("t")
    last = world.last("t")
    assert (last.state, last.reason, last.message) == (pb.TASK_FAILED, reason, "too much")
    assert last.limitation == limitation


def test_max_completion_time_counts_from_the_launch_across_a_restart(world):
    task = command("t")
    task.max_completion_time.nanoseconds = 100 * 10**9
    world.run(task)
    world.started("t")
    world.advance(60)
    world.restart()
    world.register()
    world.advance(39)
    assert world.kills() == []
    world.advance(2)
    assert [number for _, number in world.kills()] == ["KILL"]


def test_removed_framework_stays_removed_after_a_restart(world):
    world.run(command("t"))
    world.started("t")
    world.acknowledge_all("t")
    world.shut_down_framework()
    world.restart()
    world.register()
    world.ended("t", status=15)
    [update] = world.updates("t")
    assert not update.status.uuid


# ---- Damage -----------------------------------------------------------------------------


def test_task_with_a_corrupt_record_is_killed_and_others_keep_running(world):
    world.run(command("a"), command("b"))
    world.started("a")
    world.started("b")
    container = world.container("a")
    [damaged] = [each for each in keys(world, TASK) if each[1][1] == "a"]
    restored = world.restart(damaged=[damaged])
    assert len(restored.damaged) == 1
    assert world.kills() == [(container, "KILL")]
    world.register()
    world.ended("a", status=9)
    world.acknowledge_all("a")
    assert world.states("a")[-1] == "FAILED"
    assert "damaged" in world.last("a").message
    assert [task.task_id.value for task in registered(world).tasks] == ["b"]


def test_task_with_a_corrupt_container_record_is_killed_then_failed(world):
    world.run(command("a"))
    world.started("a")
    world.acknowledge_all("a")
    container = world.container("a")
    world.restart(damaged=keys(world, CONTAINER))
    world.register()
    assert world.kills() == [(container, "KILL")]
    assert world.states("a") == []
    world.ended("a", status=9)
    assert world.states("a") == ["FAILED"]


def test_task_with_all_records_corrupt_is_reported_as_lost(world):
    world.run(command("a"))
    world.restart(damaged=[*keys(world, TASK), *keys(world, CONTAINER), *keys(world, UPDATE)])
    world.register()
    assert world.states("a") == ["LOST"]
    world.acknowledge("a")
    assert not keys(world, TASK)


def test_executor_task_with_a_corrupt_record_is_killed_via_its_executor(world):
    world.run(for_executor("a"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("a", pb.TASK_RUNNING))
    world.restart(damaged=keys(world, TASK))
    world.subscribe("ex")
    assert world.executor_event_types("ex") == ["SUBSCRIBED", "KILL"]


def test_corrupt_terminal_update_is_regenerated(world):
    world.run(command("a"))
    world.started("a")
    world.acknowledge_all("a")
    world.ended("a")
    world.restart(damaged=keys(world, UPDATE))
    world.register()
    assert world.states("a") == ["FINISHED"]
    assert "damaged" in world.last("a").message


def test_corrupt_framework_record_loses_no_task(world):
    world.run(command("a"))
    world.started("a")
    world.restart(damaged=keys(world, Kind.FRAMEWORK))
    assert [task.task_id.value for task in registered(world).tasks] == ["a"]


def test_corrupt_agent_record_prevents_recovery(world):
    with pytest.raises(InvalidValue, match="agent record"):
        world.restart(damaged=[(Kind.AGENT, AGENT_KEY)])


def test_unparsable_agent_record_is_rejected_with_a_recover_hint():
    with pytest.raises(InvalidValue, match="--recover"):
        agent_record([Record(Kind.AGENT, AGENT_KEY, b"\xff\xff")])


# ---- Another boot, other flags -----------------------------------------------------------


@pytest.mark.parametrize("aware", [False, True])
def test_tasks_are_lost_or_gone_with_a_reboot_message_after_a_reboot(aware):
    world = AgentWorld()
    if aware:
        world.framework = framework_info(CAPABILITY.PARTITION_AWARE)
    world.run(command("t"))
    world.started("t")
    world.acknowledge_all("t")
    world.restart()
    world.core.on_rebooted(world.clock.now())
    world.register()
    last = world.last("t")
    assert world.states("t") == ["GONE" if aware else "LOST"]
    assert last.reason == pb.TaskStatus.REASON_AGENT_RESTARTED
    assert "was rebooted" in last.message
    assert not keys(world, CONTAINER)


def changed(**fields) -> pb.AgentInfo:
    info = agent_info()
    info.MergeFrom(pb.AgentInfo(**fields))
    return info


def saved(world: AgentWorld):
    world.run(command("t", cpus=6))
    return world.core.saved_containers()


def test_agent_restart_with_an_added_attribute_is_accepted(world):
    attribute = pb.Attribute(name="rack", type=pb.Value.TEXT, text=pb.Value.Text(value="r1"))
    more = changed(attributes=[attribute])
    require_compatible(agent_info(), more, saved(world))


def test_agent_restart_with_fewer_resources_is_accepted_if_running_tasks_fit(world):
    less = agent_info()
    del less.resources[:]
    less.resources.extend(Resources.of(cpus=6, mem=10).to_proto())
    require_compatible(agent_info(), less, saved(world))


def test_agent_restart_with_too_few_resources_for_running_tasks_is_rejected(world):
    less = agent_info()
    del less.resources[:]
    less.resources.extend(Resources.of(cpus=5, mem=1024).to_proto())
    with pytest.raises(InvalidValue, match=r"running tasks hold 6 of cpus, and 5 would be"):
        require_compatible(agent_info(), less, saved(world))
    require_compatible(agent_info(), less, [])


def test_attributes_cannot_change_or_be_removed_while_tasks_run(world):
    def rack(value):
        text = pb.Value.Text(value=value)
        return changed(attributes=[pb.Attribute(name="rack", type=pb.Value.TEXT, text=text)])

    for new in (rack("r2"), agent_info()):
        with pytest.raises(InvalidValue, match=r"attributes.*rack"):
            require_compatible(rack("r1"), new, saved(AgentWorld()))
        require_compatible(rack("r1"), new, [])


def test_changed_hostname_is_rejected_with_a_recover_cleanup_hint(world):
    other = agent_info()
    other.hostname = "elsewhere"
    with pytest.raises(InvalidValue, match=r"was 'host'.*--recover cleanup"):
        require_compatible(agent_info(), other, [])


# ---- What is written --------------------------------------------------------------------


def test_agent_step_without_state_changes_writes_no_checkpoint_records(world):
    world.collect()
    world.core.on_executor_message((FRAMEWORK, "nobody"), b"")
    assert world.core.take_changes() == []


def test_records_of_finished_tasks_and_executors_are_deleted(world):
    world.run(command("t"), for_executor("a", executor_info("ex")))
    world.started("t")
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("a", pb.TASK_FINISHED))
    world.shut_down_executor("ex")
    world.ended("ex")
    world.ended("t")
    world.acknowledge_all("t")
    world.acknowledge_all("a")
    assert {kind for kind, _ in world.records} <= {Kind.AGENT, Kind.FRAMEWORK}


def test_corrupt_update_record_does_not_affect_later_updates(world):
    world.run(command("t"))
    world.acknowledge("t")
    world.started("t")
    first = min(keys(world, UPDATE))
    world.restart(damaged=[first])
    world.register()
    world.ended("t")
    assert len(keys(world, UPDATE)) == 2
    world.acknowledge_all("t")
    assert world.states("t") == ["RUNNING", "FINISHED"]
    assert not keys(world, UPDATE)
