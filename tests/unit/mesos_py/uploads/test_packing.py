"""Packing of uploads, and their extraction by the fetcher."""

import hashlib
import io
import itertools
import os
from pathlib import Path

import pytest

from agent.fetcher import archives
from agent.fetcher.tree import MAX_DEPTH, Tree, UnsafeEntry
from agent.os_level.sandbox import closing
from mesos_py.errors import InvalidValue
from mesos_py.uploads import Upload, packing


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "src" / "lib").mkdir(parents=True)
    (tmp_path / "sandbox").mkdir()
    monkeypatch.chdir(tmp_path / "src")
    Path("job.sh").write_text("job")
    Path("lib/a.py").write_text("a")


def scan(*paths, exclude=(), max_bytes=1 << 20):
    return packing.scan(map(packing.source_of, paths), exclude, max_bytes)


def names(*paths, **options):
    return [each.info.name for each in scan(*paths, **options)[0]]


def ship(*paths):
    (entries, size), archive = scan(*paths), io.BytesIO()
    digest = packing.pack(entries, archive, lambda _: None)
    assert (archive.tell(), hashlib.sha256(archive.getvalue()).hexdigest()) == (size, digest)
    archive.seek(0)
    with closing(os.open("../sandbox", os.O_RDONLY)) as root:
        form = archives.format_of("a.tar")
        archives.unpack(archive, form, [], Tree(root, size), lambda *_: None, exact=True)
    return Path("../sandbox")


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        (["./lib/a.py"], ["a.py"]),
        (["lib/", "lib"], ["lib", "lib/a.py"]),
        (["lib/."], ["a.py"]),
        (["././lib/a.py"], ["lib/a.py"]),
        ([".", "job.sh"], ["job.sh", "lib", "lib/a.py"]),
        (["lib/.."], ["src", "src/job.sh", "src/lib", "src/lib/a.py"]),
    ],
)
def test_paths_get_their_documented_names_in_the_sandbox(paths, expected):
    assert names(*paths) == expected


def test_exclude_patterns_match_names_and_sandbox_paths():
    assert names(".", exclude=["*.sh", "lib/a.py"]) == ["lib"]


@pytest.mark.parametrize("mode", [0o400, 0o555, 0o640, 0o6755])
def test_file_keeps_its_mode_and_mtime_but_not_setuid(mode):
    Path("job.sh").chmod(mode)
    os.utime("job.sh", (5, 1234))
    found = (ship("job.sh") / "job.sh").stat()
    assert (found.st_mode & 0o7777, found.st_mtime) == (mode & 0o777, 1234)


@pytest.mark.parametrize("name", ["a b\n'$x", "é" * 120, os.fsdecode(b"\xff"), "stdout.txt"])
def test_unusual_file_name_arrives_unchanged(name):
    Path(name).write_text("x")
    assert (ship(".") / name).read_text() == "x"


def test_named_link_is_followed_and_inner_link_is_kept():
    Path("lib/b.py").symlink_to("a.py")
    Path("alias").symlink_to(Path("lib").absolute())
    assert (ship("alias") / "alias" / "b.py").readlink() == Path("a.py")


def test_client_refuses_exactly_the_links_and_depths_that_the_fetcher_refuses():
    assert packing.MAX_DEPTH == MAX_DEPTH
    with closing(os.open("../sandbox", os.O_RDONLY)) as root:
        for target in map("/".join, itertools.product(["", ".", "..", "a"], repeat=3)):
            Path("lib/link").symlink_to(target)
            try:
                Tree(root, 0).symlink(["lib", "link"], target)
            except UnsafeEntry:
                with pytest.raises(InvalidValue, match=r"outside the sandbox.*--volume PATH:"):
                    scan("lib")
            else:
                assert "lib/link" in names("lib")
            Path("lib/link").unlink()


@pytest.mark.parametrize(
    ("paths", "message"),
    [
        (["missing"], "'missing': cannot be read: No such file"),
        ([""], "is not a path"),
        (["fifo"], "'fifo': is a socket, pipe or device"),
        (["stdout"], "would replace the task's log"),
        (["job.sh", "lib/job.sh"], "'lib/job.sh': has the same name in the sandbox as 'job.sh'"),
        (["lib/./../job.sh"], "must not have '..'"),
        (["job.sh/."], "is not a directory"),
        (["job.sh", "huge"], "'huge': makes the upload larger than 1.0 MB"),
    ],
)
def test_bad_path_is_refused_by_name(paths, message):
    os.mkfifo("fifo")
    for name in ("stdout", "lib/job.sh", "huge"):
        Path(name).touch()
    os.truncate("huge", 1 << 30)
    with pytest.raises(InvalidValue, match=message):
        scan(*paths)


def test_upload_with_too_many_files_is_refused(monkeypatch):
    monkeypatch.setattr(packing, "MAX_ENTRIES", 2)
    with pytest.raises(InvalidValue, match="limit of 2 files"):
        scan(".")


@pytest.mark.parametrize("text", ["", "longer"])
def test_file_that_changes_its_size_during_packing_is_refused(text):
    entries, _ = scan("job.sh")
    Path("job.sh").write_text(text)
    with pytest.raises(InvalidValue, match="changed its size"):
        packing.pack(entries, io.BytesIO(), lambda _: None)


def test_upload_refuses_a_string_in_place_of_a_list():
    with pytest.raises(InvalidValue, match="paths: 'lib': must be a list"):
        Upload("lib")


def test_exclude_takes_a_relative_local_path_and_refuses_an_absolute_one():
    assert names("lib/.", exclude=[packing.pattern_of("./lib/a.py")]) == []
    with pytest.raises(InvalidValue, match="upload_exclude: '/src/lib'"):
        packing.pattern_of("/src/lib")
