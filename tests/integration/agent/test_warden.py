"""The warden with real processes: launch, exit statuses and cleanup."""

from __future__ import annotations

import os
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.agent.warden import ROOT, Warden, make, sh
from tests.kit.descriptors import no_descriptor_leak
from tests.kit.output_filters import EXPECTED, FILTERED
from tests.kit.waiting import gone, until

# A process is forked if a user is requested and spawned otherwise. Both must behave the same.
ME = (os.getuid(), os.getgid(), sorted(os.getgroups()))
ways = pytest.mark.parametrize(
    "way",
    [
        {},
        pytest.param({"user": ME}, marks=pytest.mark.needs("root"), id="forked"),
    ],
)


@pytest.fixture
def warden(tmp_path: Path) -> Iterator[Warden]:
    made = Warden(tmp_path)
    yield made
    made.close()


# ---- Starting -----------------------------------------------------------------------


@ways
def test_warden_starts_a_process_in_its_sandbox_with_its_own_session_output_and_environment(
    warden, way
):
    script = "pwd; readlink /proc/self/fd/0; env; ps -o pid=,sid=,pgid= -p $$; echo oops >&2"
    pid, status = warden.run("t", *sh(script), **way)
    assert status == 0
    lines = warden.output("t").splitlines()
    assert lines[0] == str(warden.sandbox("t"))
    assert lines[1] == "/dev/null"
    assert lines[-1].split() == [str(pid)] * 3
    assert (warden.sandbox("t") / "stderr").read_text() == "oops\n"
    assert "AGENTS_OWN" not in warden.output("t")
    assert "MESOS_CONTAINER_ID=t" in lines


@ways
def test_container_process_starts_with_default_signals_and_no_inherited_descriptors(warden, way):
    script = "grep -E '^Sig(Blk|Ign)' /proc/self/status; ls /proc/self/fd"
    warden.run("t", *sh(script), **way)
    blocked, ignored, *fds = warden.output("t").split("\n")
    # Signals 32 and 33 are internal to glibc, whose posix_spawn leaves them ignored.
    own = 1 << 31 | 1 << 32
    assert int(blocked.split()[1], 16) == int(ignored.split()[1], 16) & ~own == 0
    assert [fd for fd in fds if fd] == ["0", "1", "2", "3"]  # 3: that of ls itself


@ways
def test_task_does_not_inherit_signals_ignored_by_the_agents_parent(tmp_path, way):
    # Mimic a daemon that a shell starts in the background.
    ignored = {
        each: signal.signal(each, signal.SIG_IGN) for each in (signal.SIGQUIT, signal.SIGUSR1)
    }
    try:
        made = Warden(tmp_path)
    finally:
        for each, before in ignored.items():
            signal.signal(each, before)
    made.run("t", *sh("kill -QUIT $$; exit 7"), **way)
    _, status = made.run("u", *sh("kill -USR1 $$; exit 7"), **way)
    made.close()
    assert os.WTERMSIG(status) == signal.SIGUSR1


@ways
@pytest.mark.parametrize(
    ("script", "code", "number"),
    [
        ("exit 0", 0, None),
        ("exit 3", 3, None),
        ("exit 137", 137, None),
        ("kill -KILL $$", None, signal.SIGKILL),
        ("kill -SEGV $$", None, signal.SIGSEGV),
    ],
)
def test_warden_reports_the_exact_wait_status(warden, way, script, code, number):
    _, status = warden.run("t", *sh(script), **way)
    if number is None:
        assert os.WIFEXITED(status)
        assert os.WEXITSTATUS(status) == code
    else:
        assert os.WIFSIGNALED(status)
        assert os.WTERMSIG(status) == number


@ways
@pytest.mark.parametrize(
    ("exe", "words"),
    [
        ("/no/such/program", "cannot run '/no/such/program': No such file or directory"),
        ("no-such-program", "cannot run 'no-such-program': No such file or directory (in PATH"),
        ("/etc/passwd", "cannot run '/etc/passwd': Permission denied"),
        ("/etc", "cannot run '/etc': Permission denied"),
        ("./script", "its interpreter does not"),
        ("./text", "Exec format error"),
    ],
)
def test_unrunnable_program_is_reported_with_the_cause(warden, way, exe, words):
    warden.sandbox("t").mkdir(parents=True)
    for name, text in (("script", "#!/no/such/interpreter\n"), ("text", "no program\n")):
        (warden.sandbox("t") / name).write_text(text)
        (warden.sandbox("t") / name).chmod(0o755)
    warden.start("t", exe, **way)
    assert words in warden.receive("failed", "t")
    assert warden.run("next")[1] == 0


def test_program_is_resolved_using_the_tasks_path_variable(warden, tmp_path):
    tools = tmp_path / "tools"
    tools.mkdir()
    (tools / "mine").write_text("#!/bin/sh\necho mine\n")
    (tools / "mine").chmod(0o755)
    warden.run("t", "mine", env={"PATH": f"/no/such:{tools}"})
    assert warden.output("t") == "mine\n"
    warden.start("u", "mine", env={})
    assert "No such file or directory" in warden.receive("failed", "u")


@pytest.mark.needs("root")
def test_container_process_runs_with_only_the_uid_and_groups_of_the_requested_user(
    warden, tmp_path
):
    tmp_path.chmod(0o755)
    for parent in tmp_path.parents[:3]:
        parent.chmod(parent.stat().st_mode | 0o011)
    user = (65534, 65534, [65534])
    _, status = warden.run("t", *sh("id -u; id -G; touch mine"), user=user, owner=user[:2])
    assert status == 0
    assert warden.output("t").split() == ["65534", "65534"]
    assert (warden.sandbox("t") / "mine").stat().st_uid == 65534


@pytest.mark.needs("root")
def test_cgroup_namespace_and_rlimit_errors_name_the_failed_step(warden):
    warden.start("t", enter=["/no/such/cgroup.procs"])
    assert warden.receive("failed", "t") == "cannot enter /no/such/cgroup.procs: " + os.strerror(2)
    warden.start("u", namespaces=["/no/such/ns"])
    assert "cannot enter the namespace /no/such/ns" in warden.receive("failed", "u")
    warden.start("v", rlimits=[(7, 20, 10)])
    assert "cannot set the limit 7 to 20:10" in warden.receive("failed", "v")


@pytest.mark.needs("root")
def test_container_process_joins_cgroups_and_gets_rlimits_before_exec(warden, tmp_path):
    group = tmp_path / "cgroup.procs"
    group.touch()
    _, status = warden.run("t", *sh("ulimit -n"), enter=[str(group)], rlimits=[(7, 99, 99)])
    assert status == 0
    assert warden.output("t") == "99\n"
    assert group.read_text() == "0"


@pytest.mark.needs("root")
def test_container_process_joins_the_requested_namespace(warden):
    with subprocess.Popen(
        ["unshare", "--uts", "sh", "-c", "echo; exec sleep 1000"], stdout=-1
    ) as other:
        assert other.stdout is not None
        other.stdout.readline()
        namespace = f"/proc/{other.pid}/ns/uts"
        warden.run("t", "readlink", "/proc/self/ns/uts", namespaces=[namespace])
        assert warden.output("t").strip() == str(Path(namespace).readlink())
        other.kill()


def test_symlink_planted_as_stdout_is_not_followed(warden, tmp_path):
    canary = tmp_path / "canary"
    canary.write_text("secret")
    warden.sandbox("t").mkdir(parents=True)
    (warden.sandbox("t") / "stdout").symlink_to(canary)
    warden.start("t", *sh("echo overwritten"))
    assert "cannot open stdout" in warden.receive("failed", "t")
    assert canary.read_text() == "secret"


@pytest.mark.parametrize("part", ["..", "a/b", ""])
def test_sandbox_path_with_an_invalid_component_is_refused(warden, part):
    warden.start("t", sandbox=["agents", part])
    assert "cannot create the sandbox" in warden.receive("failed", "t")


def test_malformed_warden_start_request_fails_without_affecting_others(warden):
    warden.send(["start", {"id": "t"}], ["start", make("u")])
    assert "KeyError" in warden.receive("failed", "t")
    warden.receive("ended", "u")
    warden.start("v", "/bin/echo", "a\0b")
    assert "null" in warden.receive("failed", "v")


# ---- Signals ------------------------------------------------------------------------

# Takes a moment to handle SIGTERM, then records it in a file.
POLITE = """
import pathlib, signal, sys, time
def end(*_):
    time.sleep(0.2)
    pathlib.Path("polite").write_text("said goodbye")
    sys.exit(0)
signal.signal(signal.SIGTERM, end)
pathlib.Path("ready").touch()
while True: signal.pause()
"""
# Ignores SIGTERM.
RUDE = """
import pathlib, signal
signal.signal(signal.SIGTERM, signal.SIG_IGN)
pathlib.Path("ready").touch()
while True: signal.pause()
"""


def shell_started(warden: Warden, name: str, program: str) -> int:
    """Start a program as the child of a shell and return the shell's pid."""
    warden.sandbox(name).mkdir(parents=True)
    (warden.sandbox(name) / "srv.py").write_text(program)
    warden.start(name, *sh(f"{sys.executable} srv.py; echo x"))
    pid: int = warden.receive("started", name)
    until((warden.sandbox(name) / "ready").exists)
    return pid


def test_sigterm_reaches_the_child_of_a_shell_and_its_exit_is_awaited(warden):
    shell_started(warden, "t", POLITE)
    warden.signal("t", signal.SIGTERM)
    status = warden.receive("ended", "t")
    # The shell dies at once, but the container ends only when its program exits.
    assert (warden.sandbox("t") / "polite").read_text() == "said goodbye"
    assert os.WTERMSIG(status) == signal.SIGTERM


def test_sigterm_reaches_a_daemonized_process_once_its_parent_exits(warden):
    warden.start("t", *sh("(setsid sleep 1000 &); sleep 1000"))
    warden.receive("started", "t")
    until(lambda: len(processes_of("t")) == 3)
    warden.signal("t", signal.SIGTERM)
    # No SIGKILL is needed.
    warden.receive("ended", "t")
    assert not processes_of("t")


def test_sigkill_terminates_a_process_group_that_ignores_sigterm(warden):
    shell = shell_started(warden, "t", RUDE)
    warden.signal("t", signal.SIGTERM)
    until(lambda: gone(shell))
    assert not warden.has_received("ended", "t")
    warden.signal("t", signal.SIGKILL)
    warden.receive("ended", "t")
    assert not processes_of("t")


def test_signal_before_launch_cancels_the_container_start_request(warden):
    # While busy with the first start, the warden reads both messages about the second together.
    warden.send(["start", make("a")], ["start", make("b")], ["signal", "b", 15])
    assert warden.receive("failed", "b") == "stopped before it was started"
    warden.receive("ended", "a")


def test_signal_for_an_exited_or_unknown_container_is_ignored(warden):
    warden.run("t")
    warden.signal("t", signal.SIGKILL)
    warden.signal("unknown", signal.SIGTERM)
    assert warden.run("u")[1] == 0


# ---- What is left behind ---------------------------------------------------------------


def processes_of(name: str) -> list[int]:
    """Return all processes started for the container, even if they were reparented."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                if f"MESOS_CONTAINER_ID={name}\0".encode() in (entry / "environ").read_bytes():
                    found.append(int(entry.name))
            except OSError:
                continue
    return found


def test_background_processes_are_killed_when_the_main_process_exits(warden):
    pid, status = warden.run("t", *sh("sleep 1000 & sleep 1001 & exit 4"))
    assert os.WEXITSTATUS(status) == 4
    assert not processes_of("t")
    assert gone(pid)


def test_double_forked_daemons_are_killed_and_reaped(warden):
    script = "for i in 1 2 3; do (setsid setsid sleep 1000 & ) ; done; sleep 0.1; exit 0"
    warden.run("t", *sh(script))
    assert not processes_of("t")
    # The warden has no children left, so there are no zombies.
    assert children(warden.process.pid) == []


def test_container_exit_does_not_affect_other_containers(warden):
    warden.start("other", *sh("(setsid sleep 1000 &); sleep 1000"))
    warden.receive("started", "other")
    until(lambda: len(processes_of("other")) == 3)
    for number in range(5):
        warden.run(f"t{number}", *sh("(setsid sleep 1000 &); exit 0"))
        assert not processes_of(f"t{number}")
    assert len(processes_of("other")) == 3
    warden.signal("other", signal.SIGKILL)
    warden.receive("ended", "other")
    assert not processes_of("other")


def test_many_short_tasks_leave_no_process_descriptor_or_zombie(warden):
    warden.run("first")
    with no_descriptor_leak(warden.process.pid):
        scripts = {f"t{n}": "(sleep 1000 &); exit 0" if n % 2 else "exit 0" for n in range(200)}
        warden.send(*(["start", make(name, *sh(script))] for name, script in scripts.items()))
        for name in scripts:
            assert warden.receive("ended", name) == 0
        assert children(warden.process.pid) == []


def children(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()


# ---- The agent's end ---------------------------------------------------------------------


def test_agent_death_kills_all_container_processes(tmp_path):
    warden = Warden(tmp_path)
    warden.start("a", *sh("sleep 1000 & (setsid sleep 1000 &); sleep 1000"))
    warden.start("b", *sh("trap '' TERM; while :; do sleep 1000; done"))
    for name in ("a", "b"):
        warden.receive("started", name)
    until(lambda: len(processes_of("a")) == 4 and len(processes_of("b")) == 2)
    warden.close()
    assert not processes_of("a")
    assert not processes_of("b")


def test_warden_ignores_sigterm_sigint_and_sighup(warden):
    warden.run("up")
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        warden.process.send_signal(number)
    assert warden.run("t")[1] == 0


def test_warden_imports_no_heavy_modules():
    code = (
        "import sys, agent.containers.warden.server; "
        "big = {'grpc', 'google', 'logging', 'asyncio', 'subprocess', 'pathlib', 'click'}; "
        "sys.exit(' '.join(big & set(sys.modules)) or 0)"
    )
    done = subprocess.run(
        [sys.executable, "-S", "-c", code],
        env={"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
    )
    assert (done.returncode, done.stderr) == (0, "")


# ---- Pipes to the logs --------------------------------------------------------------


@ways
def test_piped_output_is_in_the_log_and_the_pipes_are_gone_when_the_exit_is_reported(warden, way):
    _, status = warden.run("t", *sh("seq 100000; echo end > /dev/stdout"), piped=True, **way)

    assert status == 0
    assert warden.output("t").split() == [*map(str, range(1, 100_001)), "end"]
    assert not list((warden.work_dir / "pipes").iterdir())


@pytest.mark.parametrize("script", FILTERED.values(), ids=FILTERED)
def test_output_filter_finishes_after_the_main_process_exits(warden, script):
    _, status = warden.run("t", "/bin/bash", "-c", script, piped=True)

    assert (status, warden.output("t")) == (0, EXPECTED)
    assert (warden.sandbox("t") / "stderr").read_text() == ""


def test_output_filter_that_was_only_just_forked_finishes(warden):
    for name in map(str, range(40)):
        warden.start(name, "/bin/bash", "-c", "exec > >(cat); echo a", piped=True)
    for name in map(str, range(40)):
        warden.receive("ended", name)
        assert warden.output(name) == "a\n"


def test_sigkill_ends_the_wait_for_an_output_filter(warden):
    warden.start("t", "/bin/bash", "-c", "exec > >(exec sleep 600); echo a", piped=True)
    pid = warden.receive("started", "t")
    until(lambda: not Path(f"/proc/{pid}").exists())
    warden.send(["signal", "t", signal.SIGKILL])

    assert warden.receive("ended", "t") == 0
    assert (warden.sandbox("t") / "stderr").read_text() == ""


def test_piped_command_that_cannot_start_leaves_no_pipes(warden):
    warden.start("t", "/no/such/program", piped=True)

    assert "cannot run" in warden.receive("failed", "t")
    assert not list((warden.work_dir / "pipes").iterdir())


def test_output_to_a_deleted_log_takes_no_disk_space(warden):
    script = "exec 3<stdout; rm stdout; head -c 9000000 /dev/zero; stat -Lc %s /dev/fd/3 >&2"
    warden.run("t", *sh(script), piped=True)

    assert (warden.sandbox("t") / "stderr").read_text() == "0\n"


def test_pipes_may_exceed_the_wardens_open_file_limit_and_tasks_keep_that_limit(warden):
    warden.run("first")
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.prlimit(warden.process.pid, resource.RLIMIT_NOFILE, (64, hard))
    for number in range(40):
        warden.start(f"t{number}", "/bin/sleep", "600", piped=True)
        warden.receive("started", f"t{number}")

    for name, more in {"plain": {}, "terminal": {"tty": (24, 80)}}.items():
        assert warden.run(name, *sh("ulimit -n"), piped=True, **more)[1] == 0
        assert warden.output(name).split() == ["64"]
