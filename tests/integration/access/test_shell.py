"""`mesos-py shell`, and the programs that detach in it or in `exec`."""

import signal

import pytest

from tests.kit.local import LIMIT_S, MESOS_PY
from tests.kit.terminal import Terminal
from tests.kit.waiting import gone, until

SAVES = "trap 'touch saved; exit' TERM; sleep 600 & : >ready; wait"


def new_shell(cluster, *options):
    variables = "-e", f"HOME={cluster.directory}", "-e", "SHELL=/bin/bash"
    # Tests that run in the background or under nohup inherit ignored signals.
    launch = {"program": ["env", "--default-signal=INT,HUP", *MESOS_PY], "cwd": cluster.directory}
    return Terminal(cluster.address, "shell", *variables, *options, **launch)


def test_shell_outlives_its_terminal_and_ends_with_its_exit_code(cluster):
    (cluster.directory / ".profile").write_text("export FROM_PROFILE=yes\n")
    with new_shell(cluster, "--name", "dev") as first:
        first.expect("shell 1 on a ends in ")
        assert first.value("$PWD $FROM_PROFILE") == f"{cluster.directory} yes"
        pid = first.value("$$")
        first.process.send_signal(signal.SIGHUP)
        first.process.wait(LIMIT_S)
    with Terminal(cluster.address, "shell", "dev") as second:
        second.expect(f"<<{pid}>>")
        second.resize(31, 97)
        until(lambda: second.value("$$ $(stty size)") == f"{pid} 31 97", LIMIT_S)
        with Terminal(cluster.address, "shell", "1") as third:
            third.type("echo both-$((6 * 7))\r")
            for each in (second, third):
                each.expect("both-42")
            third.type("~.")
            third.expect("keeps running")
            assert third.process.wait(LIMIT_S) == 0
            assert third.is_restored()
        second.type("exit 7\r")
        assert second.process.wait(LIMIT_S) == 7
    with Terminal(cluster.address, "shell", "dev") as late:
        late.expect("shell 1 has ended")


def test_shell_warns_of_its_limit_shows_an_extension_and_says_why_it_ended(cluster):
    def greeting():
        with Terminal(cluster.address, "shell", "shell") as second:
            return second.expect("leaves it running")

    with new_shell(cluster, "--time-limit", "20m", "--kill-grace", "1h") as shell:
        shell.expect("mesos-py job extend 1 2h")
        assert cluster.cli("job", "extend", "shell", "2h").code == 0
        until(lambda: "ends in 2 h" in greeting(), LIMIT_S)
        assert cluster.cli("job", "cancel", "shell").code == 0
        shell.expect("shell 1 was cancelled")
    with new_shell(cluster, "--time-limit", "1s") as shell:
        shell.expect("has reached its time limit")
        assert shell.process.wait(LIMIT_S) == 124


@pytest.mark.parametrize("line", ["sh work", "sh work &", "nohup sh work &"])
def test_programs_in_a_cancelled_shell_get_time_to_save(cluster, line):
    top = cluster.directory
    (top / "work").write_text(SAVES)
    with new_shell(cluster, "--kill-grace", "1h") as shell:
        shell.type(f"{line}\r")
        until((top / "ready").exists, LIMIT_S)
        cluster.cli("job", "cancel", "shell")
        shell.expect("shell 1 was cancelled")
    assert (top / "saved").exists()


def test_ctrl_c_stops_a_flood_of_output(cluster):
    with new_shell(cluster) as shell:
        shell.type("head -c 60000000 /dev/zero | tr '\\0' y; sh -c 'touch done; exec sleep 600'\r")
        until((cluster.directory / "done").exists, LIMIT_S)
        shell.type("\x03")
        assert len(shell.expect("skipped") + shell.expect("^C")) < 30_000_000


def test_interrupting_the_wait_cancels_a_new_shell(cluster):
    with new_shell(cluster, "--cpus", "99") as shell:
        shell.expect("shell 1 is waiting: ")
        shell.process.send_signal(signal.SIGINT)
        shell.expect("cancelled shell 1")
    assert b"cancelled" in cluster.cli("job", "submissions", "1").out


def test_shell_refuses_other_work_and_options_that_it_would_ignore(cluster):
    cluster.cli("run", "-d", "--name", "train", "sleep 600")
    with Terminal(cluster.address, "shell", "train") as shell:
        shell.expect("is not a shell; open one in it with `mesos-py exec -it 1 bash`")
    assert "--gpus applies only to a new shell" in cluster.cli("shell", "dev", "--gpus", "1").err
    assert "--name: '1'" in cluster.cli("shell", "-d", "--name", "1").err
    assert "is not a terminal" in cluster.cli("shell", input=b"").err


@pytest.mark.parametrize("detach", ["nohup", "setsid"])
def test_program_left_by_exec_runs_until_its_task_stops_it_gracefully(cluster, detach):
    top = cluster.directory
    cluster.cli("run", "-d", "--chdir", str(top), "--kill-grace", "1h", "sleep 600")
    until(lambda: cluster.cli("exec", "1", "true").code == 0, LIMIT_S)
    (top / "work").write_text(SAVES)
    pid = int(cluster.cli("exec", "1", f"{detach} sh work >/dev/null 2>&1 & echo $!").out)
    until((top / "ready").exists, LIMIT_S)
    assert cluster.cli("exec", "1", f"kill -0 {pid}").code == 0
    cluster.cli("job", "cancel", "1")
    until(lambda: gone(pid), LIMIT_S)
    assert (top / "saved").exists()


def test_exit_of_the_shell_ends_all_detached_programs(cluster):
    with new_shell(cluster) as shell:
        pids = [shell.value("$(setsid sleep 600 >/dev/null 2>&1 & echo $! )")]
        late = "setsid sh -c 'echo $$; exec sleep 600' & read line"
        with Terminal(cluster.address, "exec", "-it", "shell", late) as session:
            pids.append(session.expect("\r\n"))
        assert cluster.cli("exec", "shell", f"kill -0 {pids[0]} && kill -0 {pids[1]}").code == 0
        shell.type("exit\r")
        until(lambda: all(gone(int(pid)) for pid in pids), LIMIT_S)


def test_program_left_by_exec_survives_its_own_output(cluster):
    top = cluster.directory
    cluster.cli("run", "-d", "--chdir", str(top), "sleep 600")
    until(lambda: cluster.cli("exec", "1", "mkfifo go").code == 0, LIMIT_S)
    late = "cat go; seq 99999 && seq 99999 >&2 && touch survived"
    ended = cluster.cli("exec", "1", f"nohup sh -c '{late}' & echo own")
    assert (ended.code, ended.out, "is discarded" in ended.err) == (0, b"own\n", True)
    (top / "go").write_text("")
    until((top / "survived").exists, LIMIT_S)


def test_exec_delivers_the_output_of_a_background_filter_or_says_that_it_could_not(cluster):
    cluster.cli("run", "-d", "sleep 600")
    until(lambda: cluster.cli("exec", "1", "true").code == 0, LIMIT_S)

    ended = cluster.cli("exec", "1", "--", "bash", "-c", "exec > >(sleep 0.2; cat); echo a")

    # A very busy machine may not run the filter within the limit.
    assert ended.out == b"a\n" or "is discarded" in ended.err


def test_chdir_accepts_the_home_and_shows_why_a_missing_directory_ends_the_shell(cluster):
    (cluster.directory / "p").mkdir()
    with new_shell(cluster, "--chdir", "~/p") as shell:
        assert shell.value("$PWD") == str(cluster.directory / "p")
    with new_shell(cluster, "--chdir", "/nope") as shell:
        shell.expect("/nope")
        assert shell.process.wait(LIMIT_S) == 126
    # The latest shell of this name has ended, so the name means the one that still runs.
    assert b"cancelled submission 1" in cluster.cli("job", "cancel", "shell").out
