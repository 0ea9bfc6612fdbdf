"""Access to the cgroup filesystem.

Each value is written in a single system call, and writes never create files. Errors include the
path and any value.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import signal
from pathlib import Path
from typing import Final

from mesos_py.errors import MesosPyError, shown

PROCS: Final = "cgroup.procs"
_EFD_CLOEXEC: Final = os.O_CLOEXEC
_EFD_NONBLOCK: Final = os.O_NONBLOCK
_GONE: Final = frozenset({errno.ENOENT, errno.ENODEV})
MOUNTINFO: Final = Path("/proc/self/mountinfo")
SELF_CGROUP: Final = Path("/proc/self/cgroup")


class CgroupError(MesosPyError):
    """A cgroup operation failed. `number` is the errno."""

    code = "cgroup"

    def __init__(self, what: str, path: str, number: int, value: str | None = None) -> None:
        text = f"cannot {what} {path}: "
        if value is not None:
            text += f"{shown(value)}: "
        text += os.strerror(number)
        super().__init__(text, file=path, value=value, errno=number)
        self.what = what
        self.path = path
        self.number = number
        self.value = value

    def __reduce__(self) -> tuple[object, ...]:
        return (type(self), (self.what, self.path, self.number, self.value))

    @property
    def gone(self) -> bool:
        """Whether the cgroup or file does not exist."""
        return self.number in _GONE


class Group:
    """A cgroup directory."""

    __slots__ = ("path",)

    def __init__(self, path: str) -> None:
        self.path = path

    def __repr__(self) -> str:
        return f"Group({self.path!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Group) and other.path == self.path

    def __hash__(self) -> int:
        return hash(self.path)

    def child(self, *names: str) -> Group:
        """Return a descendant cgroup, which need not exist. Names may contain slashes."""
        return type(self)("/".join((self.path, *names)))

    def file(self, name: str) -> str:
        return f"{self.path}/{name}"

    # ---- Directories ----------------------------------------------------------------

    def exists(self) -> bool:
        return Path(self.path).is_dir()

    def has(self, name: str) -> bool:
        return Path(self.path, name).exists()

    def make(self) -> None:
        """Create the cgroup if it is missing. Its parent must exist."""
        try:
            os.mkdir(self.path, 0o755)  # noqa: PTH102 (the path is a str)
        except FileExistsError:
            pass
        except OSError as error:
            raise CgroupError("create", self.path, error.errno or errno.EIO) from None

    def remove(self) -> bool:
        """Remove the cgroup if it exists. Return False if it is busy."""
        try:
            os.rmdir(self.path)  # noqa: PTH106 (the path is a str)
        except FileNotFoundError:
            pass
        except OSError as error:
            if error.errno in (errno.EBUSY, errno.ENOTEMPTY):
                return False
            raise CgroupError("remove", self.path, error.errno or errno.EIO) from None
        return True

    def children(self) -> list[str]:
        """Return the names of the child cgroups, or [] if this one does not exist."""
        try:
            # A directory has two links plus one per subdirectory. Listing a cgroup is much slower.
            if os.stat(self.path).st_nlink == 2:  # noqa: PTH116 (the path is a str)
                return []
            with os.scandir(self.path) as entries:
                return [each.name for each in entries if each.is_dir(follow_symlinks=False)]
        except FileNotFoundError:
            return []
        except OSError as error:
            raise CgroupError("list", self.path, error.errno or errno.EIO) from None

    def tree(self) -> list[Group]:
        """Return this cgroup and all its descendants, children first."""
        found = [each for name in self.children() for each in self.child(name).tree()]
        return [*found, self]

    def delegated(self) -> bool:
        """Return whether systemd has marked this cgroup as delegated."""
        for name in ("user.delegate", "trusted.delegate"):
            with contextlib.suppress(OSError):
                if os.getxattr(self.path, name) == b"1":
                    return True
        return False

    # ---- Files ----------------------------------------------------------------------

    def read(self, name: str) -> str:
        path = self.file(name)
        try:
            fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                pieces = []
                while piece := os.read(fd, 65536):
                    pieces.append(piece)
            finally:
                os.close(fd)
        except OSError as error:
            raise CgroupError("read", path, error.errno or errno.EIO) from None
        return b"".join(pieces).decode("utf-8", "replace")

    def read_or_none(self, name: str) -> str | None:
        """Return a file's content, or None if it cannot be read."""
        try:
            return self.read(name)
        except CgroupError:
            return None

    def write(self, name: str, value: str | int) -> None:
        path = self.file(name)
        try:
            fd = os.open(path, os.O_WRONLY | os.O_TRUNC | os.O_CLOEXEC)
            try:
                os.write(fd, str(value).encode())
            finally:
                os.close(fd)
        except OSError as error:
            raise CgroupError("write", path, error.errno or errno.EIO, str(value)) from None

    def pids(self) -> list[int]:
        """Return the cgroup's pids, or [] if it does not exist."""
        try:
            return [int(pid) for pid in self.read(PROCS).split()]
        except CgroupError as error:
            if error.gone:
                return []
            raise


# --- Notifications -------------------------------------------------------------------------------


class EventSource:
    """A descriptor that becomes ready in epoll when a cgroup event occurs."""

    def __init__(self, fd: int, mask: int, *, counter: bool) -> None:
        self.fd = fd
        self.mask = mask
        self._counter = counter

    def rearm(self) -> bool:
        """Consume the pending event. Return False if the cgroup has been removed."""
        try:
            if self._counter:
                os.read(self.fd, 8)
            else:
                os.pread(self.fd, 4096, 0)
        except BlockingIOError:
            pass
        except OSError:
            return False
        return True

    def close(self) -> None:
        os.close(self.fd)


def watch_v1(group: Group, name: str) -> EventSource:
    """Subscribe to a v1 control file's events through `cgroup.event_control`."""
    path = group.file(name)
    try:
        fd = os.eventfd(0, _EFD_CLOEXEC | _EFD_NONBLOCK)
        try:
            file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                group.write("cgroup.event_control", f"{fd} {file}")
            finally:
                os.close(file)  # not needed after registration
        except BaseException:
            os.close(fd)
            raise
    except OSError as error:
        raise CgroupError("watch", path, error.errno or errno.EIO) from None
    return EventSource(fd, select.EPOLLIN, counter=True)


def watch_v2(group: Group, name: str) -> EventSource:
    """Subscribe to changes of a v2 events file, which it signals with POLLPRI."""
    path = group.file(name)
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError as error:
        raise CgroupError("watch", path, error.errno or errno.EIO) from None
    notice = EventSource(fd, select.EPOLLPRI, counter=False)
    notice.rearm()
    return notice


# ---- Processes ----------------------------------------------------------------------------

_PF_EXITING: Final = 0x4
_SIGKILL_BIT: Final = 1 << (signal.SIGKILL - 1)


def is_dying(pid: int) -> bool:
    """Return whether a process or thread is exiting or has a pending SIGKILL.

    An OOM victim can take a long time to release its memory.
    """
    try:
        # `comm` can itself contain parentheses.
        stat = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        status = Path(f"/proc/{pid}/status").read_bytes()
    except OSError:
        return True
    if int(stat[6]) & _PF_EXITING:
        return True
    return any(
        int(line.split()[1], 16) & _SIGKILL_BIT
        for line in status.splitlines()
        if line.startswith((b"SigPnd:", b"ShdPnd:"))
    )


# ---- Devices ----------------------------------------------------------------------------


def io_schedulers() -> set[str]:
    """Return the I/O schedulers that the host's disks use."""
    found = set()
    for path in Path("/sys/block").glob("*/queue/scheduler"):
        with contextlib.suppress(OSError):
            found |= {word[1:-1] for word in path.read_text().split() if word.startswith("[")}
    return found


def device_beneath(path: str) -> str:
    """Return MAJOR:MINOR of the whole disk (not the partition) that holds `path`.

    Raises CgroupError if there is no block device, as with NFS or tmpfs.
    """
    try:
        number = os.stat(path).st_dev  # noqa: PTH116 (the path is a str)
    except OSError as error:
        raise CgroupError("find the disk of", path, error.errno or errno.EIO) from None
    found = f"{os.major(number)}:{os.minor(number)}"
    entry = Path("/sys/dev/block", found)
    if not entry.exists():
        raise CgroupError("find the disk of", path, errno.ENOTBLK)
    if (entry / "partition").exists():
        return (entry.resolve().parent / "dev").read_text().strip()
    return found
