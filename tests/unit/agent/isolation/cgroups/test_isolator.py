"""The cgroups isolator on fake hierarchies: container lifecycle, orphans and OOM kills."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.isolation.base import Recovered
from agent.isolation.cgroups.isolator import CgroupIsolator
from agent.isolation.cgroups.teardown import CgroupKiller
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.cgroup_tree import FakeTree, container, facts

pytestmark = pytest.mark.long

OOM = {
    1: ("memory", "memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill {}\n"),
    2: ("unified", "memory.events", "max 1\noom 1\noom_kill {}\n"),
}


@pytest.fixture(params=[1, 2])
def version(request):
    return request.param


@pytest.fixture
def tree(tmp_path: Path) -> FakeTree:
    return FakeTree(tmp_path)


def isolator(tree: FakeTree, version: int, agent_id: str = "agent-S0") -> CgroupIsolator:
    layout = tree.v1(agent_id=agent_id) if version == 1 else tree.v2(agent_id=agent_id)
    made = CgroupIsolator(facts(agent_id=agent_id), layout=layout)
    made.killer = CgroupKiller(version, tree.kill, timeout_s=0.01)
    made._is_dying = lambda pid: pid in tree.dying
    return made


def recovered(container_id: str, pid: int = 7) -> Recovered:
    return Recovered(container_id, "f", "e", pid, Resources.of(cpus=1, mem=64), None)


def kernel_kills(tree: FakeTree, version: int, how_many: int, container_id: str = "c1") -> None:
    hierarchy, name, text = OOM[version]
    path = tree.root / hierarchy / "mesos_py" / "agent-S0" / container_id / name
    path.write_text(text.format(how_many))


def test_final_usage_has_the_cpu_time_memory_peak_and_oom_kills(tree, version):
    made = isolator(tree, version)
    made.prepare(container())
    kernel_kills(tree, version, 1)
    files = {
        1: [
            ("cpuacct", "cpuacct.usage_user", "2000000000"),
            ("cpuacct", "cpuacct.usage_sys", "3000000000"),
            ("memory", "memory.max_usage_in_bytes", "4096"),
        ],
        2: [
            ("unified", "cpu.stat", "user_usec 2000000\nsystem_usec 3000000"),
            ("unified", "memory.peak", "4096"),
        ],
    }
    for hierarchy, name, text in files[version]:
        (tree.root / hierarchy / "mesos_py" / "agent-S0" / "c1" / name).write_text(text)
    assert made.final_usage("c1") == {
        "cpu_user_seconds": 2,
        "cpu_system_seconds": 3,
        "memory_peak_bytes": 4096,
        "memory_oom_kills": 1,
    }


def test_isolator_prepare_returns_one_cgroup_to_enter_per_hierarchy(tree, version):
    made = isolator(tree, version)
    enter = made.prepare(container()).enter
    assert len(enter) == len(set(enter)) == {1: 7, 2: 1}[version]
    name = {1: "/tasks", 2: "/cgroup.procs"}[version]
    assert all(file.endswith(name) and "/agent-S0/" in file for file in enter)


def test_process_joining_a_container_enters_its_cgroups(tree, version):
    made = isolator(tree, version)
    enter = made.prepare(container()).enter
    assert made.join("c1", 7).enter == enter
    again = isolator(tree, version)
    again.recover([recovered("c1")])
    assert again.join("c1", 7).enter == enter


def test_isolator_teardown_and_cleanup_kill_all_processes_and_remove_all_cgroups(tree, version):
    made = isolator(tree, version)
    tree.enter(7, *made.prepare(container()).enter)
    made.isolate("c1", 7)
    assert made.usage("c1")["memory_limit_bytes"] == 64 * 1024**2
    assert made.end("c1") is None
    assert tree.killed == [7]
    made.cleanup("c1")
    made.close()
    assert tree.groups() == []


def test_cgroup_teardown_and_cleanup_are_idempotent_and_accept_unknown_containers(tree, version):
    made = isolator(tree, version)
    made.prepare(container())
    for container_id in ("c1", "c1", "never"):
        assert made.end(container_id) is None
        made.cleanup(container_id)


def test_cgroup_teardown_raises_while_a_process_hangs_and_succeeds_later(tree, version):
    made = isolator(tree, version)
    tree.enter(7, *made.prepare(container()).enter)
    tree.immortal.add(7)
    with pytest.raises(Unavailable, match="did not exit: 7"):
        made.end("c1")
    tree.immortal.clear()
    assert made.end("c1") is None


@pytest.mark.parametrize("container_id", ["", "..", "a/b"])
def test_container_id_that_is_not_a_valid_cgroup_name_is_rejected(tree, container_id):
    with pytest.raises(InvalidValue, match="container_id"):
        isolator(tree, 1).prepare(container(container_id))


def test_label_that_needs_a_missing_cgroup_controller_is_rejected(tree):
    tree.v2_controllers = ("cpu", "memory")
    made = isolator(tree, 2)
    with pytest.raises(InvalidValue, match=r"labels.mesos_py.io_max.*has no io controller"):
        made.prepare(container(io_max="8:0 rbps=1"))
    with pytest.raises(InvalidValue, match=r"whole_cores.*has no cpuset controller"):
        made.prepare(container(whole_cores="true"))
    made.prepare(container(whole_cores="false"))


def test_kernel_without_an_oom_kill_counter_is_rejected(tree):
    layout = tree.v1()
    layout.make()
    Path(layout.hierarchies["memory"].agent.file("memory.oom_control")).write_text("under_oom 0\n")
    with pytest.raises(InvalidValue, match="does not count OOM kills"):
        CgroupIsolator(facts(), layout=layout)


def test_invalid_io_max_flag_is_rejected_at_startup(tree):
    with pytest.raises(InvalidValue, match="cgroups-io-max: 'speed=1'"):
        CgroupIsolator(facts(cgroups_io_max="8:0 speed=1"), layout=tree.v1())


# ---- After a restart ------------------------------------------------------------------------


def test_recovery_removes_orphaned_cgroups_and_keeps_known_containers(tree, version):
    first = isolator(tree, version)
    for number, name in enumerate(("c1", "c2", "c3"), start=7):
        tree.enter(number, *first.prepare(container(name)).enter)
    second = isolator(tree, version)
    second.recover([recovered("c2", 8)])
    assert sorted(tree.killed) == [7, 9]
    assert second.layout.containers() == {"c2"}
    second.update("c2", Resources.of(cpus=1, mem=128))
    assert second.usage("c2")["memory_limit_bytes"] == 128 * 1024**2
    second.end("c2")
    second.cleanup("c2")
    assert second.layout.containers() == set()


@pytest.mark.parametrize("other", ["agent-S01", "agent-S", "xagent-S0", "agent-S0 "])
def test_recovery_spares_containers_of_an_agent_with_a_similar_id(tree, version, other):
    theirs = isolator(tree, version, other)
    tree.enter(7, *theirs.prepare(container()).enter)
    isolator(tree, version).recover([])
    assert tree.killed == []
    assert theirs.layout.containers() == {"c1"}


def test_hung_orphaned_container_does_not_block_agent_startup(tree, version):
    first = isolator(tree, version)
    tree.enter(7, *first.prepare(container("c1")).enter)
    tree.enter(8, *first.prepare(container("c2")).enter)
    tree.immortal.add(7)
    second = isolator(tree, version)
    second.recover([])
    assert second.layout.containers() == {"c1"}


def test_oom_kill_during_agent_downtime_is_reported_after_recovery(tree, version):
    isolator(tree, version).prepare(container())
    kernel_kills(tree, version, 1)
    second = isolator(tree, version)
    second.recover([])
    limitation = second.end("c1")
    assert limitation is not None
    assert limitation.reason == pb.TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY
    second.cleanup("c1")
    assert second.end("c1") is None


# ---- Out of memory -----------------------------------------------------------------------------


def test_cgroup_teardown_returns_a_fatal_limitation_after_an_oom_kill(tree, version):
    made = isolator(tree, version)
    made.prepare(container())
    kernel_kills(tree, version, 1)
    limitation = made.end("c1")
    assert limitation is not None
    assert limitation.fatal
    assert limitation.reason == pb.TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY
    assert "limit 64 MB" in limitation.message


def test_oom_kill_of_a_child_is_reported_once_while_the_task_runs(tree, version):
    limitation: list = []
    made = isolator(tree, version)
    tree.enter(7, *made.prepare(container()).enter)
    made.isolate("c1", 7)
    made._states["c1"].exceeded = limitation.append
    assert made._check_oom("c1", True) == 0.005  # v1 notifies, then kills
    kernel_kills(tree, version, 1)
    assert made._check_oom("c1", False) == 0.5  # the container may be exiting
    assert not limitation
    assert made._check_oom("c1", False) is None
    assert [(each.fatal, "which is still running" in each.message) for each in limitation] == [
        (False, True)
    ]
    assert made.end("c1") is None  # not new
    kernel_kills(tree, version, 2)
    again = made.end("c1")
    assert again is not None
    assert "killed 1 process" in again.message


def test_oom_kill_is_reported_only_after_the_killed_process_has_exited(tree, version):
    limitation: list = []
    made = isolator(tree, version)
    tree.enter(7, *made.prepare(container()).enter)
    made.isolate("c1", 7)
    made._states["c1"].exceeded = limitation.append
    kernel_kills(tree, version, 1)
    tree.dying.add(7)
    assert [made._check_oom("c1", number == 0) for number in range(4)] == [0.5] * 4
    tree.dying.clear()
    assert made._check_oom("c1", False) == 0.5  # then wait for the consequences
    assert not limitation
    assert made._check_oom("c1", False) is None
    assert len(limitation) == 1


def test_oom_kill_of_the_main_process_is_reported_only_at_container_teardown(tree, version):
    limitation: list = []
    made = isolator(tree, version)
    tree.enter(8, *made.prepare(container()).enter)
    made.isolate("c1", 7)
    made._states["c1"].exceeded = limitation.append
    kernel_kills(tree, version, 1)
    assert made._check_oom("c1", True) == 0.5
    assert made._check_oom("c1", False) == 0.5
    assert not limitation
    assert made.end("c1") is not None


def test_oom_polling_backs_off_stops_and_restarts_on_a_new_event(tree, version):
    made = isolator(tree, version)
    tree.enter(7, *made.prepare(container()).enter)
    made.isolate("c1", 7)
    made._states["c1"].exceeded = lambda _: None
    pauses = [made._check_oom("c1", True)]
    while pauses[-1] is not None:
        pauses.append(made._check_oom("c1", False))
    assert pauses == [0.005, 0.02, 0.1, 0.5, 2.0, 10.0, None]
    assert made._check_oom("c1", True) == 0.005
    assert made._check_oom("unknown", True) is None
