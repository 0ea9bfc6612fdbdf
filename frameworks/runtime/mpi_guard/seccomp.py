"""Intercept the socket calls of a process tree. See seccomp_unotify(2).

A filter suspends each of these calls until the guard answers it. Children inherit the filter. To
reach a caller's descriptors and memory, the guard must be allowed to trace it, which Linux permits
for a descendant with the same user.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import re
import select
import socket
import struct
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.base.syscalls import pidfd_open


class _Architecture(NamedTuple):
    audit_code: int
    seccomp: int
    calls: dict[int, str]


_ARCHITECTURES: Final = {
    "x86_64": _Architecture(
        0xC000003E, 317, {50: "listen", 51: "getsockname", 43: "accept", 288: "accept4"}
    ),
    "aarch64": _Architecture(
        0xC00000B7, 277, {201: "listen", 204: "getsockname", 202: "accept", 242: "accept4"}
    ),
}
# The first release in which a supervisor can give a descriptor to the caller.
_OLDEST_LINUX: Final = [5, 9]
_PIDFD_GETFD: Final = 438
_PR_SET_NO_NEW_PRIVS: Final = 38
# linux/filter.h and linux/seccomp.h
_LOAD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_NUMBER_OFFSET, _ARCHITECTURE_OFFSET = 0, 4
_ALLOW, _NOTIFY = 0x7FFF0000, 0x7FC00000
_SET_MODE_FILTER, _SPEC_ALLOW, _NEW_LISTENER = 1, 4, 8
_RECEIVE, _SEND, _IS_WAITING, _ADD_DESCRIPTOR = 0xC0502100, 0xC0182101, 0x40082102, 0x40182103
_CONTINUE, _SET_DESCRIPTOR = 1, 1
_NOTIFICATION: Final = struct.Struct("=QI4xi12x6Q")
_RESPONSE: Final = struct.Struct("=QqiI")
_ADDITION: Final = struct.Struct("=QIIII")
_INSTRUCTION: Final = struct.Struct("=HBBI")
_ADDRESS_BYTES: Final = 128
# The descriptor and backlog of a call of `listen` that fails unless a guard answers it.
_GREETING: Final = (-1, 0x4D5049)

_libc: Final = ctypes.CDLL(None, use_errno=True)


def _checked(name: str, result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{name}: {os.strerror(number)}")
    return result


def _architecture() -> _Architecture:
    return _ARCHITECTURES[os.uname().machine]


def check_host() -> None:
    """Raise OSError if this host cannot intercept calls."""
    host = os.uname()
    release = [int(each) for each in re.findall(r"\d+", host.release)[:2]]
    if host.machine not in _ARCHITECTURES or release < _OLDEST_LINUX:
        raise OSError(errno.ENOSYS, "Linux 5.9 or later on x86-64 or Arm64 is required")
    if Path("/proc/self").readlink().name != str(os.getpid()):
        raise OSError(errno.ESRCH, "/proc belongs to another PID namespace")


def is_guarded() -> bool:
    """Return whether a guard already answers this process's calls."""
    return bool(_libc.listen(*_GREETING) == 0)


def has_callers(notifications: int) -> bool:
    """Return whether any process with the filter remains."""
    poll = select.poll()
    poll.register(notifications, select.POLLHUP)
    return not poll.poll(0)


def install_filter() -> int:
    """Filter this process's calls, and return the descriptor that reports them. Raises OSError."""
    architecture = _architecture()
    count = len(architecture.calls)
    # A jump gives the number of instructions to skip if its test is true, and if it is false.
    program = [
        (_LOAD, 0, 0, _ARCHITECTURE_OFFSET),
        (_JUMP_IF_EQUAL, 0, count + 1, architecture.audit_code),
        (_LOAD, 0, 0, _NUMBER_OFFSET),
        *((_JUMP_IF_EQUAL, count - n, 0, call) for n, call in enumerate(architecture.calls)),
        (_RETURN, 0, 0, _ALLOW),
        (_RETURN, 0, 0, _NOTIFY),
    ]
    code = ctypes.create_string_buffer(b"".join(_INSTRUCTION.pack(*each) for each in program))
    header = struct.pack("HP", len(program), ctypes.addressof(code))
    # Linux requires this of an unprivileged process before it accepts a filter.
    _checked("prctl", _libc.prctl(_PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0))))
    # Without _SPEC_ALLOW, Linux before 5.16 would slow the ranks with a Spectre mitigation.
    flags = _NEW_LISTENER | _SPEC_ALLOW
    words = map(ctypes.c_long, (architecture.seccomp, _SET_MODE_FILTER, flags))
    return _checked("seccomp", _libc.syscall(*words, header))


def copy_descriptor(pid: int, descriptor: int) -> int:
    """Return a duplicate of another process's descriptor. Raises OSError."""
    process = pidfd_open(pid)
    try:
        words = map(ctypes.c_long, (_PIDFD_GETFD, process, descriptor, 0))
        return _checked("pidfd_getfd", _libc.syscall(*words))
    finally:
        os.close(process)


def initial_variables(pid: int | str) -> dict[str, str]:
    """Return the environment with which a process started. Raises OSError."""
    text = os.fsdecode(Path(f"/proc/{pid}/environ").read_bytes())
    entries = (each.partition("=") for each in text.split("\0"))
    return {name: value for name, _, value in entries if name}


def raw_address(of: socket.socket, *, peer: bool) -> bytes:
    """Return the `struct sockaddr` of a socket or of its peer. Raises OSError."""
    name = "getpeername" if peer else "getsockname"
    buffer, size = ctypes.create_string_buffer(_ADDRESS_BYTES), ctypes.c_uint(_ADDRESS_BYTES)
    _checked(name, getattr(_libc, name)(of.fileno(), buffer, ctypes.byref(size)))
    return buffer.raw[: size.value]


class Call:
    """A suspended system call, whose first argument is a descriptor.

    Every method, including the constructor, raises OSError if the caller has died or a signal has
    interrupted the call.
    """

    def __init__(self, notifications: int) -> None:
        """Receive the next call."""
        self._notifications = notifications
        buffer = bytearray(_NOTIFICATION.size)
        fcntl.ioctl(notifications, _RECEIVE, buffer)
        self._id, self._thread, number, *arguments = _NOTIFICATION.unpack(buffer)
        self.name = _architecture().calls[number]
        self.arguments: list[int] = arguments
        self._descriptor = ctypes.c_int(arguments[0]).value

    def is_greeting(self) -> bool:
        """Return whether this is the call of `is_guarded`."""
        backlog = ctypes.c_int(self.arguments[1]).value
        return self.name == "listen" and (self._descriptor, backlog) == _GREETING

    def variables(self) -> dict[str, str]:
        """Return the environment with which the calling process started."""
        return initial_variables(self._thread)

    def program(self) -> str:
        """Return the name of the calling process."""
        return os.fsdecode(Path(f"/proc/{self._pid()}/comm").read_bytes().strip())

    def inode(self) -> int:
        """Return the inode of the call's socket."""
        return Path(f"/proc/{self._thread}/fd/{self._descriptor}").stat().st_ino

    def open_socket(self) -> socket.socket:
        """Return a duplicate of the call's socket."""
        return socket.socket(fileno=copy_descriptor(self._pid(), self._descriptor))

    def replace_socket(self, other: socket.socket) -> None:
        """Make the call's descriptor refer to another socket."""
        self._add(_SET_DESCRIPTOR, other, self._descriptor, os.O_CLOEXEC)

    def give_socket(self, new: socket.socket, flags: int) -> int:
        """Give the caller a duplicate of a socket, and return its descriptor there."""
        return self._add(0, new, 0, flags)

    def write_address(self, address: bytes) -> None:
        """Fill in the address and length to which the second and third arguments point."""
        _, address_at, length_at, *_ = self.arguments
        if address_at:
            with Path(f"/proc/{self._thread}/mem").open("r+b", buffering=0) as memory:
                # The memory of an interrupted call may be in use for something else by now.
                fcntl.ioctl(self._notifications, _IS_WAITING, struct.pack("Q", self._id))
                (room,) = struct.unpack("I", os.pread(memory.fileno(), 4, length_at))
                os.pwrite(memory.fileno(), address[:room], address_at)
                os.pwrite(memory.fileno(), struct.pack("I", len(address)), length_at)

    def succeed(self, result: int = 0) -> None:
        self._answer(result, 0, 0)

    def fail(self, number: int) -> None:
        self._answer(0, -number, 0)

    def resume(self) -> None:
        """Let the kernel carry out the call as usual."""
        self._answer(0, 0, _CONTINUE)

    def _pid(self) -> int:
        with Path(f"/proc/{self._thread}/status").open("rb") as file:
            return next(int(line.split()[1]) for line in file if line.startswith(b"Tgid:"))

    def _add(self, how: int, source: socket.socket, target: int, flags: int) -> int:
        request = bytearray(_ADDITION.pack(self._id, how, source.fileno(), target, flags))
        descriptor: int = fcntl.ioctl(self._notifications, _ADD_DESCRIPTOR, request)
        return descriptor

    def _answer(self, result: int, error: int, flags: int) -> None:
        fcntl.ioctl(self._notifications, _SEND, _RESPONSE.pack(self._id, result, error, flags))
