"""The loop of a fork server, without any child."""

from __future__ import annotations

import os
import signal
import socket

import pytest

from frameworks.runtime.forkloop import ForkLoop


@pytest.fixture
def link():
    """Yield a socket pair, and restore the signal handling afterwards."""
    handler = signal.getsignal(signal.SIGCHLD)
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with ours, theirs:
        yield ours, theirs
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, handler)


def test_fork_server_loop_handles_commands_and_sigchld_until_the_peer_closes(link):
    ours, theirs = link
    loop: ForkLoop[int] = ForkLoop(theirs)
    seen: list[bytes | str] = []

    def obey() -> bool:
        seen.append(order := theirs.recv(10))
        if order == b"fork":
            os.kill(os.getpid(), signal.SIGCHLD)
        return bool(order)

    def reap() -> None:
        seen.append("reap")
        ours.close()

    ours.send(b"fork")
    loop.run(obey, reap)
    assert seen == [b"fork", "reap", b""]
    assert loop.fds[0] == theirs.fileno()
    for fd in loop.fds[1:]:
        os.close(fd)
