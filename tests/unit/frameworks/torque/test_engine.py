import pytest

from frameworks.torque.cluster import node_name, role_limit
from frameworks.torque.core.records import Size
from frameworks.torque.engine import ClusterInfo
from mesos_py import (
    TASK_DROPPED,
    TASK_FAILED,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    MesosPyError,
    Resources,
)
from mesos_py.v1.types_pb2 import Role
from tests.kit.torque.fakes import Scene


@pytest.fixture
def scene(tmp_path) -> Scene:
    return Scene(tmp_path)


def test_offers_are_declined_when_there_are_no_batch_jobs(scene):
    scene.offer()
    scene.round()
    assert not scene.cluster.wants
    assert scene.cluster.declined == ["offer-1"]
    assert scene.cluster.launched == []


def test_queued_job_launches_a_batch_node_of_matching_size(scene):
    scene.batch.submit("1", cpus=2, mem_mb=300)
    scene.round()
    assert scene.cluster.wants
    assert [str(need.resources) for need in scene.cluster.waiting] == ["cpus:2;mem:310"]
    scene.offer()
    scene.round()
    (task,) = scene.cluster.launched
    assert task.task_id.value == "a-n1"
    assert Resources.from_proto("task", task.resources) == Resources.of(cpus=2, mem=310)
    assert list(scene.book.nodes) == ["a-n1"]
    # The node is starting, so no more offers are needed.
    scene.round()
    assert not scene.cluster.wants
    assert scene.cluster.waiting == []


def test_batch_framework_revives_offers_when_a_job_needs_a_new_and_a_declined_offer(scene):
    """Send the second offer just after the first one was declined."""
    scene.batch.submit("1", nodes=2, cpus=2)
    scene.round()
    scene.offer("a", cpus=2)
    scene.round()
    scene.round(after_s=3.0)
    assert scene.cluster.declined == ["offer-1"]
    revived = scene.cluster.revived
    scene.offer("b", cpus=2)
    assert scene.cluster.revived == revived + 1
    scene.offer("a", cpus=2)
    assert scene.cluster.revived == revived + 1
    scene.round()
    assert [task.agent_id.value for task in scene.cluster.launched] == ["b", "a"]


@pytest.mark.parametrize(("cpus", "mem"), [(0.5, 4000), (1, 4000), (4, 305)])
def test_an_offer_that_fits_no_batch_node_is_declined_at_once(scene, cpus, mem):
    """Guard against holding it, which raises the dominant share and starves the job on a busy
    cluster.
    """
    scene.batch.submit("1", nodes=2, cpus=2, mem_mb=300)
    scene.round()
    scene.offer("a", cpus=2, mem=310)
    scene.offer("b", cpus=cpus, mem=mem)
    assert scene.cluster.declined == ["offer-2"]
    scene.round(after_s=3.0)
    # A useless offer does not trigger a revive for the expired one.
    revived = scene.cluster.revived
    scene.offer("c", cpus=cpus, mem=mem)
    assert scene.cluster.declined == ["offer-2", "offer-1", "offer-3"]
    assert scene.cluster.revived == revived


def test_a_smaller_batch_job_revives_offers_that_were_too_small(scene):
    scene.batch.submit("1", cpus=2)
    scene.round()
    scene.offer(cpus=1)
    revived = scene.cluster.revived
    scene.batch.submit("2", cpus=1)
    scene.round()
    assert scene.cluster.revived == revived + 1
    scene.offer(cpus=1)
    scene.round()
    assert len(scene.cluster.launched) == 1


def test_time_limited_offer_is_used_only_for_jobs_that_finish_in_time(scene):
    scene.batch.submit("1", walltime_s=600.0)
    scene.round()
    scene.offer(most_s=610)
    scene.round()
    assert scene.cluster.launched == []
    scene.offer(most_s=620)
    scene.round()
    assert scene.batch.lives == {"a-n1": 600.0}
    # Such offers are unusable if the batch server cannot enforce the deadline.
    scene.batch.keeps_time = False
    scene.batch.submit("2", cpus=3, walltime_s=1.0)
    scene.round()
    scene.offer(most_s=620)
    scene.round()
    assert len(scene.cluster.launched) == 1


def test_idle_batch_nodes_are_drained_before_they_are_killed(scene):
    name = scene.idle_node()
    scene.round(after_s=9.0)
    assert scene.batch.known[name].state == "up"
    scene.round(after_s=1.0)
    assert scene.batch.known[name].state == "draining"
    assert scene.cluster.killed == []
    scene.round()
    assert scene.cluster.killed == [name]
    scene.round()
    assert scene.cluster.killed == [name]
    scene.killed(name)
    scene.round()
    assert scene.batch.lost == [name]
    assert scene.book.nodes == {}
    assert scene.engine.view.nodes == []


def test_draining_batch_node_is_killed_only_after_its_job_ends(scene):
    name = scene.idle_node()
    scene.batch.submit("2")
    scene.batch.runs("2", name)
    scene.batch.change(name, state="draining")
    scene.round(after_s=60.0)
    assert scene.cluster.killed == []
    scene.batch.ends("2", name)
    scene.round()
    assert scene.cluster.killed == [name]


def test_draining_batch_node_is_resumed_for_a_new_job(scene):
    name = scene.node()
    scene.batch.runs("1", name)
    scene.batch.change(name, state="draining")
    scene.round()
    scene.batch.submit("2")
    scene.round()
    assert scene.batch.known[name].state == "up"
    assert scene.cluster.killed == []


def test_drain_is_reissued_if_the_batch_server_forgets_it(scene):
    name = scene.idle_node()
    scene.round(after_s=10.0)
    scene.batch.change(name, state="up")
    scene.round()
    assert scene.batch.known[name].state == "draining"


def test_node_needed_by_a_queued_job_is_not_drained(scene):
    name = scene.idle_node()
    scene.batch.submit("2")
    scene.round(after_s=60.0)
    assert scene.batch.known[name].state == "up"


def test_min_nodes_keeps_nodes_running_without_jobs(tmp_path):
    scene = Scene(tmp_path, min_nodes=2)
    scene.round()
    scene.offer("a")
    scene.offer("b")
    scene.round()
    assert len(scene.cluster.launched) >= 1
    for task in scene.cluster.launched:
        scene.batch.bring_up(task.task_id.value)
    for _ in range(3):
        scene.round(after_s=30.0)
    assert scene.cluster.killed == []


def test_batch_nodes_are_not_launched_beyond_the_guaranteed_share(scene):
    scene.cluster.share = Resources.of(cpus=1, mem=1000)
    scene.batch.submit("1", cpus=1)
    scene.batch.submit("2", cpus=1)
    scene.round()
    scene.offer()
    scene.round()
    assert [task.task_id.value for task in scene.cluster.launched] == ["a-n1"]
    assert "0 cpus and 890 MB of the guaranteed share are left" in scene.engine.view.waits_for


def test_no_batch_node_is_launched_without_a_guaranteed_share(scene):
    scene.cluster.share = Resources()
    scene.batch.submit("1")
    scene.round()
    scene.offer()
    scene.round()
    assert scene.cluster.launched == []
    assert "role * has none" in scene.engine.view.waits_for


def test_batch_status_explains_what_queued_jobs_are_waiting_for(scene):
    """Show the master's explanation for as long as a master is connected."""
    scene.batch.submit("1")
    scene.round()
    assert scene.engine.needs_cluster_info
    assert scene.engine.view.waits_for == "offers that are large enough"
    scene.engine.cluster_info = ClusterInfo(
        [Size(4, 4000)], None, ["role *: its limit of cpus:2 is reached"]
    )
    scene.round()
    assert scene.engine.view.waits_for == "role *: its limit of cpus:2 is reached"
    scene.engine.disconnected()
    scene.round()
    assert scene.engine.view.waits_for == "a connection to the master"
    assert not scene.engine.needs_cluster_info


def test_batch_framework_keeps_polling_cluster_info_while_a_job_is_infeasible(scene):
    scene.engine.cluster_info = ClusterInfo([Size(1, 4000)])
    scene.batch.submit("1", cpus=2)
    scene.round()
    assert list(scene.engine.view.never) == ["1"]
    assert scene.engine.needs_cluster_info


def role(name: str, **limits: float) -> Role:
    made = Role(name=name)
    for resource, amount in limits.items():
        made.policy.limits[resource].value = amount
    return made


@pytest.mark.parametrize(
    ("roles", "limit"),
    [
        ([role("a/b"), role("*", cpus=1), role("a/bc", cpus=1)], None),
        ([role("a/b", cpus=4.5, mem=100)], Size(4, 100)),
        ([role("a/b", cpus=4), role("a", cpus=3, mem=10)], Size(3, 10)),
    ],
)
def test_role_limit_includes_the_limits_of_ancestor_roles(roles, limit):
    assert role_limit("a/b", roles) == limit


def test_beyond_guarantee_option_launches_batch_nodes_without_a_guaranteed_share(tmp_path):
    scene = Scene(tmp_path, beyond_guarantee=True)
    scene.cluster.share = Resources()
    scene.batch.submit("1")
    scene.round()
    scene.offer()
    scene.round()
    assert len(scene.cluster.launched) == 1


def test_infeasible_batch_job_gets_a_comment_and_requests_no_offers(scene):
    scene.engine.cluster_info = ClusterInfo([Size(4, 4000)])
    scene.batch.submit("1", cpus=5)
    scene.round()
    assert not scene.cluster.wants
    why = "asks for 5 cpus on a node, the largest agent has 4"
    assert scene.batch.notes == {"1": f"mesos-py: {why}"}
    assert scene.engine.view.never == {"1": why}
    # A larger agent joins.
    scene.engine.cluster_info = ClusterInfo()
    scene.round()
    assert scene.batch.notes == {"1": ""}
    assert scene.cluster.wants


def test_batch_job_comments_written_by_others_are_preserved(scene):
    scene.batch.submit("1")
    scene.batch.tell("1", "ask me before you hold it")
    scene.round()
    assert scene.batch.notes == {"1": "ask me before you hold it"}


@pytest.mark.parametrize("state", [TASK_LOST, TASK_FAILED, TASK_DROPPED])
def test_batch_node_whose_task_terminated_is_removed_exactly_once(scene, state):
    name = scene.node()
    scene.batch.runs("1", name)
    scene.status(name, state)
    scene.status(name, state)
    scene.round()
    scene.round()
    assert scene.batch.lost == [name]
    assert scene.book.nodes == {}


def test_repeated_batch_node_failures_pause_launches(scene):
    scene.batch.submit("1")
    scene.round()
    for number in range(1, 30):
        scene.offer()
        scene.round()
        if len(scene.cluster.launched) == number:
            scene.status(f"a-n{number}", TASK_FAILED)
        else:
            break
    assert len(scene.cluster.launched) <= 3
    assert "repeated node failures" in scene.engine.view.waits_for
    assert not scene.cluster.wants


def test_batch_node_that_does_not_register_in_time_is_killed(scene):
    scene.batch.submit("1")
    scene.round()
    scene.offer()
    scene.round()
    scene.round(after_s=19.0)
    assert scene.cluster.killed == []
    scene.round(after_s=1.0)
    assert scene.cluster.killed == ["a-n1"]


def test_batch_node_that_stays_down_is_killed_after_a_timeout(scene):
    name = scene.node()
    scene.batch.change(name, state="down")
    scene.round()
    scene.round(after_s=19.0)
    assert scene.cluster.killed == []
    scene.round(after_s=1.0)
    assert scene.cluster.killed == [name]


def test_restarted_torque_wrapper_reconciles_and_keeps_existing_nodes(scene):
    name = scene.node()
    scene.batch.runs("1", name)
    scene.restart()
    assert scene.book.framework_id == "framework-1"
    # An implicit reconciliation, then an explicit one for each node.
    scene.round()
    assert scene.cluster.asked == [([], False), ([(name, "a")], True)]
    scene.status(name, TASK_RUNNING)
    scene.round()
    assert scene.batch.lost == []
    assert [view.phase for view in scene.engine.view.nodes] == ["serving"]
    # Node numbers are not reused.
    scene.batch.submit("2", cpus=3)
    scene.round()
    scene.offer("b")
    scene.round()
    assert [task.task_id.value for task in scene.cluster.launched] == ["b-n2"]


def test_recorded_batch_node_that_was_never_launched_is_forgotten_after_restart(scene):
    """Simulate a wrapper killed between writing the state file and launching."""
    scene.batch.submit("1")
    scene.round()
    scene.offer()
    scene.round()
    scene.restart()
    scene.round()
    scene.status("a-n1", TASK_LOST)
    scene.round()
    assert scene.book.nodes == {}
    assert scene.cluster.wants


def test_task_of_an_unknown_batch_node_is_killed(scene):
    scene.status("stray", TASK_RUNNING)
    assert scene.cluster.killed == ["stray"]
    scene.status("stray", TASK_KILLED)
    scene.round()


def test_batch_node_without_a_task_is_removed(scene):
    scene.batch.registered["old-n7"] = Size(1, 1)
    scene.batch.bring_up("old-n7")
    scene.round()
    assert scene.batch.lost == ["old-n7"]


def test_dead_batch_server_is_restarted_with_a_delay_between_tries(scene):
    scene.batch.is_alive = False
    scene.batch.broken = "no space left"
    scene.round()
    scene.round(after_s=0.1)
    assert scene.batch.starts == 1
    assert scene.engine.view.problem == "no space left"
    scene.batch.broken = ""
    scene.round(after_s=2.0)
    assert scene.batch.starts == 2
    scene.round()
    assert scene.engine.view.problem == ""


def test_unresponsive_batch_server_is_reported_but_not_restarted(scene):
    scene.batch.broken = "Unable to contact slurm controller"
    scene.round()
    assert scene.engine.view.problem == "Unable to contact slurm controller"
    assert scene.batch.starts == 0


def test_resubscribing_batch_framework_discards_held_offers(scene):
    scene.batch.submit("1")
    scene.round()
    scene.offer()
    scene.engine.subscribed("framework-1")
    scene.round()
    assert scene.cluster.launched == []
    assert scene.cluster.wants


@pytest.mark.parametrize("come_first", [True, False])
@pytest.mark.parametrize("after_s", [0.2, 3.0])
@pytest.mark.long
@pytest.mark.extended_except("3.0-True")
def test_crashing_batch_nodes_are_relaunched_with_exponential_backoff(scene, after_s, come_first):
    """Back off on any agent, even if the nodes register briefly before they fail."""
    scene.batch.submit("1")
    began_s = scene.now_s
    while scene.now_s < began_s + 300:
        scene.offer("abc"[len(scene.cluster.launched) % 3])
        before = len(scene.cluster.launched)
        scene.round(after_s)
        for task in scene.cluster.launched[before:]:
            if come_first:
                scene.batch.bring_up(task.task_id.value)
                scene.round(0.1)
            scene.status(task.task_id.value, TASK_FAILED)
    # At 0, 2, 6, 14, 30, 62, 126 s and then every 2 min.
    assert 7 <= len(scene.cluster.launched) <= 8


def test_corrupt_torque_state_file_is_an_error(scene):
    scene.path.write_text('{"framework_id": "x"')
    with pytest.raises(MesosPyError, match="is damaged"):
        scene.restart()


@pytest.mark.parametrize(
    ("hostname", "name"),
    [
        ("node7", "node7-n1"),
        ("Node7.example.org", "node7-n1"),
        ("127.0.1.1", "host-n1"),
        ("my_host--x.", "my-host-x-n1"),
        ("", "host-n1"),
        ("x" * 80, f"{'x' * 30}-n1"),
    ],
)
def test_node_name_is_derived_from_the_sanitized_hostname(hostname, name):
    assert node_name(hostname, 1) == name
