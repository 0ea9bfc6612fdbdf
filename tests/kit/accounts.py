"""Sockets that belong to other Unix accounts, for tests that run as root."""

import ctypes
import pwd
from collections.abc import Iterator
from contextlib import contextmanager

NOBODY = pwd.getpwnam("nobody").pw_uid
DAEMON = pwd.getpwnam("daemon").pw_uid


@contextmanager
def sockets_of(uid: int) -> Iterator[None]:
    """Give the sockets that this thread creates or accepts to an account."""
    # Unlike seteuid, setfsuid leaves the other threads alone.
    set_file_user = ctypes.CDLL(None).setfsuid
    before = set_file_user(uid)
    try:
        yield
    finally:
        set_file_user(before)
