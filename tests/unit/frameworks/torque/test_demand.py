"""Declared needs, reservations and node deadlines of the batch framework."""

import json

from frameworks.torque.core.records import Size
from frameworks.torque.engine import ClusterInfo
from mesos_py import TASK_RUNNING, Offer, Resources
from tests.kit.torque.fakes import Scene


def declared(scene):
    scene.round()
    return [(need.resources.scalar("cpus"), need.count, need.gang) for need in scene.cluster.needs]


def test_batch_job_requests_its_missing_nodes_as_a_gang(tmp_path):
    scene = Scene(tmp_path)
    scene.idle_node()
    assert declared(scene) == []
    scene.batch.submit("2", nodes=3)
    assert declared(scene) == [(1, 1, False), (1, 2, True)]


def test_batch_resource_needs_stay_within_the_share_and_the_node_limit(tmp_path):
    scene = Scene(tmp_path)
    scene.cluster.share = Resources.of(cpus=7, mem=10_000)
    scene.batch.submit("1", nodes=2, cpus=2)
    scene.batch.submit("2", nodes=2, cpus=2)
    scene.batch.submit("3", count=9)
    assert declared(scene) == [(2, 2, True), (1, 2, False)]


def test_batch_job_slots_that_may_share_nodes_are_requested_as_fewer_larger_nodes(tmp_path):
    scene = Scene(tmp_path)
    scene.batch.submit("1", nodes=8, packable=True)
    assert declared(scene) == [(2, 4, True)]


def test_one_node_per_agent_mode_requests_only_agents_without_a_batch_node(tmp_path):
    scene = Scene(tmp_path, one_per_agent=True)
    scene.batch.runs("1", scene.node())
    scene.batch.submit("2", nodes=2)
    scene.round()
    need = scene.cluster.needs[-1]
    assert (need.count, need.per_agent, need.avoid) == (2, 1, {"a"})


def offer(scene, resources):
    made = Offer(hostname="a", resources=Resources.parse_reserved(resources).to_proto())
    made.id.value = made.agent_id.value = "a"
    scene.engine.offered([made], scene.now_s)
    scene.round()


def test_batch_nodes_use_reserved_resources_first_without_consuming_the_share(tmp_path):
    scene = Scene(tmp_path)
    scene.share = scene.cluster.share = Resources.of(cpus=2, mem=1000)
    scene.engine.cluster_info = ClusterInfo(reserved=Size(2, 0))
    scene.batch.submit("1", cpus=3, mem_mb=100)
    scene.round()
    offer(scene, "cpus(edge):2;cpus:8;mem:4000")
    (task,) = scene.cluster.launched
    taken = Resources.from_proto("task", task.resources)
    assert taken == Resources.parse_reserved("cpus(edge):2;cpus:1;mem:110")
    # One CPU of the share is left, even after the wrapper restarts.
    scene.restart()
    scene.batch.submit("2", count=2, mem_mb=100)
    scene.round()
    offer(scene, "cpus:7;mem:3000")
    (task,) = scene.cluster.launched
    assert Resources.from_proto("task", task.resources).scalar("cpus") == 1


def test_batch_job_that_would_outlast_a_nodes_deadline_gets_a_new_node(tmp_path):
    scene = Scene(tmp_path)
    scene.batch.submit("1", walltime_s=60.0)
    scene.round()
    scene.offer(most_s=620)
    scene.round()
    scene.batch.bring_up("a-n1")
    scene.batch.ends("1", "a-n1")
    assert json.loads(scene.path.read_text())["format"] == 2
    scene.restart()
    scene.status("a-n1", TASK_RUNNING)
    scene.batch.submit("2", walltime_s=3600.0)
    assert declared(scene) == [(1, 1, False), (1, 1, False)]
    scene.offer("b")
    scene.round()
    assert [task.agent_id.value for task in scene.cluster.launched] == ["b"]
    # A short job still uses the first node.
    scene.batch.submit("3", walltime_s=60.0)
    scene.round()
    assert not scene.cluster.wants
