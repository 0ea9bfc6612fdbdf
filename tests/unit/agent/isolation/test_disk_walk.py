"""Measuring a directory tree whose owner may be hostile."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from agent.isolation.disk.walk import MAX_OPEN, Stopped, measure_tree

KB = 1024


@contextlib.contextmanager
def opened(path: Path) -> Iterator[int]:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield fd
    finally:
        os.close(fd)


def used(path: Path) -> int:
    with opened(path) as fd:
        return measure_tree(fd).bytes


def du(path: Path) -> int:
    """Return the size that coreutils' du reports."""
    text = subprocess.run(
        ["du", "--summarize", "--one-file-system", "--block-size=1", str(path)],
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    return int(text.split()[0])


def open_files() -> int:
    # From Python 3.13, Path.iterdir uses os.scandir, which a test replaces.
    return len(os.listdir("/proc/self/fd"))  # noqa: PTH208


def fill(path: Path, size_kb: int) -> Path:
    path.write_bytes(b"x" * KB * size_kb)
    return path


def chain(top: Path, depth: int) -> None:
    """Create `depth` nested directories, deeper than any path can name."""
    fd = os.open(top, os.O_RDONLY | os.O_DIRECTORY)
    for _ in range(depth):
        os.mkdir("d", dir_fd=fd)
        below = os.open("d", os.O_RDONLY | os.O_DIRECTORY, dir_fd=fd)
        os.close(fd)
        fd = below
    os.close(fd)


@pytest.fixture
def box(tmp_path: Path) -> Iterator[Path]:
    made = tmp_path / "sandbox"
    made.mkdir()
    yield made
    # Not shutil, which recurses: some of these trees are too deep.
    subprocess.run(["rm", "-rf", str(made)], check=True)


def test_disk_usage_of_an_empty_directory_counts_only_its_own_blocks(box):
    assert used(box) == box.stat().st_blocks * 512


def test_disk_usage_sums_file_blocks_across_subdirectories(box):
    fill(box / "a", 100)
    (box / "sub" / "sub").mkdir(parents=True)
    fill(box / "sub" / "sub" / "b", 50)
    assert used(box) == du(box) >= 150 * KB


def test_disk_usage_excludes_holes_in_sparse_files(box):
    with (box / "sparse").open("wb") as file:
        file.truncate(1 << 40)
    assert used(box) == du(box) < 1 << 20


def test_disk_usage_counts_a_hard_linked_file_once(box):
    fill(box / "a", 100)
    (box / "sub").mkdir()
    os.link(box / "a", box / "b")
    os.link(box / "a", box / "sub" / "c")
    assert used(box) == du(box) < 200 * KB


def test_disk_scan_does_not_follow_symlinks(box, tmp_path):
    outside = tmp_path / "outside"
    outside.mkdir()
    fill(outside / "big", 500)
    (box / "file").symlink_to(outside / "big")
    (box / "directory").symlink_to(outside)
    (box / "above").symlink_to("..")
    (box / "itself").symlink_to("itself")
    assert used(box) == du(box) < 100 * KB


def test_disk_scan_counts_a_fifo_without_opening_it(box):
    os.mkfifo(box / "pipe")
    assert used(box) == du(box)


def test_disk_scan_counts_files_with_non_utf8_and_option_like_names(box):
    box.joinpath(os.fsdecode(b"\xff\n \xfe")).mkdir()
    fill(box / "-rf", 8)
    assert used(box) == du(box)


@pytest.mark.long
@pytest.mark.extended
def test_disk_scan_ten_thousand_directories_deep_uses_few_descriptors(box, monkeypatch):
    chain(box, 10_000)
    most = 0
    real = os.scandir

    def counting(fd):
        nonlocal most
        most = max(most, open_files())
        return real(fd)

    before = open_files()
    monkeypatch.setattr("os.scandir", counting)
    with opened(box) as fd:
        found = measure_tree(fd)
    assert found.bytes == du(box)
    assert found.skipped == 0
    assert most - before < MAX_OPEN + 10


def during_the_scan_of(monkeypatch, name: str, act) -> None:
    """Call `act` when a directory that holds `name` has just been listed."""
    real = os.scandir
    done: list[bool] = []

    class Listing:
        def __init__(self, entries):
            self.entries = entries

        def __enter__(self):
            return iter(self.found())

        def found(self):
            entries = list(self.entries)
            for entry in entries:
                entry.stat(follow_symlinks=False)
            if not done and name in [entry.name for entry in entries]:
                done.append(True)
                act()
            return entries

        def __exit__(self, *_):
            self.entries.close()

    monkeypatch.setattr("os.scandir", lambda fd: Listing(real(fd)))


def test_disk_scan_continues_when_a_directory_vanishes(box, monkeypatch):
    (box / "goes" / "sub").mkdir(parents=True)
    fill(box / "stays", 64)
    during_the_scan_of(monkeypatch, "goes", lambda: shutil.rmtree(box / "goes"))
    assert used(box) >= 64 * KB


def test_disk_scan_does_not_follow_a_directory_swapped_for_a_symlink(box, tmp_path, monkeypatch):
    outside = tmp_path / "outside"
    outside.mkdir()
    fill(outside / "big", 500)
    (box / "sub").mkdir()

    def swap() -> None:
        (box / "sub").rmdir()
        (box / "sub").symlink_to(outside)

    during_the_scan_of(monkeypatch, "sub", swap)
    assert used(box) < 100 * KB


def test_deep_directory_moved_mid_walk_does_not_lead_outside_the_sandbox(
    box, tmp_path, monkeypatch
):
    """Cover that returning through ".." would end in a tree outside the sandbox."""
    outside = tmp_path / "outside"
    outside.mkdir()
    fill(outside / "big", 500)
    chain(box, 3 * MAX_OPEN)
    second = box / "d" / "d"
    deepest = box.joinpath(*["d"] * (3 * MAX_OPEN))
    (deepest / "last").mkdir()
    fill(box / "counted", 64)
    during_the_scan_of(monkeypatch, "last", lambda: second.rename(outside / "moved"))
    with opened(box) as fd:
        found = measure_tree(fd)
    assert 64 * KB <= found.bytes < 500 * KB + 3 * MAX_OPEN * 4 * KB


def test_disk_scan_raises_stopped_when_the_stop_callback_returns_true(box):
    (box / "sub").mkdir()
    with opened(box) as fd, pytest.raises(Stopped):
        measure_tree(fd, lambda: True)


def test_disk_scan_counts_an_unreadable_directory_as_skipped(box, monkeypatch):
    (box / "closed").mkdir()
    fill(box / "closed" / "hidden", 64)
    real = os.open

    def refusing(name, *arguments, **options):
        if name == "closed":
            raise PermissionError(13, "Permission denied", name)
        return real(name, *arguments, **options)

    monkeypatch.setattr("os.open", refusing)
    with opened(box) as fd:
        found = measure_tree(fd)
    assert found.skipped == 1
    assert found.bytes < 64 * KB


KINDS = st.sampled_from(["file", "sparse", "directory", "symlink", "hard link", "pipe"])
STEPS = st.lists(st.tuples(KINDS, st.integers(0, 9), st.integers(0, 40)), max_size=25)


@settings(
    max_examples=min(40, settings().max_examples),
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
@given(steps=STEPS)
def test_measured_disk_usage_matches_du_for_any_tree(box, steps):
    top = Path(tempfile.mkdtemp(dir=box))
    places, files = [top], [fill(top / "first", 1)]
    for number, (kind, where, size_kb) in enumerate(steps):
        path = places[where % len(places)] / f"n{number}"
        if kind == "file":
            files.append(fill(path, size_kb))
        elif kind == "sparse":
            with path.open("wb") as file:
                file.truncate(size_kb << 20)
        elif kind == "directory":
            path.mkdir()
            places.append(path)
        elif kind == "symlink":
            path.symlink_to([*places, *files][where % (len(places) + len(files))])
        elif kind == "hard link":
            os.link(files[where % len(files)], path)
        else:
            os.mkfifo(path)
    assert used(top) == du(top)
