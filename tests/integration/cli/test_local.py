"""Readiness and cleanup of `mesos-py local`."""

import contextlib
import http.client
import json
import os
import pty
import re
import select
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.local import LIMIT_S, MESOS_PY, Ended, Local, environment
from tests.kit.waiting import gone, until

# A task that leaves its parent, its session and its process group.
ESCAPING = "setsid setsid sleep 600 & echo $! > {file}; sleep 600"


def local(directory: Path, *args: str, **options) -> Ended:
    """Run `local` to completion in its own temporary directory."""
    process = subprocess.run(
        [*MESOS_PY, "local", *args],
        cwd=directory,
        env={**environment(), "TMPDIR": str(directory), **options.pop("env", {})},
        capture_output=True,
        timeout=LIMIT_S,
    )
    return Ended(process.returncode, process.stdout, process.stderr)


def pids_below(pid: int) -> list[int]:
    """Return all descendants of `pid`, or none if it has exited."""
    found: list[int] = []
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except FileNotFoundError:
        return found
    for child in children:
        found += [int(child), *pids_below(int(child))]
    return found


# --- with a command -----------------------------------------------------------


@pytest.mark.parametrize(
    ("script", "code"), [("exit 0", 0), ("exit 7", 7), ("kill -9 $$", 137), ("kill $$", 143)]
)
@pytest.mark.extended_except("exit 7")
def test_local_cluster_exits_with_the_exit_code_of_its_command(tmp_path, script, code):
    assert local(tmp_path, "--agents", "1", "--", "sh", "-c", script).code == code


def test_local_cluster_command_sees_all_agents_and_has_exclusive_stdout(tmp_path):
    command = [*MESOS_PY, "agents", "--json"]
    ended = local(tmp_path, "--agents", "3", "--attributes", "rack:a", "--", *command)
    assert ended.code == 0
    assert ended.out.startswith(b"[\n")
    assert ended.out.count(b'"state": "connected"') == 3
    assert ended.out.count(b'"rack": "a"') == 3
    assert ended.err.startswith("ready master=127.0.0.1:")
    assert re.fullmatch(r"web console: http://127\.0\.0\.1:\d+/ui/", ended.err.splitlines()[1])


@pytest.mark.extended
def test_local_cluster_command_gets_the_master_http_address_in_its_environment(tmp_path):
    script = (
        "import os, urllib.request;"
        "url = 'http://' + os.environ['MESOS_PY_MASTER_HTTP'] + '/health';"
        "print(urllib.request.urlopen(url, timeout=60).status)"
    )
    ended = local(tmp_path, "--agents", "0", "--", sys.executable, "-c", script)
    assert (ended.code, ended.out) == (0, b"200\n")


@pytest.mark.extended
def test_local_cluster_command_inherits_stdin(tmp_path):
    argv = [*MESOS_PY, "local", "--agents", "0", "--", "cat"]
    process = subprocess.run(
        argv, input=b"typed", capture_output=True, cwd=tmp_path, env=environment(), timeout=LIMIT_S
    )
    assert (process.returncode, process.stdout) == (0, b"typed")


@pytest.mark.extended
def test_local_cluster_removes_its_temporary_directory_on_exit(tmp_path):
    local(tmp_path, "--agents", "1", "--", "true")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.extended
def test_local_cluster_kills_background_processes_of_its_command_on_exit(tmp_path):
    script = f"setsid sleep 600 & echo $! > {tmp_path}/pid"
    assert local(tmp_path, "--agents", "0", "--", "sh", "-c", script).code == 0
    assert gone(int((tmp_path / "pid").read_text()))


def test_missing_command_is_rejected_before_the_local_cluster_starts(tmp_path):
    ended = local(tmp_path, "--", "no-such-program")
    assert ended.code == 2
    assert ended.err == "mesos-py: error: COMMAND: 'no-such-program': no such program\n"


@pytest.mark.extended
def test_sigterm_to_local_cluster_kills_the_tasks_of_its_command(tmp_path):
    command = [*MESOS_PY, "run", f"echo $$ > {tmp_path}/pid; sleep 600"]
    argv = [*MESOS_PY, "local", "--agents", "1", "--", *command]
    process = subprocess.Popen(argv, cwd=tmp_path, env=environment(), stderr=subprocess.DEVNULL)
    until(lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text())
    process.terminate()
    assert process.wait(LIMIT_S) == 143
    assert gone(int((tmp_path / "pid").read_text()))


def test_local_cluster_keeps_running_when_its_command_traps_ctrl_c(tmp_path):
    """Check that the cluster survives Ctrl-C when the shell traps it."""
    script = (
        "trap 'echo caught; got=1' INT; echo waiting;"
        ' while [ -z "$got" ]; do sleep 0.05; done; echo still here'
    )
    pid, terminal = in_a_terminal(tmp_path, "--agents", "0", "--", "sh", "-c", script)
    try:
        read_until(terminal, b"waiting")
        os.write(terminal, b"\x03")
        assert b"caught" in read_until(terminal, b"still here")
    finally:
        _, status = os.waitpid(pid, 0)
        os.close(terminal)
    assert os.waitstatus_to_exitcode(status) == 0


@pytest.mark.parametrize(
    ("command", "sign", "code"),
    [([], b"Ctrl-C to stop", 0), (["--", "sh", "-c", "echo up; exec sleep 600"], b"up", 129)],
)
@pytest.mark.extended
def test_closing_the_terminal_stops_all_cluster_processes(tmp_path, command, sign, code):
    pid, terminal = in_a_terminal(tmp_path, "--agents", "1", *command)
    try:
        read_until(terminal, sign)
        below = pids_below(pid)
        assert len(below) >= 3
    finally:
        os.close(terminal)
        _, status = os.waitpid(pid, 0)
    assert os.waitstatus_to_exitcode(status) == code
    for each in below:
        assert gone(each)


def in_a_terminal(directory: Path, *args: str) -> tuple[int, int]:
    """Start `local` as a session leader on a pty, and return its pid and the pty's master end."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.chdir(directory)
        argv = [*MESOS_PY, "local", *args]
        os.execve(argv[0], argv, environment())
    return pid, terminal


def read_until(terminal: int, wanted: bytes) -> bytes:
    output = b""
    while wanted not in output:
        assert select.select([terminal], [], [], LIMIT_S)[0], output
        output += os.read(terminal, 1000)
    return output


# --- without a command --------------------------------------------------------


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
@pytest.mark.extended_except("15")
def test_signal_stops_the_local_cluster_and_its_running_tasks_with_exit_code_0(tmp_path, number):
    with Local(tmp_path, "--agents", "2") as cluster:
        file = tmp_path / "pid"
        run = cluster.start("run", ESCAPING.format(file=file), stderr=subprocess.DEVNULL)
        until(lambda: file.exists() and file.read_text())
        below = pids_below(cluster.process.pid)
        cluster.process.send_signal(number)
        assert cluster.process.wait(LIMIT_S) == 0
        run.kill()
        run.communicate()
        for pid in [*below, int(file.read_text())]:
            assert gone(pid)


def test_sigkill_of_local_cluster_leaves_no_processes_or_temporary_directory(tmp_path):
    env = {**environment(), "TMPDIR": str(tmp_path)}
    argv = [*MESOS_PY, "local", "--agents", "2"]
    process = subprocess.Popen(
        argv, cwd=tmp_path, env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    assert process.stdout is not None
    master = process.stdout.readline().decode().partition("=")[2].strip()
    file = tmp_path / "pid"
    run = subprocess.Popen(
        [*MESOS_PY, "run", "--master", master, ESCAPING.format(file=file)],
        cwd=tmp_path,
        env=environment(),
        stderr=subprocess.DEVNULL,
    )
    until(lambda: file.exists() and file.read_text())
    below = [*pids_below(process.pid), int(file.read_text())]
    assert len(below) > 5
    process.kill()
    process.communicate()
    run.kill()
    run.wait()
    until(lambda: all(gone(pid) for pid in below))
    until(lambda: not list(tmp_path.glob("mesos-py-local-*")))


@pytest.mark.parametrize("name", ["master", "agent-2"])
@pytest.mark.extended
def test_daemon_crash_stops_local_cluster_and_prints_the_daemons_log_tail(tmp_path, name):
    with Local(tmp_path, "--agents", "2") as cluster:
        (keeper,) = map(int, _children(cluster.process.pid))
        (victim,) = (
            pid
            for pid in map(int, _children(keeper))
            if f"/{name}.port" in Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ")
        )
        os.kill(victim, signal.SIGKILL)
        _, err = cluster.process.communicate(timeout=LIMIT_S)
        assert cluster.process.returncode == 1
        last = err.decode().splitlines()[-1]
        assert last == f"mesos-py: error: {name} was terminated by SIGKILL"
        assert f"\n{name}: " in err.decode()


def _children(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()


@pytest.mark.extended
def test_local_cluster_with_a_work_dir_keeps_sandboxes_and_logs_after_exit(tmp_path):
    with Local(tmp_path, "--agents", "1") as cluster:
        cluster.cli("run", "echo kept")
    logs = {path.name for path in cluster.work_dir.glob("*.log")}
    assert logs == {"master.log", "agent-1.log"}
    (out,) = {path.resolve() for path in cluster.work_dir.rglob("stdout")}
    assert out.read_text() == "kept\n"


@pytest.mark.extended
def test_local_cluster_can_reuse_a_work_directory(tmp_path):
    for _ in range(2):
        with Local(tmp_path, "--agents", "1") as cluster:
            assert cluster.cli("run", "echo x").out == b"x\n"


# --- resources ----------------------------------------------------------------


@pytest.mark.extended
def test_local_agents_get_disjoint_port_ranges(tmp_path):
    command = [*MESOS_PY, "agents", "--json"]
    text = "cpus:1;mem:64;ports:[20100-20199]"
    ended = local(tmp_path, "--agents", "2", "--resources", text, "--", *command)
    first, second = (row["total"] for row in json.loads(ended.out))
    assert {first["ports"], second["ports"]} == {"[20100-20149]", "[20150-20199]"}
    assert (first["cpus"], first["mem"]) == (second["cpus"], second["mem"]) == (1.0, 64.0)


# --- what goes wrong ----------------------------------------------------------


@pytest.mark.parametrize("text", ["cpus", "cpus:-1", "cpus:nan", "mem:x", "ports:[5-1]"])
def test_malformed_resources_exit_2_with_a_one_line_error(tmp_path, text):
    ended = local(tmp_path, "--resources", text, "--", "true")
    assert ended.code == 2
    assert ended.err.startswith("mesos-py: error: resources")
    assert len(ended.err.splitlines()) == 1


@pytest.mark.extended
def test_master_port_in_use_fails_with_an_error_naming_the_port(tmp_path):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = str(taken.getsockname()[1])
        ended = local(tmp_path, "--port", port, "--", "true")
    assert ended.code == 1
    assert ended.err.splitlines()[-1] == "mesos-py: error: master exited with status 1"
    assert f"port {port} on 127.0.0.1 is in use" in ended.err


@pytest.mark.extended
def test_second_local_cluster_on_a_work_dir_fails_without_harming_the_first(tmp_path):
    with Local(tmp_path, "--agents", "1") as first:
        ended = local(tmp_path, "--work-dir", str(first.work_dir), "--", "true")
        assert ended.code == 1
        assert f"{first.work_dir}" in ended.err
        assert first.cli("run", "echo unharmed").out == b"unharmed\n"


@pytest.mark.parametrize("args", [["--agents", "-1"], ["--agents", "x"], ["--port", "70000"]])
def test_local_cluster_with_an_invalid_agent_count_or_port_exits_2(tmp_path, args):
    assert local(tmp_path, *args, "--", "true").code == 2


# --- host names, flags and the working directory --------------------------------


@pytest.mark.extended
def test_local_cluster_agent_is_reachable_by_hostname_and_selectable_by_alias(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with Local(tmp_path, f"--agent-http-port={port}", "--agent-flag=gc_delay=3mins") as cluster:
        (agent,) = cluster.json("agents")
        for host in (agent["hostname"], "127.0.0.1"):
            with contextlib.closing(http.client.HTTPConnection(host, port, LIMIT_S)) as connection:
                connection.request("GET", "/flags")
                assert json.load(connection.getresponse())["flags"]["gc_delay"] == "3m"
        assert cluster.cli("run", "--host", "agent-1", "true").code == 0
        assert cluster.cli("drain", "agent-1").code == 0


@pytest.mark.extended
def test_local_cluster_prints_daemon_flag_warnings_to_stderr(tmp_path):
    flags = ["--master-flag=--quorum=2", "--master-flag=log-level=error"]
    flags += ["--agent-flag=quiet", "--agent-flag=log-format=json"]
    ended = local(tmp_path, *flags, "--", "true")
    assert ended.code == 0
    assert "quorum" in ended.err
    assert "quiet" in ended.err


def test_local_cluster_rejects_an_agent_flag_that_it_sets_itself(tmp_path):
    ended = local(tmp_path, "--agent-flag", "http_port=1")
    assert ended.code == 2
    assert "use --agent-http-port" in ended.err


@pytest.mark.extended
def test_user_modules_do_not_shadow_the_daemons_imports(tmp_path):
    library = tmp_path / "library"
    library.mkdir()
    for name in ("agent", "master", "click", "grpc", "library/agent", "library/master"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(99)")
    command = [*MESOS_PY, "run", "echo hi"]
    ended = local(tmp_path, "--", *command, env={"PYTHONPATH": str(library)})
    assert (ended.code, ended.out) == (0, b"hi\n"), ended.err
