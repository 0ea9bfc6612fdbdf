"""System calls, with and without CPython's own wrappers."""

import errno
import os
import select
import signal
import subprocess
import types

import pytest

from mesos_py.base import syscalls
from tests.kit.stripped_python import MISSING


@pytest.fixture(autouse=True, params=["this build", "portable build", "old C library"])
def build(request, monkeypatch):
    if request.param != "this build":
        for module, names in MISSING.items():
            for name in names:
                monkeypatch.delattr(module, name, raising=False)
    if request.param == "old C library":
        monkeypatch.setattr(
            syscalls, "_libc", types.SimpleNamespace(syscall=syscalls._libc.syscall)
        )


def test_a_pidfd_signals_its_process_and_reports_its_exit():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        with os.fdopen(syscalls.pidfd_open(child.pid), "rb", 0) as pidfd:
            assert not os.get_inheritable(pidfd.fileno())
            assert not select.select([pidfd], [], [], 0)[0]
            syscalls.pidfd_send_signal(pidfd.fileno(), signal.SIGKILL)
            assert child.wait() == -signal.SIGKILL
            assert select.select([pidfd], [], [], 0)[0]
            with pytest.raises(ProcessLookupError):
                syscalls.pidfd_send_signal(pidfd.fileno(), 0)


def test_pidfd_open_raises_for_a_missing_process():
    with pytest.raises(ProcessLookupError):
        syscalls.pidfd_open(2**30)


def test_a_memory_file_is_named_and_closed_on_exec():
    with os.fdopen(syscalls.memfd_create("packet"), "w+b", 0) as file:
        assert not os.get_inheritable(file.fileno())
        assert "memfd:packet" in os.readlink(f"/proc/self/fd/{file.fileno()}")  # noqa: PTH115
    with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
        syscalls.memfd_create("n" * 1000)


@pytest.mark.parametrize("across_file_systems", [False, True])
def test_copy_file_range_writes_at_the_file_position_or_a_given_offset(
    tmp_path, across_file_systems
):
    (tmp_path / "source").write_bytes(b"0123456789")
    place = syscalls.memfd_create("target") if across_file_systems else tmp_path / "target"
    with (tmp_path / "source").open("rb", 0) as source, open(place, "w+b", 0) as target:  # noqa: PTH123
        fds = source.fileno(), target.fileno()
        assert syscalls.copy_file_range(*fds, 3, 2) == 3
        assert syscalls.copy_file_range(*fds, 100, 8, 4) == 2
        assert syscalls.copy_file_range(*fds, 100, 10) == 0
        assert (source.tell(), target.tell()) == (0, 3)
        assert os.pread(target.fileno(), 100, 0) == b"234\x0089"
