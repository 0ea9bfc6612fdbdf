"""The guard of MPI launchers, around small programs that stand in for a launcher."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager

import psutil
import pytest

from frameworks.runtime import mpi_guard
from tests.kit.listeners import NOBODY, assert_dropped, ports_of
from tests.kit.waiting import LIMIT_S, gone, until

# Tells each peer its port number. The arguments are the process's name and the socket's timeout.
SERVER = """
import socket, sys
with open("/proc/self/comm", "w") as name:
    name.write(sys.argv[1])
with socket.create_server(("", 0)) as server:
    server.settimeout(eval(sys.argv[2]))
    print(server.getsockname()[1], flush=True)
    for _ in range(3):
        connection, peer = server.accept()
        connection.sendall(b"%d" % peer[1])
        connection.close()
sys.stdin.read()
"""
# Runs a command under another seccomp supervisor. Linux allows only one supervisor per process.
UNGUARDABLE = [
    sys.executable,
    "-c",
    """
import os, sys, threading
from frameworks.runtime.mpi_guard import seccomp, serving
child, calls = serving.start(os.fork, lambda: os.execv(sys.argv[1], sys.argv[1:]))
def resume():
    while seccomp.has_callers(calls):
        seccomp.Call(calls).resume()
threading.Thread(target=resume, daemon=True).start()
os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
""",
]


@contextmanager
def guarded(*command, peers="", **options):
    argv = [*mpi_guard.HERE, mpi_guard.LOOPBACK, *command]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    env = os.environ | {mpi_guard.PEERS_VARIABLE: peers}
    with subprocess.Popen(argv, env=env, text=True, **pipes, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def server(name="mpiexec", timeout_s=None, peers=""):
    with guarded(sys.executable, "-ISc", SERVER, name, repr(timeout_s), peers=peers) as process:
        yield psutil.Process(process.pid), int(process.stdout.readline())


def assert_served(port, count=1, uid=-1):
    peers = [socket.socket() for _ in range(count)]
    try:
        for peer in peers:
            os.fchown(peer.fileno(), uid, -1)
            peer.settimeout(LIMIT_S)
            peer.connect(("127.0.0.1", port))
        assert [int(peer.recv(9)) for peer in peers] == [peer.getsockname()[1] for peer in peers]
    finally:
        for peer in peers:
            peer.close()


@pytest.mark.parametrize("timeout_s", [None, LIMIT_S], ids=["blocking", "polling"])
def test_guard_moves_a_launchers_port_to_loopback_and_closes_it_with_the_launcher(timeout_s):
    with server(timeout_s=timeout_s) as (guard, port):
        assert ports_of(guard) == [("127.0.0.1", port)]
        assert not ports_of(*guard.children())
        assert_served(port, count=3)
        until(lambda: not ports_of(guard))


def test_guard_leaves_the_ports_of_other_programs_alone():
    with server("rank") as (guard, port):
        assert ports_of(*guard.children()) == [("0.0.0.0", port)]
        assert_served(port)


@pytest.mark.needs("root")
def test_guard_admits_another_account_only_if_the_variable_names_it():
    with server(peers="10.0.0.0/8, 1234") as (_, port):
        assert_dropped("127.0.0.1", port, uid=NOBODY)
        assert_served(port, uid=1234)
    with server(peers="127.0.0.0/8") as (_, port):
        assert_dropped("127.0.0.1", port, uid=NOBODY)
    with server(peers=mpi_guard.ANY) as (_, port):
        assert_served(port, uid=NOBODY)


@pytest.mark.parametrize(("script", "code"), [("exit 7", 7), ("kill -TERM $$", -signal.SIGTERM)])
def test_guard_exits_like_its_command(script, code):
    with guarded("sh", "-c", script) as process:
        assert process.wait(LIMIT_S) == code


def test_guard_forwards_signals_and_its_command_dies_with_it():
    script = "trap 'echo signalled' USR1; echo $$; while :; do read -r _; done"
    with guarded("sh", "-c", script) as process:
        pid = int(process.stdout.readline())
        process.send_signal(signal.SIGUSR1)
        assert process.stdout.readline() == "signalled\n"
    until(lambda: gone(pid))


@pytest.mark.parametrize(
    ("rule", "address"), [(mpi_guard.LOOPBACK, "127.0.0.1"), (mpi_guard.NETWORK, "0.0.0.0")]
)
def test_outer_guard_applies_the_rule_of_an_inner_guard(rule, address):
    command = [*mpi_guard.HERE, rule, sys.executable, "-ISc", SERVER, "mpiexec", "None"]
    with guarded(*command) as process:
        port, guard = int(process.stdout.readline()), psutil.Process(process.pid)
        assert ports_of(guard) == [(address, port)]
        assert_served(port)


@pytest.mark.needs("root")
def test_guard_still_applies_its_rule_to_a_launcher_with_an_empty_environment():
    with guarded("env", "-i", sys.executable, "-ISc", SERVER, "mpiexec", "None") as process:
        port = int(process.stdout.readline())
        assert ports_of(psutil.Process(process.pid)) == [("127.0.0.1", port)]
        assert_dropped("127.0.0.1", port, uid=NOBODY)


def test_process_that_outlives_the_command_can_still_listen():
    # The server starts only once the guard has exited and the test has sent a line.
    script = 'exec 3<&0; (read -r _; exec "$@") <&3 & exit 7'
    with guarded(
        "sh", "-c", script, "sh", sys.executable, "-ISc", SERVER, "rank", "None"
    ) as process:
        assert process.wait(LIMIT_S) == 7
        print(file=process.stdin, flush=True)
        assert_served(int(process.stdout.readline()), count=3)


def test_guard_that_cannot_intercept_calls_does_not_run_its_command():
    argv = [*UNGUARDABLE, *mpi_guard.HERE, mpi_guard.LOOPBACK, "echo", "ran"]
    ended = subprocess.run(argv, capture_output=True, text=True, timeout=LIMIT_S)
    assert (ended.returncode, ended.stdout) == (1, "")
    assert f"set {mpi_guard.PEERS_VARIABLE}=" in ended.stderr
