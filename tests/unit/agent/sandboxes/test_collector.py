"""Garbage collection of sandboxes: which are removed, and when."""

from __future__ import annotations

import errno
import os
import shutil
import time
from pathlib import Path

import pytest

from agent.os_level.tree_removal import Trash
from agent.sandboxes.collector import CLOCK_SETTLE_S, Collector, Limits, age_limit_s
from agent.sandboxes.removals import Removal, Removals
from mesos_py.telemetry.metrics import Metrics

NOW = 1_000_000.0
DAY = 86_400.0


class World:
    def __init__(self, work_dir: Path, **limits: float) -> None:
        self.work_dir = work_dir
        self.live: set[str] = set()
        # Successive disk usage readings; the last one repeats.
        self.usages = [0.0]
        self.removals = Removals(work_dir / "sandboxes" / "removed")
        self.metrics = Metrics()
        self.collector = Collector(
            str(work_dir),
            Limits(**{"gc_delay_s": 7 * DAY, "rescan_s": 0, "allowance": 0, **limits}),
            lambda container_id: container_id in self.live,
            self.removals,
            self.metrics,
            lambda _: self.usages.pop(0) if len(self.usages) > 1 else self.usages[0],
        )

    def sandbox(self, container_id: str, age_s: float = 0, agent_id: str = "A1") -> Path:
        runs = self.work_dir / f"agents/{agent_id}/frameworks/F/executors/E-{container_id}/runs"
        made = runs / container_id
        made.mkdir(parents=True)
        (runs / "latest").symlink_to(container_id)
        (made / "stdout").write_text("output")
        self.age(made, age_s)
        return made

    def age(self, path: Path, age_s: float) -> None:
        for each in (path / "stdout", path):
            os.utime(each, (NOW - age_s, NOW - age_s))

    def sweep(self) -> int:
        return self.collector.sweep(NOW)

    def left(self) -> set[str]:
        return {
            each.name
            for each in self.work_dir.glob("agents/*/frameworks/*/executors/*/runs/*")
            if not each.is_symlink()
        }


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


@pytest.mark.parametrize(
    ("usage", "limit"), [(0.0, 6.3), (0.4, 3.5), (0.9, 0.0), (0.95, 0.0), (1.0, 0.0)]
)
def test_sandbox_gc_age_limit_falls_as_disk_usage_rises(usage, limit):
    assert age_limit_s(Limits(gc_delay_s=7 * DAY), usage) == pytest.approx(limit * DAY)


def test_current_sandbox_gc_age_limit_is_exported_as_a_metric(world):
    world.usages = [0.4]
    limit_s = world.metrics.snapshot()["sandbox_age_limit_seconds"]
    assert limit_s == pytest.approx(3.5 * DAY)


def test_expired_sandbox_is_removed_with_its_empty_parent_directories(world):
    world.sandbox("old", 7 * DAY)
    world.sandbox("young", 6 * DAY)
    assert world.sweep() == 1
    assert world.left() == {"young"}
    executors = world.work_dir / "agents/A1/frameworks/F/executors"
    assert [each.name for each in executors.iterdir()] == ["E-young"]
    assert not list((world.work_dir / "trash").iterdir())
    removal = world.removals.of_executor("F", "E-old")
    assert removal is not None
    assert (removal.container_id, removal.at_wall_s) == ("old", NOW)
    assert world.sweep() == 0


def test_disk_pressure_removes_sandboxes_sooner(world):
    world.sandbox("a", 2 * DAY)
    world.usages = [0.5]
    assert world.sweep() == 0
    world.usages = [0.7]
    assert world.sweep() == 1


def test_live_sandbox_is_kept_regardless_of_age_and_disk_usage(world):
    world.sandbox("live", 100 * DAY)
    world.sandbox("dead", 0)
    world.live.add("live")
    world.usages = [1.0]
    assert world.sweep() == 1
    assert world.left() == {"live"}


def test_sandbox_that_becomes_live_during_the_sweep_is_kept(world):
    world.sandbox("a", 100 * DAY)
    asked = []

    def is_live(container_id: str) -> bool:
        asked.append(container_id)
        return len(asked) > 1

    world.collector._is_live = is_live
    assert world.sweep() == 0
    assert world.left() == {"a"}


def test_sandboxes_of_earlier_agent_ids_are_collected(world):
    world.sandbox("a", 7 * DAY, agent_id="before-the-reboot")
    assert world.sweep() == 1
    assert not list((world.work_dir / "agents/before-the-reboot").iterdir())


def test_removing_an_old_run_keeps_the_latest_symlink_of_a_newer_one(world):
    old = world.sandbox("old", 7 * DAY)
    new = old.with_name("new")
    new.mkdir()
    world.age(old, 7 * DAY)
    latest = old.with_name("latest")
    latest.unlink()
    latest.symlink_to("new")
    assert world.sweep() == 1
    assert latest.readlink() == Path("new")


def test_recent_output_resets_the_sandbox_age(world):
    sandbox = world.sandbox("a", 100 * DAY)
    os.utime(sandbox / "stdout", (NOW, NOW))
    assert world.sweep() == 0


def test_container_exit_updates_the_sandbox_mtime(world):
    sandbox = world.sandbox("a", 100 * DAY)
    world.collector.ended(tuple(sandbox.relative_to(world.work_dir).parts))
    world.collector.ended(("agents", "A1", "never", "made"))
    world.collector._touch_exited()
    assert abs(sandbox.stat().st_mtime - time.time()) < 3600


def test_future_mtime_does_not_keep_a_sandbox_forever(world):
    sandbox = world.sandbox("a", -1000 * DAY)
    assert world.sweep() == 0
    assert abs(sandbox.stat().st_mtime - time.time()) < 3600
    world.age(sandbox, -1000 * DAY)
    os.utime(sandbox, (NOW - 7 * DAY, NOW - 7 * DAY))
    assert world.sweep() == 1


def test_sandbox_with_published_files_is_removed_last_under_pressure(world):
    for name in ("plain", "shuffle"):
        world.sandbox(name, DAY)
    shuffle = next(world.work_dir.glob("agents/*/frameworks/*/executors/*/runs/shuffle"))
    (shuffle / "published").mkdir()
    world.age(shuffle, DAY)
    # The disk is full until the first sandbox is removed.
    world.usages = [0.95, 0.5]
    assert world.sweep() == 1
    assert world.left() == {"shuffle"}
    world.usages = [0.95]
    assert world.sweep() == 1


def test_sandbox_with_published_files_still_expires_by_age(world):
    sandbox = world.sandbox("a")
    (sandbox / "published").mkdir()
    world.age(sandbox, 7 * DAY)
    assert world.sweep() == 1


def test_sandbox_gc_between_scans_removes_only_scanned_or_just_exited_sandboxes(tmp_path):
    world = World(tmp_path, rescan_s=3600)
    old = world.sandbox("old", 1)
    world.sweep()
    unseen = world.sandbox("unseen", 1)
    ended = world.sandbox("ended", 1)
    world.collector.ended(tuple(ended.relative_to(tmp_path).parts))
    world.collector._touch_exited()
    gone = world.sandbox("gone", 1)
    world.collector.ended(tuple(gone.relative_to(tmp_path).parts))
    world.collector._touch_exited()
    shutil.rmtree(gone)
    # Written to after the scan.
    os.utime(old / "stdout", (NOW + 10, NOW + 10))
    world.usages = [1.0]
    later = time.time() + 10
    world.collector._scanned_wall_s = later
    assert world.collector.sweep(later) == 2
    assert world.left() == {"unseen"}
    assert unseen.is_dir()


def test_sandbox_gc_does_not_follow_symlinks(world, tmp_path):
    canary = tmp_path / "canary"
    canary.mkdir()
    (canary / "file").write_text("unharmed")
    sandbox = world.sandbox("a")
    (sandbox / "out").symlink_to(canary)
    (sandbox / "file").hardlink_to(canary / "file")
    world.age(sandbox, 7 * DAY)
    # Symlinks in place of sandboxes, executors and agents are not sandboxes.
    (sandbox.parent / "link").symlink_to(canary)
    (world.work_dir / "agents/A1/frameworks/link").symlink_to(canary)
    (world.work_dir / "agents/link").symlink_to(world.work_dir / "agents/A1")
    world.sweep()
    assert world.left() == set()
    assert (canary / "file").read_text() == "unharmed"


def test_failed_sandbox_removal_is_counted_and_does_not_block_others(world, monkeypatch):
    world.sandbox("a", 8 * DAY)
    world.sandbox("b", 7 * DAY)
    monkeypatch.setattr(
        "agent.sandboxes.collector.mounted_beneath",
        lambda directory: {f"{directory}/agents/A1/frameworks/F/executors/E-a/runs/a/volume"},
    )
    assert world.sweep() == 1
    assert world.left() == {"a"}
    assert world.metrics.snapshot()["sandbox_removals_failed_total"] == 1


def test_trash_left_by_an_earlier_run_is_emptied_by_the_next_sweep(world):
    (world.work_dir / "trash/0-old/deep").mkdir(parents=True)
    world.sweep()
    assert not list((world.work_dir / "trash").iterdir())


@pytest.mark.parametrize("fails", [False, True])
def test_sandbox_removal_is_recorded_first_and_the_record_is_dropped_on_failure(
    world, monkeypatch, fails
):
    """Cover a reader that would otherwise find neither the sandbox nor a record of its removal."""
    world.sandbox("old", 7 * DAY)
    reported = []

    def take(trash: Trash, directory: int, name: str) -> None:
        reported.append(
            (world.removals.of_container(name), world.removals.of_executor("F", "E-old"))
        )
        if fails:
            raise OSError(errno.EBUSY, "busy")

    monkeypatch.setattr(Trash, "take", take)
    world.sweep()
    removal = Removal("old", "F", "E-old", NOW)
    assert reported == [(removal, removal)]
    afterwards = None if fails else removal
    assert world.removals.of_container("old") == afterwards
    assert world.removals.of_executor("F", "E-old") == afterwards


@pytest.mark.parametrize(
    ("running_s", "usage", "urgent", "removed"),
    [(0, 0.5, False, 0), (CLOCK_SETTLE_S, 0.5, False, 1), (0, 0.95, False, 1), (0, 0.5, True, 1)],
)
def test_old_sandbox_stays_until_the_clock_has_settled_unless_space_is_short(
    world, running_s, usage, urgent, removed
):
    world.sandbox("c", 8 * DAY)
    world.usages, world.collector.urgent = [usage], urgent
    assert world.collector.sweep(NOW, running_s) == removed
