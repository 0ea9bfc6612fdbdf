"""Which of the files that a real process holds count towards its container's disk usage."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from agent.isolation.disk.footprint import Footprints
from agent.os_level.temp_dirs import parts_of

MB = 1 << 20
PRELUDE = """
import ctypes, mmap, os
def filled(fd):
    os.write(fd, os.urandom(1 << 20))
    return fd
def deleted(path, mode=os.O_RDWR):
    os.close(filled(os.open(path, os.O_CREAT | os.O_WRONLY)))
    fd = os.open(path, mode)
    os.unlink(path)
    return fd
def mapped(fd, access=mmap.ACCESS_WRITE):
    kept = mmap.mmap(fd, 0, access=access)
    kept.read()
    os.closerange(3, 100)
    return kept
"""
OVERLAY = """
os.chdir("../bundles/c")
for name in ("lower", "upper", "work", "root"):
    os.mkdir(name)
os.close(filled(os.open("lower/library", os.O_CREAT | os.O_WRONLY)))
assert not ctypes.CDLL(None).unshare(0x20000)
assert not os.system("mount --make-rprivate /")
assert not os.system("mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work x root")
os.chroot("root")
os.open("/library", os.O_RDONLY)
os.unlink("/library")
"""


def megabytes(work_dir, code, volume_bytes=0):
    for parts in (("c",), ("named-volumes",), ("bundles", "c"), parts_of("c")):
        Path(work_dir, *parts).mkdir(parents=True)
    with subprocess.Popen(
        [sys.executable, "-uSc", f"{PRELUDE}\n{code}\nprint()\nos.read(0, 1)"],
        cwd=work_dir / "c",
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as task:
        assert task.stdout.readline()
        return round(Footprints(str(work_dir)).measure(("c",), task.pid, volume_bytes).bytes / MB)


@pytest.mark.long
@pytest.mark.parametrize(
    "code",
    [
        "deleted('f')",
        "deleted('f', os.O_RDONLY)",
        "kept = mapped(deleted('f'))",
        "kept = mmap.mmap(os.dup(deleted('f')), 0)",
        "filled(os.open('.', os.O_TMPFILE | os.O_RDWR))",
        "deleted('../named-volumes/f')",
        "if os.fork(): os.wait(); os._exit(0)\nos.setsid(); deleted('f')",
        "deleted('f')\nif os.fork(): os.wait(); os._exit(0)",
        "filled(os.open('f', os.O_CREAT | os.O_RDWR)); os.link('f', 'g'); os.unlink('f')",
        f"filled(os.open('../{'/'.join(parts_of('c'))}/f', os.O_CREAT | os.O_RDWR))",
    ],
)
def test_unlinked_or_temporary_file_counts_once(tmp_path, code):
    assert megabytes(tmp_path, code) == 1


@pytest.mark.parametrize(
    "code",
    [
        "filled(ctypes.CDLL(None).memfd_create(b'f', 0))",
        "kept = mmap.mmap(-1, 1 << 20); kept.read()",
        "deleted('../library', os.O_RDONLY)",
        "kept = mapped(deleted('../library', os.O_RDONLY), mmap.ACCESS_COPY)",
    ],
)
def test_memory_and_deleted_libraries_do_not_count(tmp_path, code):
    assert megabytes(tmp_path, code) == 0


def test_unlinked_files_count_above_the_size_of_persistent_volumes(tmp_path):
    assert megabytes(tmp_path, "for name in 'abc': deleted(name)", 2 * MB) == 1


@pytest.mark.needs("root", "unshare", "mount")
@pytest.mark.extended
@pytest.mark.parametrize("code", ["deleted('/f', os.O_RDONLY)", "kept = mapped(deleted('/f'))"])
def test_unlinked_file_in_an_overlay_counts_unless_it_is_the_images(tmp_path, code):
    assert megabytes(tmp_path, OVERLAY + code) == 1


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        (["cache/file", "c/.venv/lib/file"], 0),
        (["c/.venv/lib/file"], 1),
        (["c/.venv/lib/file", "c/.venv/link"], 1),
        (["c/.venv/lib/file", "c/link"], 1),
        (["cache/file", "c/other/.venv/file"], 1),
    ],
)
def test_file_in_the_environment_counts_unless_it_is_linked_from_outside(tmp_path, paths, expected):
    first, *links = (tmp_path / each for each in paths)
    for each in (first, *links):
        each.parent.mkdir(parents=True, exist_ok=True)
    first.write_bytes(os.urandom(MB))
    for each in links:
        each.hardlink_to(first)
    assert round(Footprints(str(tmp_path)).measure(("c",), 0).bytes / MB) == expected
