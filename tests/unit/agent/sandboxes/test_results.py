"""How long the agent keeps the results of runs, in virtual time."""

import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from agent.os_level import input_times, sandbox
from agent.sandboxes import result_trees
from agent.sandboxes.census import Running
from agent.sandboxes.host import Host
from agent.sandboxes.inventory import Size
from agent.sandboxes.keeper import Keeper
from agent.sandboxes.results import Kept, Results
from agent.sandboxes.shortage import WARNING_S
from mesos_py.errors import Conflict
from mesos_py.formats import UnsupportedFormat
from mesos_py.model.project_files import RELOCKED_MTIME_NS
from tests.kit.projects import write
from tests.unit.agent.sandboxes.test_collector import DAY, NOW, World

MB = 1 << 20
INPUTS = {"train.py", "data/rows", "edited.py", "declared/input"}
CACHES = {".venv/pyvenv.cfg", "env/conda-meta/x", "src/__pycache__/a.pyc", ".cache/hub/model"}
WRITTEN = {"stdout.1", "edited.py", "data/new", "deep/er/model", ".cache/declared"}
KEPT = {"stdout", "declared/input", *WRITTEN}


@pytest.fixture
def world(tmp_path, monkeypatch):
    """Return a collector on a disk of 100 MB."""
    disk = SimpleNamespace(f_frsize=MB, f_blocks=100, f_bfree=90, f_files=0, f_ffree=0)
    monkeypatch.setattr(os, "statvfs", lambda _: disk)
    return World(tmp_path)


def parts_of(path):
    return path.parts[-8:]


def end(world, name, mb=0, age_s=0):
    """Create the sandbox of a run that got INPUTS, and then wrote WRITTEN and CACHES."""
    path = world.sandbox(name)
    with sandbox.open_root(str(path)) as fd:
        start_ns = input_times.next_tick_ns(fd)
        write(path, dict.fromkeys(INPUTS, "input"))
        inputs_ns = start_ns, input_times.next_tick_ns(fd)
    write(path, dict.fromkeys(WRITTEN | CACHES, "x"))
    (path / "deep/er/model").write_bytes(os.urandom(mb * MB))
    # As `cp -p` or `tar` would. Only the change time tells that the task wrote these.
    for each in path.rglob("*"):
        if str(each.relative_to(path)) not in INPUTS - WRITTEN:
            os.utime(each, (1, 1))
    world.age(path, age_s)
    kept = Kept(["declared", ".cache/declared"], inputs_ns=inputs_ns, has_succeeded=True)
    world.collector.results.add(name, kept)
    return path


def files_in(path):
    return {str(each.relative_to(path)) for each in path.rglob("*") if each.is_file()}


def sweep(world, at_s, **options):
    for _ in range(3):
        world.collector.sweep(NOW + at_s, **options)


def files_after(world, days, path):
    sweep(world, days * DAY)
    return files_in(path)


def lack(world, mb, **host):
    """Make the agent short of `mb`, until that much has been deleted."""

    def used():
        return sum(each.lstat().st_size for each in world.work_dir.glob("agents/**/model"))

    enough = used() - mb * MB
    world.usages, world.collector.urgent = [0.99], True
    world.collector.host = Host(lambda: Size(max(0, used() - enough)), **host)


def test_changed_files_and_logs_stay_30_days_across_restarts_and_the_rest_goes_sooner(world):
    path = end(world, "a")
    assert files_after(world, 6, path) == KEPT | INPUTS | CACHES
    for days in (7, 14, 29.9):
        world = World(world.work_dir)
        world.usages = [0.97]
        assert files_after(world, days, path) == KEPT
    assert not (path / "src").exists() or not any((path / "src").iterdir())
    assert files_after(world, 30.1, path) == set()
    assert world.removals.of_container("a") is not None
    assert not list(world.work_dir.glob("sandboxes/results/*"))


def test_shortage_takes_the_oldest_results_keeps_their_logs_and_tells_their_owner(world):
    paths = [end(world, name, 2, days * DAY) for name, days in (("a", 3), ("b", 2), ("c", 1))]
    lack(world, 3, report_removal=(report := Mock()))

    sweep(world, 0)
    assert list(map(files_in, paths)) == [KEPT] * 3
    sweep(world, WARNING_S)

    assert list(map(files_in, paths)) == [{"stdout", "stdout.1"}] * 2 + [KEPT]
    assert [call.args[0][-1] for call in report.call_args_list] == ["a", "b"]
    assert Results(str(world.work_dir)).get("a").removed_wall_s == NOW + WARNING_S


def test_shortage_takes_a_newer_result_before_a_checkpoint_that_a_run_may_wait_for(world):
    checkpoint, finished = end(world, "a", 2, 3 * DAY), end(world, "b", 2, DAY)
    world.collector.results.update("a", has_succeeded=False)
    lack(world, 1)
    sweep(world, 0)
    sweep(world, WARNING_S)
    assert (files_in(checkpoint), files_in(finished)) == (KEPT, {"stdout", "stdout.1"})


def test_trim_removes_superseded_outputs_and_keeps_other_results(world):
    path = end(world, "a")
    world.collector.results.update("a", is_superseded=True)
    assert files_after(world, 1, path) > KEPT
    assert files_after(world, 7, path) == KEPT - {"declared/input", ".cache/declared"}


def test_shortage_that_results_cannot_end_removes_none(world):
    path = end(world, "a", 2, DAY)
    lack(world, 10)
    sweep(world, 0)
    assert files_after(world, 1, path) == KEPT


def test_run_that_fills_the_disk_is_warned_and_then_stopped_and_costs_no_results(world):
    old, hog = end(world, "old", 2, DAY), end(world, "hog", 8)
    world.live.add("hog")
    warn, evict = Mock(), Mock()
    lack(world, 1, running=lambda: [Running(parts_of(hog))], warn=warn, evict=evict)

    sweep(world, 0)
    sweep(world, WARNING_S - 1)
    assert (warn.call_count, evict.called) == (1, False)
    sweep(world, WARNING_S)

    assert evict.call_args.args[0].container.parts == parts_of(hog)
    assert files_in(old) == KEPT


def test_results_of_a_run_that_a_power_failure_ended_age_from_their_last_change(world):
    path = end(world, "a", age_s=40 * DAY)
    os.utime(path / "deep/er/model", (NOW, NOW))
    assert files_after(World(world.work_dir), 29, path) == KEPT


def test_wrong_clock_after_a_boot_does_not_expire_results(world):
    path = end(world, "a")
    lack(world, 50)
    sweep(world, 999 * DAY, running_s=10)
    assert files_in(path) == KEPT


def test_files_of_a_task_that_never_started_are_no_results(world):
    path = end(world, "a")
    world.collector.results.update("a", is_fetching=True)
    assert files_after(world, 7, path) == {"stdout", "stdout.1"}


def test_trimming_follows_no_link(world):
    path = end(world, "a")
    other = write(world.work_dir / "other", {"pyvenv.cfg": "x"})
    for name in ("link", ".cache/link"):
        (path / name).symlink_to(other)
    world.age(path, 0)
    assert files_after(world, 7, path) == KEPT
    assert (other / "pyvenv.cfg").exists()


def test_targets_of_links_in_the_outputs_are_kept(world):
    path = end(world, "a")
    links = {"best": "../train.py", "hub": path / ".cache/hub", "loop": "loop"}
    for name, target in links.items():
        (path / "declared" / name).symlink_to(target)
    assert files_after(world, 7, path) == KEPT | {"declared/best", "train.py", ".cache/hub/model"}


def test_owner_can_discard_an_ended_run_but_not_a_live_one(world):
    ended, live = end(world, "a"), end(world, "b")
    world.live.add("b")
    assert [world.collector.discard(parts_of(ended)) for _ in range(2)] == [True, False]
    with pytest.raises(Conflict, match="in use"):
        world.collector.discard(parts_of(live))
    assert (world.left(), world.collector.results.ids()) == ({"b"}, {"b"})


def summary_of(world, path):
    kept = world.collector.results.get(path.name)
    with result_trees.opened(str(world.work_dir), parts_of(path), kept) as (_, tree):
        return tree.summary()


def test_summary_counts_only_what_the_task_wrote(world, monkeypatch):
    found = summary_of(world, path := end(world, "a", 1))
    assert (found.files, found.bytes, found.has_undeclared) == (4, MB + 3, True)
    assert (found.names, found.is_partial) == ([".cache", "data", "deep", "edited.py"], False)
    write(path, {f"many/{number}": "" for number in range(100)})
    monkeypatch.setattr(result_trees, "MAX_COUNTED", 50)
    assert summary_of(world, path).is_partial


@pytest.mark.parametrize(
    ("version", "folder", "expected"),
    [
        (1, "outputs", Kept(["out", "runs/*/score"], is_trimmed=True)),
        (
            2,
            "results",
            Kept(
                ["out", "runs/*/score"], False, [1000, 2000], True, NOW, True, ["runs", "c1"], True
            ),
        ),
    ],
)
def test_record_of_each_format_is_read(tmp_path, version, folder, expected):
    text = (Path(__file__).parents[3] / f"fixtures/outputs-format-{version}.json").read_text()
    write(tmp_path, {f"sandboxes/{folder}/a": text})
    assert Results(str(tmp_path)).get("a") == expected


def test_record_of_format_1_stays_readable_for_a_rollback_until_its_sandbox_goes(tmp_path):
    text = (Path(__file__).parents[3] / "fixtures/outputs-format-1.json").read_text()
    write(tmp_path, {"sandboxes/outputs/a": text})
    Results(str(tmp_path)).update("a", removed_wall_s=NOW)

    results = Results(str(tmp_path))
    assert results.get("a").removed_wall_s == NOW
    assert [each.read_text() for each in tmp_path.glob("sandboxes/outputs/*")] == [text]
    results.forget("a")
    assert not list(tmp_path.glob("sandboxes/*/*"))


def test_torn_record_keeps_everything_and_a_newer_one_is_refused(tmp_path):
    write(tmp_path, {"sandboxes/results/a": ""})
    assert Results(str(tmp_path)).get("a") == Kept()
    write(tmp_path, {"sandboxes/results/a": '{"format": 3}'})
    with pytest.raises(UnsupportedFormat):
        Results(str(tmp_path))


def test_running_attempt_supersedes_its_predecessor_and_the_attempts_that_never_started(world):
    earlier = parts_of(end(world, "earlier"))
    results = world.collector.results
    results.add("unrelated", Kept(["declared"]))
    for name in ("unstarted", "failed-in-set-up"):
        results.add(name, Kept(["declared"], predecessor=earlier))
    results.add("running", Kept(["declared"], predecessor=(*earlier[:-1], "failed-in-set-up")))

    Keeper(Path("/nonexistent"), world.collector).running("running")

    superseded = {name for name in results.ids() if results.get(name).is_superseded}
    assert superseded == {"earlier", "unstarted", "failed-in-set-up"}


def test_lock_that_the_set_up_step_has_rewritten_is_no_result(tmp_path):
    lock = write(tmp_path / "task", {"uv.lock": "x"}) / "uv.lock"
    with result_trees.opened(str(tmp_path), ("task",), Kept()) as (_, tree):
        assert tree.summary().names == ["uv.lock"]
        os.utime(lock, ns=(RELOCKED_MTIME_NS,) * 2)
        assert tree.summary() is None
