"""Placement of cgroups on v1, v2 and hybrid hosts, with delegation and repeated starts."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from agent.isolation.cgroups.files import CgroupError
from agent.isolation.cgroups.layout import LEAF
from agent.isolation.cgroups.options import Options
from mesos_py.errors import InvalidValue
from tests.kit.agent.cgroup_tree import FakeTree


@pytest.fixture
def tree(tmp_path: Path) -> FakeTree:
    return FakeTree(tmp_path)


def where(tree: FakeTree, layout) -> dict[str, str]:
    return {
        name: str(Path(place.agent.path).relative_to(tree.root))
        for name, place in layout.hierarchies.items()
    }


def test_cgroup_v1_layout_has_a_cgroup_with_the_full_agent_id_in_each_hierarchy(tree):
    layout = tree.v1()
    assert where(tree, layout)["memory"] == "memory/mesos_py/agent-S0"
    assert where(tree, layout)["io"] == "blkio/mesos_py/agent-S0"
    assert layout.kill == layout.hierarchies["freezer"]
    layout.make()
    assert layout.hierarchies["cpu"].agent.exists()


def test_cgroup_v2_enables_controllers_down_to_container_cgroups(tree):
    layout = tree.v2()
    layout.make()
    assert set(layout.hierarchies) == {"cpu", "memory", "pids", "cpuset", "io"}
    assert where(tree, layout)["cpu"] == "unified/mesos_py/agent-S0"
    made = layout.hierarchies["cpu"].agent.child("c1")
    made.make()
    assert made.has("memory.max")
    assert made.has("io.max")


def test_hybrid_cgroup_layout_uses_each_controller_from_its_own_hierarchy(tree):
    tree.v2_controllers = ("memory", "pids")
    layout = tree.hybrid(("cpu", "cpuacct", "freezer"))
    assert {name: place.version for name, place in layout.hierarchies.items()} == {
        "cpu": 1,
        "cpuacct": 1,
        "freezer": 1,
        "memory": 2,
        "pids": 2,
    }


def test_cgroup_v2_without_required_controllers_is_rejected_with_a_message(tree):
    tree.v2_controllers = ("hugetlb",)
    with pytest.raises(InvalidValue, match=r"needs the cpu controller.*v2 at .*unified lacks it"):
        tree.v2()


def test_host_without_cgroup_mounts_is_rejected_with_a_message(tree):
    with pytest.raises(InvalidValue, match="no cgroup v2 is mounted"):
        tree.layout(None, "a", v1=(), v2=False)


@pytest.mark.parametrize("agent_id", ["", ".", "..", "a/b", "a\nb", "a\0b", "x" * 256])
def test_agent_id_that_is_not_a_valid_cgroup_name_is_rejected(tree, agent_id):
    with pytest.raises(InvalidValue, match="agent_id"):
        tree.v1(agent_id=agent_id)


@pytest.mark.parametrize("root", ["", "/", "a/../b", "a//b"])
def test_invalid_cgroups_root_is_rejected(root):
    with pytest.raises(InvalidValue, match="cgroups-root"):
        Options.of({"cgroups_root": root}, "/")


# ---- The agent's own group on v2 --------------------------------------------------------


def delegated(tree: FakeTree, *pids: int, privileged: bool = False):
    """Return the layout of an agent in /unit.service, the only cgroup it owns unless privileged."""
    tree.own_v2 = "/unit.service"
    tree.v2()  # mounts
    unit = tree.group(str(tree.root / "unified" / "unit.service"))
    tree.group(str(tree.root / "unified")).write("cgroup.subtree_control", "+cpu")
    for name in ("memory", "pids", "cpuset", "io"):
        tree.group(str(tree.root / "unified")).write("cgroup.subtree_control", f"+{name}")
    unit.make()
    for pid in pids:
        tree.enter(pid, unit.file("cgroup.procs"))
    return tree.v2(privileged=privileged)


def test_privileged_agent_creates_its_cgroups_under_the_hierarchy_root(tree):
    layout = delegated(tree, 10, privileged=True)
    assert where(tree, layout)["cpu"] == "unified/mesos_py/agent-S0"
    layout.make()
    assert tree.text("unified", "unit.service", "cgroup.procs") == "10"


def test_processes_of_a_delegated_cgroup_are_moved_into_a_leaf(tree):
    layout = delegated(tree, 10, 11)
    assert where(tree, layout)["cpu"] == "unified/unit.service/mesos_py/agent-S0"
    layout.make()
    assert tree.text("unified", "unit.service", "cgroup.procs") == ""
    assert tree.text("unified", "unit.service", LEAF, "cgroup.procs").split() == ["10", "11"]


def test_leftover_threaded_controller_does_not_block_moving_processes_to_a_leaf_cgroup(tree):
    layout = delegated(tree, 10)
    layout.kill.top.write("cgroup.subtree_control", "+cpu")
    layout.make()
    assert tree.text("unified", "unit.service", LEAF, "cgroup.procs") == "10"
    assert {"cpu", "memory"} <= set(layout.kill.agent.read("cgroup.subtree_control").split())


def test_process_that_cannot_be_moved_to_another_cgroup_is_reported(tree):
    layout = delegated(tree, 10)
    tree.refuse["cgroup.procs"] = errno.EACCES
    with pytest.raises(CgroupError, match=f"{LEAF}/cgroup.procs"):
        layout.make()


def test_agent_restarted_inside_its_leaf_cgroup_uses_the_same_cgroups(tree):
    first = delegated(tree, 10)
    first.make()
    tree.own_v2 = f"/unit.service/{LEAF}"
    second = tree.v2(privileged=False)
    second.make()
    assert where(tree, second) == where(tree, first)


def test_agent_in_a_top_level_leaf_cgroup_creates_cgroups_under_the_root(tree):
    tree.own_v2 = f"/{LEAF}"
    assert where(tree, tree.v2())["cpu"] == "unified/mesos_py/agent-S0"


def test_absolute_cgroups_root_ignores_the_delegated_cgroup(tree):
    delegated(tree, 10)
    layout = tree.v2(Options(root="/ours"), privileged=False)
    assert where(tree, layout)["cpu"] == "unified/ours/agent-S0"


def test_rejected_subtree_control_write_names_file_and_value(tree):
    layout = tree.v2()
    tree.refuse["cgroup.subtree_control"] = 13
    with pytest.raises(CgroupError, match=r"unified/cgroup.subtree_control: '\+cpu': Permission"):
        layout.make()


# ---- The end ------------------------------------------------------------------------------


def test_cgroup_layout_removal_deletes_all_of_the_agents_cgroups(tree):
    layout = tree.v1()
    layout.make()
    layout.remove()
    assert tree.groups() == []


def test_cgroup_layout_removal_keeps_the_cgroups_of_other_agents(tree):
    mine, others = tree.v1(), tree.v1(agent_id="agent-S01")
    mine.make()
    others.make()
    mine.remove()
    assert not mine.hierarchies["cpu"].agent.exists()
    assert others.hierarchies["cpu"].agent.exists()


def test_cgroup_layout_removal_keeps_the_cgroups_of_running_containers(tree):
    layout = tree.v1()
    layout.make()
    running = layout.hierarchies["cpu"].agent.child("c1")
    running.make()
    layout.remove()
    assert running.exists()
    assert layout.containers() == {"c1"}


def disable_cpuset_like_systemd(tree, monkeypatch, times):
    """Disable cpuset in the root cgroup just before a child would enable it."""
    write, root, left = tree.write, tree.root / "unified", iter(range(times))

    def racing(group, name, value, plain):
        if value == "+cpuset" and Path(group.path).parent == root and next(left, None) is not None:
            tree.group(str(root)).write(name, "-cpuset")
            Path(group.path, "cgroup.controllers").write_text((root / name).read_text())
        write(group, name, value, plain)

    monkeypatch.setattr(tree, "write", racing)


def test_controller_that_systemd_disables_during_set_up_is_enabled_again(tree, monkeypatch):
    disable_cpuset_like_systemd(tree, monkeypatch, times=3)
    (layout := tree.v2()).make()
    enabled = layout.kill.agent.read("cgroup.subtree_control").split()
    assert sorted(enabled) == ["cpu", "cpuset", "io", "memory", "pids"]


def test_controller_that_never_stays_enabled_is_named_in_the_error(tree, monkeypatch):
    disable_cpuset_like_systemd(tree, monkeypatch, times=1000)
    with pytest.raises(CgroupError, match=r"subtree_control: '\+cpuset'"):
        tree.v2().make()
