"""Killing all processes of a cgroup, and removing cgroups that are briefly busy."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.isolation.cgroups.teardown import CgroupKiller, remove
from mesos_py.errors import Unavailable
from tests.kit.agent.cgroup_tree import FakeTree

pytestmark = pytest.mark.long


@pytest.fixture(params=[1, 2])
def tree(tmp_path: Path, request: pytest.FixtureRequest) -> FakeTree:
    made = FakeTree(tmp_path)
    made.version = request.param  # type: ignore[attr-defined]
    return made


def group_of(tree, *pids: int):
    layout = tree.v1() if tree.version == 1 else tree.v2()
    layout.make()
    group = layout.kill.agent.child("c1")
    group.make()
    for pid in pids:
        tree.enter(pid, group.file("cgroup.procs"))
    return group


def ending(tree, timeout_s: float = 1) -> CgroupKiller:
    return CgroupKiller(tree.version, tree.kill, timeout_s)


def test_teardown_kills_all_processes_in_the_cgroup_and_its_children(tree):
    group = group_of(tree, 7, 8)
    below = group.child("own")
    below.make()
    tree.enter(9, below.file("cgroup.procs"))
    assert ending(tree).end(group) == 3
    assert sorted(tree.killed) == [7, 8, 9]


def test_cgroup_teardown_uses_the_freezer_on_v1_and_cgroup_kill_on_v2(tree):
    group = group_of(tree, 7)
    tree.writes.clear()
    ending(tree).end(group)
    if tree.version == 1:
        assert tree.writes == [("freezer.state", "FROZEN"), ("freezer.state", "THAWED")]
    else:
        assert tree.writes == [("cgroup.kill", "1")]


def test_cgroup_v2_teardown_without_cgroup_kill_falls_back_to_the_freezer(tree):
    if tree.version == 1:
        return
    group = group_of(tree, 7)
    tree.refuse["cgroup.kill"] = 2
    assert ending(tree).end(group) == 1
    assert [value for name, value in tree.writes if name == "cgroup.freeze"] == ["1", "0"]


def test_empty_or_missing_cgroup_is_not_frozen(tree):
    group = group_of(tree)
    tree.writes.clear()
    assert ending(tree).end(group) == 0
    assert ending(tree).end(group.child("never")) == 0
    assert tree.writes == []


def test_unkillable_process_raises_an_error_naming_its_pid(tree):
    group = group_of(tree, 7)
    tree.immortal.add(7)
    with pytest.raises(Unavailable, match=r"1 processes of .*/c1 did not exit: 7"):
        ending(tree, timeout_s=0).end(group)


def test_cgroup_freezes_and_thaws_and_freezing_a_missing_one_returns_false(tree):
    group = group_of(tree, 7)
    held = ending(tree)
    assert held.freeze(group)
    held.thaw(group)
    name = "freezer.state" if tree.version == 1 else "cgroup.freeze"
    assert group.read(name).strip() in ("THAWED", "0")
    assert not held.freeze(group.child("never"))


def test_removal_of_a_briefly_busy_cgroup_is_retried(tree):
    group = group_of(tree)
    tree.busy["c1"] = 3
    remove(group)
    assert not group.exists()


def test_removing_a_busy_cgroup_raises_and_succeeds_once_it_is_empty(tree):
    group = group_of(tree, 7)
    with pytest.raises(Unavailable, match=r"/c1 is in use"):
        remove(group, timeout_s=0)
    tree.kill(7, 9)
    remove(group, timeout_s=0)
    assert not group.exists()


def test_cgroup_removal_also_deletes_child_cgroups(tree):
    group = group_of(tree)
    group.child("own").make()
    group.child("own", "more").make()
    remove(group)
    assert not group.exists()


def test_removing_a_missing_cgroup_is_a_no_op(tree):
    remove(group_of(tree).child("never"))
