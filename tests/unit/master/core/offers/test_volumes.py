"""Persistent volumes of frameworks: operations on them, and tasks that use them."""

import pytest

from master.core.offers import resource_operations
from mesos_py.resources import Resources, conversions
from mesos_py.resources.reservation_keys import Reservation, key_of
from mesos_py.resources.vector import EMPTY
from mesos_py.resources.volume_info import Volume
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeAgent, World
from tests.kit.master.reserving import (
    Operation,
    amount,
    by,
    create,
    destroy,
    finished,
    grow,
    launch,
    ordered,
    reserve,
    shrink,
    statuses,
    tell,
    unreserve,
    volume,
)

ADS = by("ads", "alice")
DISK = amount(ADS, disk=100)


def mine(disk_mb=40, volume_id="v1", path="data", stack=ADS, **more):
    return volume(stack, disk_mb, volume_id, path, **{"principal": "alice", **more})


def of(messages):
    return Resources.from_proto("resources", messages)


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


@pytest.fixture
def agent(world):
    return world.agent(resources="cpus:4;mem:400;disk:200")


@pytest.fixture
def framework(world, agent):
    return world.framework(role="ads", principal="alice", failover_timeout=60)


def offered(framework):
    (offer,) = framework.offers()
    return offer


def using(world, agent, resources, task_id="t1", **fields):
    task = world.task(task_id, agent.id, **fields)
    task.ClearField("resources")
    task.resources.extend((resources + amount(mem=32)).to_proto())
    return task


# ---- What operations change ------------------------------------------------------------


def test_task_can_use_a_volume_reserved_and_created_in_the_same_call(world, agent, framework):
    task = using(world, agent, mine())
    framework.accept(
        [offered(framework)], [reserve(DISK), create(mine(), "op"), launch(task)], refuse_s=0
    )
    kinds = [order.info.type for order in ordered(agent)]
    assert kinds == [Operation.RESERVE, Operation.CREATE]
    ledger = world.cluster.ledger
    assert ledger.allocated(agent.id) == mine() + amount(mem=32)
    assert ledger.free(agent.id).contains(amount(ADS, disk=60))
    agent.report("t1", pb.TASK_FINISHED, framework)
    again = offered(framework)
    assert of(again.resources).contains(mine())


def test_destroy_turns_the_volume_back_into_reserved_disk(world, agent, framework):
    operations = [reserve(DISK), create(mine()), destroy(mine())]
    framework.accept([offered(framework)], operations, refuse_s=0)
    assert len(ordered(agent)) == 3
    assert world.cluster.agents[agent.id].total == DISK + amount(cpus=4, mem=400, disk=100)


def test_grow_and_shrink_change_the_volume_size(world, agent, framework):
    operations = [
        reserve(DISK),
        create(mine()),
        grow(mine(), amount(ADS, disk=20)),
        shrink(mine(60), 35),
    ]
    framework.accept([offered(framework)], operations, refuse_s=0)
    assert not framework.refusals()
    total = world.cluster.agents[agent.id].total
    assert total.contains(mine(25) + amount(ADS, disk=75))


def test_destroy_matches_a_volume_without_its_principal(world, agent, framework):
    operations = [reserve(DISK), create(mine()), destroy(mine(principal=None))]
    framework.accept([offered(framework)], operations, refuse_s=0)
    assert not framework.refusals()
    assert world.cluster.agents[agent.id].total.contains(DISK)


def test_destroy_matches_a_volume_with_a_different_container_path(world, agent, framework):
    operations = [reserve(DISK), create(mine()), destroy(mine(path="elsewhere"))]
    framework.accept([offered(framework)], operations, refuse_s=0)
    assert not framework.refusals()
    assert world.cluster.agents[agent.id].total.contains(DISK)


def test_volume_survives_teardown_and_is_offered_only_to_its_role(world, agent, framework):
    both = amount(ADS, cpus=1, mem=100, disk=100)
    framework.accept([offered(framework)], [reserve(both), create(mine())], refuse_s=0)
    other = world.framework("web", role="web")
    framework.call(type=sched.Call.TEARDOWN)
    assert world.cluster.ledger.total(agent.id).contains(mine())
    assert not of(offered(other).resources).has_reserved
    again = world.framework("next", role="ads")
    assert of(offered(again).resources).contains(mine())


def in_offer(offer):
    (shown,) = [each for each in offer.resources if each.HasField("disk")]
    return shown


def test_volume_is_offered_in_the_reservation_format_the_framework_supports(
    world, agent, framework
):
    framework.accept([offered(framework)], [reserve(DISK), create(mine())], refuse_s=0)
    older = in_offer(offered(framework))
    assert (older.role, older.reservation.principal) == ("ads", "alice")
    assert not older.reservations
    framework.call(type=sched.Call.TEARDOWN)
    refines = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.RESERVATION_REFINEMENT)
    newer = in_offer(offered(world.framework("n", role="ads", capabilities=[refines])))
    assert (newer.HasField("role"), newer.reservations[0].role) == (False, "ads")
    assert older.disk == newer.disk == mine().to_proto()[0].disk


def test_launch_and_destroy_accept_a_volume_in_the_legacy_format(world, agent, framework):
    framework.accept([offered(framework)], [reserve(DISK), create(mine())], refuse_s=0)
    offer = offered(framework)
    task = using(world, agent, EMPTY)
    task.resources.append(in_offer(offer))
    framework.accept([offer], [launch(task)], refuse_s=0)
    assert world.cluster.ledger.allocated(agent.id) == mine() + amount(mem=32)
    agent.report("t1", pb.TASK_FINISHED, framework)
    offer = offered(framework)
    operation = Operation(type=Operation.DESTROY)
    operation.destroy.volumes.append(in_offer(offer))
    framework.accept([offer], [operation], refuse_s=0)
    assert world.cluster.ledger.total(agent.id).contains(DISK)


def test_volume_can_be_created_on_statically_reserved_disk(world):
    agent = world.agent(resources="cpus:4;mem:400;disk(ads):50")
    framework = world.framework(role="ads", principal="alice")
    made = Resources.parse_reserved("disk(ads):50").renamed(
        lambda _: key_of("disk", (Reservation("ads"),), Volume("v1", "d", "alice"))
    )
    framework.accept([offered(framework)], [create(made)], refuse_s=0)
    assert world.cluster.agents[agent.id].total.contains(made)


def test_finished_create_volume_operation_is_reported_to_the_framework(world, agent, framework):
    framework.accept([offered(framework)], [reserve(DISK), create(mine(), "op")], refuse_s=0)
    (_, order) = ordered(agent)
    assert order.info.id.value == "op"
    finished(agent, order)
    (status,) = statuses(framework)
    assert (status.operation_id.value, status.state) == ("op", pb.OPERATION_FINISHED)


# ---- What is refused -------------------------------------------------------------------


def no_id():
    operation = create(mine())
    operation.create.volumes[0].disk.persistence.id = ""
    return operation


def of_role(role):
    operation = create(mine())
    operation.create.volumes[0].allocation_info.role = role
    return operation


@pytest.mark.parametrize(
    ("operation", "why"),
    [
        (create(amount(ADS, disk=10)), "is not a persistent volume"),
        (create(EMPTY), "create.volumes: '': must not be empty"),
        (Operation(type=Operation.DESTROY), "operations.destroy: '': is missing"),
        (Operation(type=Operation.SHRINK_VOLUME), "operations.shrink_volume: '': is missing"),
        (no_id(), "create.volumes.disk.persistence.id: '': must not be empty"),
        (create(mine(150)), "150 requested"),
        (
            create(mine(volume_id="old", path="x")),
            "create.volumes.disk.persistence.id: 'old': role",
        ),
        (create(mine(principal="bob")), "'bob': must be the framework's principal, 'alice'"),
        (create(mine(principal=None)), "'': must be the framework's principal, 'alice'"),
        (create(mine(read_only=True)), "create.volumes.disk.volume.mode: 'RO': must be RW"),
        (of_role("web"), "allocation_info.role: 'web': the offers are for ads"),
        (destroy(mine(volume_id="none")), "destroy.disk.persistence.id: 'none': the agent has no"),
        (destroy(mine(10, "old")), "'10': the volume old has 20 and cannot be split"),
        (grow(mine(20, "old"), amount(disk=5)), "must be disk with the same reservation"),
        (grow(mine(20, "old"), amount(ADS, disk=500)), "500 requested"),
        (grow(mine(25, "old"), amount(ADS, disk=5)), "'25': the volume old has 20"),
        (shrink(mine(20, "old"), 20), "20.0: must be less than the volume size, 20"),
        (shrink(mine(20, "old"), 0), "shrink_volume.subtract"),
        (shrink(mine(20, "old"), -1), "shrink_volume.subtract"),
        (unreserve(mine(20, "old")), "is a volume, which has to be destroyed first"),
        (reserve(mine(20, "old")), "is a volume, which has to be destroyed first"),
    ],
)
def test_invalid_volume_operation_fails_and_later_operations_still_run(
    world, agent, framework, operation, why
):
    old = [reserve(DISK), create(mine(20, "old"))]
    framework.accept([offered(framework)], old, refuse_s=0)
    before = world.cluster.ledger.total(agent.id)
    offer = offered(framework)
    operation.id.value = "op"
    agent.take()
    framework.accept([offer], [operation, launch(world.task("t1", agent.id))])
    (status,) = statuses(framework)
    assert (status.operation_id.value, status.state) == ("op", pb.OPERATION_ERROR)
    assert why in status.message
    assert agent.orders() == ["RUN_TASKS"]
    assert world.cluster.ledger.total(agent.id) == before


@pytest.mark.parametrize(
    "operation", [destroy(mine()), grow(mine(), amount(ADS, disk=10)), shrink(mine(), 10)]
)
def test_volume_in_use_cannot_be_destroyed_or_resized(world, agent, framework, operation):
    task = using(world, agent, mine())
    framework.accept(
        [offered(framework)], [reserve(DISK), create(mine()), launch(task)], refuse_s=0
    )
    operation.id.value = "op"
    framework.accept([offered(framework)], [operation])
    (status,) = statuses(framework)
    assert status.state == pb.OPERATION_ERROR
    assert "disk.persistence.id: 'v1': is in use" in status.message
    assert world.cluster.ledger.total(agent.id).contains(mine())


def test_volumes_count_against_the_agents_reservation_limit(monkeypatch, agent, framework):
    monkeypatch.setattr(resource_operations, "MAX_RESERVATIONS", 3)
    volumes = [create(mine(10, f"v{number}")) for number in range(3)]
    framework.accept([offered(framework)], [reserve(DISK), *volumes], refuse_s=0)
    (refusal,) = framework.refusals()
    assert "have 4 distinct reservations" in refusal.message
    assert len(ordered(agent)) == 3


def test_cost_of_many_volume_operations_in_one_call_is_linear(monkeypatch, world, agent, framework):
    """Keep a small call from blocking the master for seconds."""
    looked_at = []

    def counted(key, original=conversions._role_and_id):
        looked_at.append(key)
        return original(key)

    monkeypatch.setattr(conversions, "_role_and_id", counted)
    many = [mine(0.5, f"v{number}") for number in range(100)]
    framework.accept([offered(framework)], [reserve(DISK), *map(create, many)], refuse_s=0)
    framework.accept([offered(framework)], [shrink(each, 0.1) for each in many], refuse_s=0)
    assert not framework.refusals()
    assert len(ordered(agent)) == 201
    assert len(looked_at) < 10 * 100


@pytest.mark.parametrize(
    ("left", "was", "refused"),
    [
        (mine(40), mine(40), mine(40)),
        (mine(50), mine(40), EMPTY),
        (mine(30), mine(40), EMPTY),
        (mine(40), amount(ADS, disk=40), EMPTY),
        (amount(ADS, disk=20), amount(ADS, disk=60), amount(ADS, disk=20)),
    ],
)
def test_accept_filter_does_not_cover_a_new_or_resized_volume(left, was, refused):
    assert resource_operations.originally_offered(left, was) == refused


# ---- Tasks -----------------------------------------------------------------------------


@pytest.fixture
def stored(world, agent, framework):
    """Create a volume and return the offer that contains it."""
    framework.accept([offered(framework)], [reserve(DISK), create(mine())], refuse_s=0)
    agent.take()
    return offered(framework)


def test_task_chooses_the_container_path_of_its_volume(world, agent, framework, stored):
    framework.accept([stored], [launch(using(world, agent, mine(path="here")))])
    assert world.cluster.ledger.allocated(agent.id) == mine() + amount(mem=32)
    ((reported,),) = [event.run_tasks.tasks for event in agent.take()]
    (shown,) = [each for each in reported.resources if each.HasField("disk")]
    assert shown.disk.volume.container_path == "here"


@pytest.mark.parametrize(
    ("wanted", "why"),
    [
        (mine(20), "'v1': the volume of ads cannot be split, and has 40"),
        (mine(volume_id="v2"), "'v2': the volume of ads is not in the offers"),
        (mine() + mine(path="b"), "appears twice"),
        (mine(path="/data"), "'/data': must be relative"),
        (mine(read_only=True), "RO: is supported only for containers with an image"),
    ],
)
def test_task_with_an_invalid_volume_is_rejected(world, agent, framework, stored, wanted, why):
    framework.accept([stored], [launch(using(world, agent, wanted))])
    (update,) = framework.updates()
    assert (update.state, update.reason) == (pb.TASK_ERROR, pb.TaskStatus.REASON_TASK_INVALID)
    assert why in update.message.replace("'RO'", "RO")


@pytest.mark.parametrize("fields", [{"path": "/data"}, {"read_only": True}])
def test_image_container_allows_absolute_path_and_read_only_volumes(
    world, agent, framework, stored, fields
):
    task = using(world, agent, mine(**fields))
    task.container.type = pb.ContainerInfo.DOCKER
    task.container.docker.image = "busybox"
    framework.accept([stored], [launch(task)])
    assert not framework.updates()
    assert world.cluster.ledger.allocated(agent.id).contains(mine())


def test_second_task_using_the_same_volume_is_rejected(world, agent, framework, stored):
    tasks = [using(world, agent, mine(path=name), name) for name in ("t1", "t2")]
    framework.accept([stored], [launch(*tasks)])
    (update,) = framework.updates()
    assert (update.task_id.value, update.state) == ("t2", pb.TASK_ERROR)
    assert "is used by an earlier task of the call" in update.message


def with_executor(task, resources):
    task.ClearField("command")
    task.executor.executor_id.value = "e"
    task.executor.command.value = "run"
    task.executor.resources.extend(resources.to_proto())
    return task


def test_task_cannot_use_the_same_volume_as_its_executor(world, agent, framework, stored):
    task = with_executor(using(world, agent, mine()), mine(path="other"))
    framework.accept([stored], [launch(task)])
    (update,) = framework.updates()
    assert "the task has the same volume as its executor" in update.message
    assert not agent.orders()


def test_executor_can_use_a_volume(world, agent, framework, stored):
    task = with_executor(using(world, agent, EMPTY), mine(path="other"))
    framework.accept([stored], [launch(task)])
    assert not framework.updates()
    assert world.cluster.ledger.allocated(agent.id) == mine() + amount(mem=32)


def test_task_group_is_rejected_if_two_tasks_use_the_same_volume(world, agent, framework, stored):
    tasks = [using(world, agent, mine(path=name), name) for name in ("t1", "t2")]
    executor = pb.ExecutorInfo(type=pb.ExecutorInfo.DEFAULT)
    executor.executor_id.value = "g"
    executor.resources.extend(amount(cpus=0.1, mem=32, disk=10).to_proto())
    group = Operation.LaunchGroup(executor=executor, task_group=pb.TaskGroupInfo(tasks=tasks))
    framework.accept([stored], [Operation(type=Operation.LAUNCH_GROUP, launch_group=group)])
    updates = framework.updates()
    assert {update.state for update in updates} == {pb.TASK_ERROR}
    assert all("'v1'" in update.message for update in updates)
    assert world.cluster.ledger.allocated(agent.id) == EMPTY


# ---- Agents that come back ---------------------------------------------------------------


def test_recovered_task_is_matched_to_the_volume_on_its_agent(world):
    agent = FakeAgent(world, "host", "cpus:4;mem:400;disk:200", {})
    agent.info.id.value = "m-S1"
    info = pb.FrameworkInfo(name="f", user="root", roles=["ads"], failover_timeout=600)
    info.id.value = "m-F1"
    there = mine() + amount(ADS, disk=60)
    task = pb.Task(name="t", state=pb.TASK_RUNNING, allocation_role="ads")
    task.task_id.value, task.framework_id.value = "t1", "m-F1"
    task.resources.extend((mine(path="elsewhere") + amount(mem=32)).to_proto())
    executor = pb.ExecutorInfo()
    executor.executor_id.value, executor.framework_id.value = "e", "m-F1"
    agent.register([task], [executor], [info], reserved=there.to_proto())
    assert world.cluster.ledger.allocated(agent.id) == mine() + amount(mem=32)
    assert world.cluster.ledger.free(agent.id).contains(amount(ADS, disk=60))
    world.check()


def not_destroyed(agent, framework, offer, task, new):
    """Simulate an agent that skips both DESTROY and CREATE and runs the task on the old volume.

    Return the events that it receives on re-registration.
    """
    framework.accept([offer], [destroy(mine()), create(new), launch(task)], refuse_s=0)
    assert len(ordered(agent)) == 2
    agent.disconnect()
    item = pb.Task(task_id=task.task_id, agent_id=agent.info.id, state=pb.TASK_RUNNING)
    item.framework_id.value, item.name = framework.id, task.task_id.value
    item.resources.extend(task.resources)
    executors = []
    if task.HasField("executor"):
        task.executor.framework_id.value = framework.id
        item.executor_id.CopyFrom(task.executor.executor_id)
        executors = [task.executor]
    there = mine() + amount(ADS, disk=60)
    return agent.register(
        tasks=[item],
        executors=executors,
        frameworks=[framework.info],
        reserved=there.to_proto(),
    )


def test_task_uses_the_old_volume_if_the_agent_did_not_recreate_it(world, agent, framework, stored):
    new = mine(path="other")
    answers = not_destroyed(agent, framework, stored, using(world, agent, new), new)
    assert answers[0].type == agent_pb2.Event.REGISTERED
    task = world.cluster.frameworks[framework.id].tasks["t1"]
    assert task.resources == mine() + amount(mem=32)
    agent.report("t1", pb.TASK_FINISHED, framework.id)
    assert of(offered(framework).resources).contains(mine())


def test_executor_uses_the_old_volume_if_the_agent_did_not_recreate_it(
    world, agent, framework, stored
):
    new = mine(path="other")
    task = world.custom_task("t1")
    task.agent_id.CopyFrom(agent.info.id)
    task.executor.resources.extend(new.to_proto())
    answers = not_destroyed(agent, framework, stored, task, new)
    assert answers[0].type == agent_pb2.Event.REGISTERED
    (executor,) = world.cluster.frameworks[framework.id].executors.values()
    assert executor.resources.contains(mine())


def test_each_dropped_operation_is_reported_with_its_own_reason(world, agent, framework, stored):
    """Close the stream at the first dropped operation; the agent reports the rest when it
    re-registers.
    """
    new = mine(path="other")
    framework.accept([stored], [destroy(mine()), create(new, "c1")])
    first, second = ordered(agent)
    for each, why in ((first, "it is busy"), (second, "there is one")):
        each.latest_status.state, each.latest_status.message = pb.OPERATION_DROPPED, why
    tell(agent, first)
    assert agent.link in world.outbox.closed
    there = mine() + amount(ADS, disk=60)
    framework.take()
    agent.register(not_done=[first, second], reserved=there.to_proto())
    (reported,) = statuses(framework)
    assert (reported.operation_id.value, reported.state) == ("c1", pb.OPERATION_DROPPED)
    assert reported.message == "there is one"


def test_task_is_dropped_if_its_volume_never_reached_the_agent(world, agent):
    capability = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.PARTITION_AWARE)
    framework = world.framework(role="ads", principal="alice", capabilities=[capability])
    task = using(world, agent, mine())
    framework.accept([offered(framework)], [reserve(DISK), create(mine()), launch(task)])
    agent.disconnect()
    agent.register(reserved=DISK.to_proto())
    (update,) = framework.updates()
    assert (update.task_id.value, update.state) == ("t1", pb.TASK_DROPPED)
    assert world.cluster.ledger.total(agent.id).contains(DISK)
