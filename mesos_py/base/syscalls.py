"""Linux system calls that portable builds of Python lack.

CPython omits a function if the machine that built it lacked the call, whatever the running kernel
offers. The builds of conda-forge and uv target old C libraries.

The warden imports this module, so it may only depend on the standard library.
"""

# ruff: noqa: TID251

from __future__ import annotations

import ctypes
import errno
import os
import signal
from typing import Final

# These two have the same numbers on all architectures except Alpha and MIPS.
_SYS_PIDFD_SEND_SIGNAL: Final = 424
_SYS_PIDFD_OPEN: Final = 434
# For glibc before 2.27, which has no wrapper.
_SYS_MEMFD_CREATE: Final = {"x86_64": 319, "aarch64": 279, "ppc64le": 360}
_MFD_CLOEXEC: Final = 1

# The kernel, a seccomp filter or the file system refuses to copy.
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


def memfd_create(name: str) -> int:
    """Return a close-on-exec descriptor of a new file in memory. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, _MFD_CLOEXEC)
    if hasattr(_libc, "memfd_create"):
        return _checked(_libc.memfd_create(os.fsencode(name), _MFD_CLOEXEC))
    # -1 fails with ENOSYS.
    number = _SYS_MEMFD_CREATE.get(os.uname().machine, -1)
    return _syscall(number, os.fsencode(name), _MFD_CLOEXEC)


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


def _syscall(*arguments: int | bytes) -> int:
    # syscall(2) is variadic and reads each argument as a long.
    words = [ctypes.c_long(each) if isinstance(each, int) else each for each in arguments]
    return _checked(_libc.syscall(*words))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
