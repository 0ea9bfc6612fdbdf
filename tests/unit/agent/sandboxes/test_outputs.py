"""How long the agent keeps declared outputs, in virtual time."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.sandboxes import output_trees, outputs
from agent.sandboxes.host import Host
from agent.sandboxes.inventory import Size
from mesos_py.formats import UnsupportedFormat
from tests.kit.projects import write
from tests.unit.agent.sandboxes.test_collector import DAY, NOW, World

KB = 1024
KEPT = {"stdout", "stdout.1", "out/model", "runs/1/score"}


@pytest.fixture
def world(tmp_path, monkeypatch):
    """Return a collector on a disk where each user's allowance is 200 KB."""
    disk = SimpleNamespace(
        f_frsize=KB, f_bsize=KB, f_blocks=20_000, f_bfree=19_000, f_files=0, f_ffree=0
    )
    monkeypatch.setattr(os, "statvfs", lambda _: disk)
    return World(tmp_path)


def end(world, name, kb=1):
    """Create the sandbox of a task that has just ended, and return it with the warning."""
    path = write(world.sandbox(name), dict.fromkeys([*KEPT, "runs/1/log", "scratch/x"], "x"))
    (path / "out/model").write_bytes(os.urandom(kb * KB))
    world.age(path, 0)
    world.collector.outputs.declare(name, ["out", "runs/*/score"])
    return path, world.collector.outputs.settle(path.relative_to(world.work_dir).parts, NOW)


def files_after(world, days, path):
    for _ in range(3):
        world.collector.sweep(NOW + days * DAY)
    return {str(each.relative_to(path)) for each in path.rglob("*") if each.is_file()}


def fill_disk(world):
    world.usages = [0.99]
    world.collector.urgent, world.collector.host = True, Host(lambda: Size(10**9))


@pytest.mark.parametrize("kb", [1, 300], ids=["promised", "warned"])
def test_outputs_and_logs_stay_30_days_across_restarts_and_the_rest_goes_sooner(world, kb):
    path, _ = end(world, "a", kb)
    assert files_after(world, 6, path) > KEPT
    for days in (7, 14, 29.9):
        world = World(world.work_dir)
        world.usages = [0.92]
        assert files_after(world, days, path) == KEPT
    assert files_after(world, 30.1, path) == set()
    assert world.removals.of_container("a") is not None
    assert not list(world.work_dir.glob("sandboxes/outputs/*"))


def test_full_disk_removes_only_the_outputs_that_had_a_warning(world):
    promised, silence = end(world, "a", 100)
    world = World(world.work_dir)
    warned, warning = end(world, "b", 100)
    assert silence == ""
    assert "may be removed early" in warning
    assert "allowance of 200" in warning
    fill_disk(world)
    assert (files_after(world, 1, promised), files_after(world, 1, warned)) == (KEPT, set())


def test_expired_outputs_free_the_allowance(world):
    files_after(world, 31, end(world, "a", 100)[0])
    assert end(world, "b", 100)[1] == ""


def test_data_added_to_promised_outputs_cannot_hold_a_full_disk(world):
    path, _ = end(world, "a")
    (path / "out/later").write_bytes(os.urandom(500 * KB))
    fill_disk(world)
    assert files_after(world, 1, path) == set()


def test_outputs_with_too_many_files_get_a_warning(world, monkeypatch):
    monkeypatch.setattr(output_trees, "MAX_FILES", 3)
    assert "over 3 files" in end(world, "a")[1]


def test_outputs_of_a_task_that_a_reboot_ended_are_kept(world):
    path = write(world.sandbox("a"), {"out/model": "x"})
    world.age(path, 0)
    world.collector.outputs.declare("a", ["out"])
    fill_disk(world := World(world.work_dir))
    assert files_after(world, 29, path) == {"stdout", "out/model"}


def test_wrong_clock_after_a_boot_does_not_expire_outputs(world):
    path, _ = end(world, "a")
    fill_disk(world)
    for _ in range(3):
        world.collector.sweep(NOW + 999 * DAY, running_s=10)
    assert (path / "out/model").exists()


def test_trimming_follows_no_link(world):
    path, _ = end(world, "a")
    (path / "runs/2").symlink_to(other := write(world.work_dir / "other", {"log": "x"}))
    assert files_after(world, 7, path) == KEPT
    assert (other / "log").exists()


def test_record_of_format_1_is_read_and_a_newer_one_is_refused(tmp_path):
    text = (Path(__file__).parents[3] / "fixtures/outputs-format-1.json").read_text()
    write(tmp_path, {"sandboxes/outputs/a": text})
    found = outputs.Outputs(str(tmp_path), 0.01).get("a")
    assert found == (["out", "runs/*/score"], 1000, NOW, 32768, True)
    write(tmp_path, {"sandboxes/outputs/a": '{"format": 2}'})
    with pytest.raises(UnsupportedFormat):
        outputs.Outputs(str(tmp_path), 0.01)


def test_targets_of_links_in_the_outputs_are_kept_and_charged(world):
    path = write(world.sandbox("a"), {"ck/8": "", "ck/[9]": "x" * 300 * KB, "r/1": "", "out/x": ""})
    links = {"out/best": "../last", "last": "ck/[9]", "out/r": path / "r", "out/loop": "loop"}
    for name, target in links.items():
        (path / name).symlink_to(target)
    world.age(path, 0)
    world.collector.outputs.declare("a", ["out"])
    assert "allowance" in world.collector.outputs.settle(path.parts[-8:], NOW)
    assert files_after(world, 7, path) == {"stdout", "out/x", "out/best", "last", "ck/[9]", "r/1"}


def test_files_beside_a_named_output_do_not_count_towards_the_limit(world, monkeypatch):
    monkeypatch.setattr(output_trees, "MAX_FILES", 5)
    path = write(world.sandbox("a"), {f"d/{n}": "" for n in range(9)})
    world.collector.outputs.declare("a", ["*/1"])
    assert world.collector.outputs.settle(path.parts[-8:], NOW) == ""
