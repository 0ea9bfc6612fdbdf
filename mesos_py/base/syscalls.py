"""Linux system calls that portable builds of Python lack.

CPython omits a function if the machine that built it lacked the call, whatever the running kernel
offers. The builds of conda-forge and uv target old C libraries.

The agent's warden process imports this module, so the module may only depend on the standard
library.
"""

# ruff: noqa: TID251

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import signal
import struct
from collections.abc import Sequence
from typing import Final

# These system calls have the same numbers on all architectures except Alpha and MIPS.
_SYS_PIDFD_SEND_SIGNAL: Final = 424
_SYS_PIDFD_OPEN: Final = 434
_SYS_OPENAT2: Final = 437
_SYS_MOUNT_SETATTR: Final = 442
# The system call number by architecture, for glibc before 2.27, which has no wrapper.
_SYS_MEMFD_CREATE: Final = {"x86_64": 319, "aarch64": 279, "ppc64le": 360}
_MFD_CLOEXEC: Final = 1
TCP_NOTSENT_LOWAT: Final = 25
_AT_FDCWD: Final = -100
_AT_SYMLINK_NOFOLLOW: Final = 0x100
_UTIME_NOW: Final = (1 << 30) - 1
_UTIME_OMIT: Final = (1 << 30) - 2
_AT_RECURSIVE: Final = 0x8000
# Flags for the `resolve` argument of `open_path`.
RESOLVE_NO_SYMLINKS: Final = 0x04
RESOLVE_IN_ROOT: Final = 0x10
_OPEN_TRIES: Final = 100
_SYS_BPF: Final = {"x86_64": 321, "aarch64": 280, "riscv64": 280, "ppc64le": 361, "s390x": 351}
_SYS_SETGROUPS: Final = {"x86_64": 116, "aarch64": 159, "riscv64": 159, "ppc64le": 81, "s390x": 206}
_SYS_STATX: Final = {"x86_64": 332, "aarch64": 291, "riscv64": 291, "ppc64le": 383, "s390x": 379}
_AT_STATX_DONT_SYNC: Final = 0x4000
_STATX_TYPE_AND_MODE: Final = 0x3
_STATX_BYTES: Final = 256
# The beginning of `struct statx`, up to the mode.
_STATX_MODE: Final = struct.Struct("28xH")
_PR_SET_DUMPABLE: Final = 4
_PIDFD_GET_INFO: Final = 0xC040FF0B
_PIDFD_INFO_EXIT: Final = 8
# The first version of `struct pidfd_info`, of which only the mask and the wait status are needed.
_PIDFD_INFO: Final = struct.Struct("Q52xi")

# The errors with which the kernel, a seccomp filter or the file system refuses copy_file_range(2).
_NO_KERNEL_COPY: Final = frozenset(
    {errno.EXDEV, errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP, errno.EBADF, errno.EPERM}
)
_COPY_BYTES: Final = 1024 * 1024

_libc: Final = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Return a close-on-exec descriptor that refers to a process. Raises OSError."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _syscall(_SYS_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Send a signal to the process that `pidfd` refers to. Raises OSError."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _syscall(_SYS_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def pidfd_wait_status(pidfd: int) -> int | None:
    """Return the wait status of any process, or None until its parent has reaped it.

    Raises OSError on Linux before 6.15, at the latest when the process has been reaped.
    """
    import fcntl  # Windows lacks it.

    answer = fcntl.ioctl(pidfd, _PIDFD_GET_INFO, _PIDFD_INFO.pack(_PIDFD_INFO_EXIT, 0))
    mask, status = _PIDFD_INFO.unpack(answer)
    return int(status) if mask & _PIDFD_INFO_EXIT else None


def memfd_create(name: str) -> int:
    """Return a close-on-exec descriptor of a new file in memory. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, _MFD_CLOEXEC)
    if hasattr(_libc, "memfd_create"):
        return _checked(_libc.memfd_create(os.fsencode(name), _MFD_CLOEXEC))
    # On an unknown architecture, system call -1 fails with ENOSYS.
    number = _SYS_MEMFD_CREATE.get(os.uname().machine, -1)
    return _syscall(number, os.fsencode(name), _MFD_CLOEXEC)


def file_mode(path: str) -> int:
    """Return a file's cached `st_mode`, so that a hung file server cannot block. Raises OSError."""
    found = ctypes.create_string_buffer(_STATX_BYTES)
    number = _SYS_STATX.get(os.uname().machine, -1)
    _syscall(number, _AT_FDCWD, os.fsencode(path), _AT_STATX_DONT_SYNC, _STATX_TYPE_AND_MODE, found)
    return int(_STATX_MODE.unpack_from(found)[0])


def bpf(command: int, attributes: bytes) -> int:
    """Call bpf(2) with a packed `bpf_attr`, and return its result. Raises OSError."""
    return _syscall(_SYS_BPF.get(os.uname().machine, -1), command, attributes, len(attributes))


def copy_file_range(
    source: int, target: int, count: int, source_offset: int, target_offset: int | None = None
) -> int:
    """Copy up to `count` bytes, inside the kernel if possible, and return the number copied.

    Without `target_offset`, this writes at the target's position and advances it.
    """
    if hasattr(os, "copy_file_range"):
        try:
            return os.copy_file_range(source, target, count, source_offset, target_offset)
        except OSError as error:
            if error.errno not in _NO_KERNEL_COPY:
                raise
    data = os.pread(source, min(count, _COPY_BYTES), source_offset)
    if target_offset is None:
        return os.write(target, data)
    return os.pwrite(target, data, target_offset)


def syncfs(fd: int) -> None:
    """Flush the file system that contains `fd` to disk. Raises OSError."""
    _checked(_libc.syncfs(fd))


def mark_modified(directory: int, name: str) -> None:
    """Set only the modification time of a file or link to now. Raises OSError.

    inotify reports this as a write. `os.utime` sets both times, which gives only IN_ATTRIB.
    """
    times = struct.pack("4l", 0, _UTIME_OMIT, 0, _UTIME_NOW)
    _checked(_libc.utimensat(directory, os.fsencode(name), times, _AT_SYMLINK_NOFOLLOW))


def open_path(directory: int, path: str, resolve: int) -> int:
    """Return an O_PATH descriptor, with the path restrictions of openat2(2). Raises OSError."""
    how = struct.pack("3Q", os.O_PATH | os.O_CLOEXEC, 0, resolve)
    call = (_SYS_OPENAT2, directory, os.fsencode(path), how, len(how))
    for _ in range(_OPEN_TRIES):
        # Retry on EAGAIN, which any concurrent mount or rename can cause while ".." is resolved.
        with contextlib.suppress(BlockingIOError):
            return _syscall(*call)
    return _syscall(*call)


def set_file_credentials(uid: int, gid: int, groups: Sequence[int]) -> None:
    """Set the IDs with which the calling thread accesses files. Needs root; raises OSError."""
    # The C library's setgroups would change every thread of the process.
    number = _SYS_SETGROUPS.get(os.uname().machine, -1)
    _syscall(number, len(groups), struct.pack(f"{len(groups)}I", *groups))
    _libc.setfsgid(gid)
    _libc.setfsuid(uid)
    # The change clears the dumpable flag, which would close /proc/PID/fd to a root process that
    # lacks CAP_SYS_PTRACE.
    _checked(_libc.prctl(_PR_SET_DUMPABLE, ctypes.c_ulong(1)))


def unshare(flags: int) -> None:
    """Move the calling thread into new namespaces. Raises OSError."""
    _checked(_libc.unshare(flags))


def mount(source: str, target: str, kind: str, flags: int, options: str = "") -> None:
    """Call mount(2). Raises OSError."""
    names = map(os.fsencode, (source, target, kind))
    _checked(_libc.mount(*names, ctypes.c_ulong(flags), os.fsencode(options)))


def restrict_mounts(path: str, attributes: int) -> None:
    """Set MOUNT_ATTR flags on a mount and all mounts below it (Linux 5.12). Raises OSError."""
    change = struct.pack("4Q", attributes, 0, 0, 0)
    _syscall(_SYS_MOUNT_SETATTR, _AT_FDCWD, os.fsencode(path), _AT_RECURSIVE, change, len(change))


def _syscall(*arguments: int | bytes | ctypes.Array[ctypes.c_char]) -> int:
    # syscall(2) is variadic and reads each argument as a long.
    words = [ctypes.c_long(each) if isinstance(each, int) else each for each in arguments]
    return _checked(_libc.syscall(*words))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
