"""Signals for real processes behind the wrappers that people write."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from agent.os_level.signalling import ordered_stops
from agent.os_level.signalling.ordered_stops import Order, OrderedStops
from agent.os_level.signalling.targets import Target, notify, notify_if_handled
from mesos_py.base import output_filters
from mesos_py.base.procfs import start_ticks
from tests.kit.waiting import until, until_asleep

pytestmark = pytest.mark.long

# Like PyTorch, it fails if its worker is signalled first. It notes every signal that it gets.
PROGRAM = """
import os, signal, sys, time
def note(text):
    print(text, flush=True)
    with open("log", "a") as log:
        print(text, file=log)
handled = {signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1}
for each in handled:
    signal.signal(each, lambda *_: None)
signal.pthread_sigmask(signal.SIG_BLOCK, handled)
if not (worker := os.fork()):
    note("ready")
    text = f"worker {signal.sigwait(handled).name}"
    try:
        note(text)
    except BrokenPipeError:  # The shell that read the program's output has been stopped too.
        sys.stdout = None
        note(text)
    os._exit(0)
while (got := signal.sigwait(handled)) == signal.SIGUSR1:
    note(got.name)
note(got.name)
time.sleep(0.2)
note("signalled twice" if signal.sigpending() else "saved")
"""
STOPPED = ["ready", "{}", "saved", "worker {}"]
PYTHON_WRAPPER = f"{sys.executable} -S -c 'import subprocess; subprocess.run([\"./program\"])'"


class Task:
    def __init__(self, directory):
        self.directory, self.reports = directory, []
        self.stops = OrderedStops(lambda _, text: self.reports.append(text))
        (directory / "program").write_text(f"#!{sys.executable} -S\n{PROGRAM}")
        (directory / "program").chmod(0o755)
        (directory / "log").touch()

    def start(self, *argv):
        self.spawn(*argv)
        until_asleep(self.process.pid)

    def spawn(self, *argv):
        self.process = subprocess.Popen(
            ["env", "--default-signal", *argv],
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )
        self.target = Target("c1", self.process.pid, start_ticks(self.process.pid))
        until(lambda: "ready" in self.log())

    def log(self, name="log"):
        return (self.directory / name).read_text().splitlines()

    def stop(self, number=signal.SIGTERM, **options):
        self.stops.begin(self.target, Order(number, **options))
        until(lambda: self.stops.advance() or not self.stops)
        return self.log()


@pytest.fixture
def task(tmp_path):
    made = Task(tmp_path)
    yield made
    with contextlib.suppress(ProcessLookupError):
        os.killpg(made.process.pid, signal.SIGKILL)
    made.process.wait()


def stopped(name="SIGTERM"):
    return [each.format(name) for each in STOPPED]


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(
    "script",
    [
        "exec ./program",
        "./program; echo went on >> log",
        "while :; do ./program; done",
        "./program & wait",
        "sleep 1000 & ./program; exit",
        "./program & sleep 1000; exit",
        "./program & exec sleep 1000",
        "output=$(./program); exit",
        "./program | gzip > /dev/null",
        "trap exit TERM; ./program | cat; echo went on >> log",
        "trap exit TERM; ./program; echo went on >> log",
        "trap exit TERM; bash -c './program; exit'; echo went on >> log",
        "trap '' TERM; ./program; exit",
        "trap 'kill $!; wait' TERM; ./program & wait",
        "sh -c './program; exit'; exit",
        "timeout 1000 ./program; exit",
        "setsid ./program; exit",
        f"{PYTHON_WRAPPER}; exit",
    ],
)
def test_program_behind_a_wrapper_gets_sigterm_once_and_before_its_worker(task, shell, script):
    task.start(shell, "-c", script)

    assert task.stop() == stopped()


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGQUIT])
def test_signal_that_a_waiting_shell_ignores_reaches_its_program(task, shell, number):
    (task.directory / "script").write_text("while :; do ./program; done")
    task.start(shell, "script")

    assert task.stop(number) == stopped(number.name)


@pytest.mark.parametrize(
    ("shell", "script", "number"),
    [
        ("sh", "trap upload TERM; sh -c './program; exit'", signal.SIGTERM),
        ("bash", "trap upload TERM; bash -c './program; exit'", signal.SIGTERM),
        ("bash", "trap upload INT; ./program", signal.SIGINT),
        ("bash", "trap upload EXIT; ./program", signal.SIGTERM),
        ("bash", "trap upload EXIT; ./program & wait", signal.SIGTERM),
    ],
)
def test_trap_runs_after_the_program_has_saved(task, shell, script, number):
    (task.directory / "script").write_text(f"upload() {{ echo upload >> log; }}\n{script}\nexit")
    task.start(shell, "script")

    log = task.stop(number)

    assert log[:3] == stopped(number.name)[:3]
    assert sorted(log[3:]) == ["upload", f"worker {number.name}"]


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize(
    "script", ["make", "seq 2 | xargs -n1 ./program", "./program | while read line; do :; done"]
)
def test_make_xargs_and_a_read_loop_let_the_program_save(task, shell, number, script):
    (task.directory / "Makefile").write_text("all:\n\t./program | cat\n\techo went on >> log\n")
    task.start(shell, "-c", script)

    assert task.stop(number) == stopped(number.name)


def test_trap_that_translates_the_signal_alone_decides_what_the_program_gets(task):
    task.start("sh", "-c", "trap 'kill -INT $!; wait' TERM; ./program & wait")

    assert task.stop() == ["ready", "SIGINT", "saved", "worker SIGTERM"]


@pytest.mark.parametrize("script", ["./program | tee copy", "exec > >(tee copy); ./program; exit"])
def test_tee_outlives_the_program_and_gets_its_last_lines(task, script):
    task.start("bash", "-c", script)

    assert task.stop() == task.log("copy") == stopped()


def test_slow_filter_is_not_signalled_when_its_input_ends(task, monkeypatch):
    monkeypatch.setattr(output_filters, "LIMIT_S", 1000)
    task.start(
        "bash", "-c", "exec > >(until [ -e go ]; do sleep 0.2; done; cat > copy); exec ./program"
    )
    task.stops.begin(task.target, Order(signal.SIGTERM))
    until(lambda: task.stops.advance() or task.log() == stopped())
    flushed_s = time.monotonic() + 2 * ordered_stops._RESCAN_S
    until(lambda: task.stops.advance() or time.monotonic() > flushed_s)
    (task.directory / "go").touch()

    assert task.stop() == task.log("copy") == stopped()


def test_helper_in_the_background_is_signalled_only_after_the_program_has_exited(task):
    helper = "trap 'echo helper >> log; exit' TERM; touch up; sleep 1000 & wait"
    task.start("sh", "-c", f'sh -c "{helper}" & until [ -e up ]; do :; done; ./program; exit')

    assert task.stop()[:3] == stopped()[:3]
    assert sorted(task.log()[3:]) == ["helper", "worker SIGTERM"]


def test_stop_waits_for_a_shell_that_is_still_starting_a_command(task, monkeypatch):
    monkeypatch.setattr(ordered_stops, "_SETTLE_S", 1000)
    # Like a child of dash just after `fork`, the subshell discards the signal.
    starting = "trap : TERM; echo ready >&3; until [ -s go ]; do :; done; exec sleep 1000"
    (task.directory / "go").touch()
    task.spawn("sh", "-c", f"exec 3>> log; trap 'echo saved >&3; exit' TERM; ({starting}); exit")

    task.stops.begin(task.target, Order(signal.SIGTERM))
    task.stops.advance()
    (task.directory / "go").write_text("go")
    until_asleep(task.process.pid)

    assert task.stop() == ["ready", "saved"]


def test_shell_that_stays_busy_still_gets_the_signal(task):
    script = "trap 'echo saved >> log; exit' TERM; echo ready >> log; while :; do :; done"
    task.spawn("sh", "-c", script)

    assert task.stop() == ["ready", "saved"]


def test_suspended_program_is_continued_so_that_it_can_handle_the_signal(task):
    task.start("./program")
    task.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, task.process.pid, os.WSTOPPED | os.WNOWAIT)

    assert task.stop() == stopped()


@pytest.mark.parametrize(
    "script",
    [
        "./program; exit",
        "./program | tee copy",
        "trap 'echo cleaned up >> log' EXIT; ./program; exit",
        "trap 'echo cleaned up >> log' EXIT; ./program & wait",
        "./program & sleep 1000; exit",
        f"{PYTHON_WRAPPER}; exit",
        "echo 1 | xargs ./program",
        "sleep 1000 & ./program & wait -n; echo a helper died >> log",
    ],
)
def test_notice_reaches_the_program_and_ends_no_process_around_it(task, script):
    task.start("bash", "-c", script)

    for count in (1, 2):
        notify(task.target, signal.SIGUSR1)
        until(lambda: task.log().count("SIGUSR1") == count)  # noqa: B023

    assert task.log() == ["ready", "SIGUSR1", "SIGUSR1"]
    assert task.process.poll() is None


# --- Launchers -----------------------------------------------------------------------------------

CACHE = Path(__file__).parents[4] / ".cache"
REAL_LAUNCHERS = {
    "uv": f"{CACHE}/uv/bin/uv run --no-project --no-cache --offline --python {sys.executable}",
    "conda": f"{CACHE}/conda/bin/conda run -p {CACHE}/conda",
    "micromamba": f"micromamba run -p {CACHE}/uv",
    "sudo": "sudo -n",
    "tini": "tini -s --",
    "tini-group": "tini -s -g --",
}
# Launchers that neither a name nor their arguments give away.
START = "import signal, subprocess; child = subprocess.Popen(['bash', 'script']"
FORWARDS = f"{START}); signal.signal(15, lambda n, _: child.send_signal(n)); child.wait()"
SWALLOWS = f"{START}); signal.signal(15, lambda *_: None); child.wait()"
OPAQUE_LAUNCHERS = {
    "forwards": FORWARDS,
    "swallows": SWALLOWS,
    "forwards-polling": FORWARDS.replace("wait()", "wait(1000)"),
    "swallows-polling": SWALLOWS.replace("wait()", "wait(1000)"),
    "dies": f"{START}); child.wait()",
    "ignores": f"{START}); signal.signal(15, signal.SIG_IGN); child.wait()",
    "captures": f"{START}, stdout=subprocess.PIPE); child.communicate()",
}
SCRIPTS = [
    "trap 'echo trap >> log' EXIT; ./program | tee copy",
    "trap 'echo trap >> log' TERM; ./program; exit",
    "exec ./program",
]


@pytest.fixture(params=REAL_LAUNCHERS)
def launcher(request, lacking):
    argv = REAL_LAUNCHERS[request.param].split()
    if str(CACHE) in " ".join(argv) and not shutil.which("micromamba"):
        pytest.skip("needs micromamba")
    is_set_up = all(Path(each).exists() for each in argv if each.startswith(str(CACHE)))
    if not (is_set_up and shutil.which(argv[0])) or (argv[0] == "sudo" and os.geteuid()):
        lacking(f"{request.param}, and root for sudo")
    return argv


def assert_saved_first(log, script):
    assert log[:3] == stopped()[:3]
    assert sorted(log[3:]) == ["trap"] * ("trap" in script) + ["worker SIGTERM"]


@pytest.mark.parametrize("script", SCRIPTS)
def test_program_behind_a_real_launcher_gets_its_notice_and_saves(launcher, task, script):
    (task.directory / "script").write_text(script)
    task.start(*launcher, "bash", "script")

    assert not notify_if_handled(task.target, signal.SIGUSR2)
    assert notify_if_handled(task.target, signal.SIGUSR1)
    until(lambda: "SIGUSR1" in task.log())
    log = task.stop()

    assert_saved_first(log[:1] + log[2:], script)
    assert task.reports[0] == "SIGTERM went to program"


@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.parametrize("kind", OPAQUE_LAUNCHERS)
def test_program_behind_an_unknown_launcher_saves(task, kind, script, monkeypatch):
    if kind.startswith("forwards"):
        monkeypatch.setattr(ordered_stops, "_FORWARD_S", 1000)
        monkeypatch.setattr(ordered_stops, "_SUSPEND_S", 1000)
    (task.directory / "script").write_text(script)
    task.start(sys.executable, "-S", "-c", OPAQUE_LAUNCHERS[kind])

    # Only a launcher that swallows the signal may use up half of the grace period.
    assert_saved_first(task.stop(grace_s=0.1 if kind == "swallows-polling" else 1e6), script)


@pytest.mark.parametrize(
    "script",
    [
        "trap : TERM; ./program & until wait; do :; done",
        "./program & (trap '' TERM; exec tail --pid $! -f /dev/null) | cat",
    ],
)
def test_program_that_a_script_passes_over_gets_the_signal_halfway(task, script):
    task.start("sh", "-c", script)

    task.stops.begin(task.target, Order(signal.SIGTERM, grace_s=0.1))

    until(lambda: task.stops.advance() or "saved" in task.log())
    assert task.log()[:3] == stopped()[:3]


def test_worker_and_tee_live_on_after_half_of_the_grace_period(task):
    task.start("bash", "-c", "./program | tee copy")

    assert task.stop(grace_s=0) == task.log("copy") == stopped()


def test_launcher_that_outlives_its_command_is_signalled(task):
    (task.directory / "stay").write_text(
        "import os, sys, time\nos.system(sys.argv[1])\ntime.sleep(1e4)"
    )
    task.start(sys.executable, "-S", "stay", "./program")

    assert task.stop() == stopped()


def test_mode_main_signals_a_launcher_instead_of_its_command(task):
    forwards_int = FORWARDS.replace("['bash', 'script']", "'./program'").replace("(n))", "(2))")
    task.start(sys.executable, "-S", "-c", forwards_int, "./program")

    assert task.stop(mode="main") == ["ready", "SIGINT", "saved", "worker SIGTERM"]


def test_mode_all_signals_every_process_at_once(task):
    task.start("sh", "-c", "./program | cat; exit")

    task.stop(mode="all")

    [report] = task.reports
    assert set(report.removeprefix("SIGTERM went to ").split(", ")) >= {"sh", "program"}


@pytest.mark.parametrize("script", ["sleep 1000; exit", ". ./library; sleep 1000; exit"])
def test_notice_is_not_sent_if_no_process_handles_it(task, script):
    (task.directory / "library").write_text("trap : EXIT")
    task.start("bash", "-c", f"echo ready > log; {script}")

    assert not notify_if_handled(task.target, signal.SIGUSR1)


def test_program_that_gets_a_helpers_command_as_an_option_is_signalled_first(task):
    (task.directory / "serve").write_text(
        "import os, signal, subprocess, sys\n"
        "signal.signal(15, lambda *_: os._exit(0))\n"
        "subprocess.run(sys.argv[-1], shell=True)"
    )
    task.start(sys.executable, "-S", "serve", "--helper", "./program --port 1; exit")

    assert task.stop() == stopped()
    assert task.reports[0].startswith("SIGTERM went to python")


def test_program_whose_last_argument_is_its_helper_is_signalled_first(task):
    (task.directory / "serve").write_text(
        "import os, signal, subprocess, sys\n"
        "signal.signal(15, lambda *_: os._exit(0))\n"
        "subprocess.run(sys.argv[-1])"
    )
    task.start(sys.executable, "-S", "serve", "--helper", "./program")

    task.stop()

    assert task.reports[0].startswith("SIGTERM went to python")


def test_program_saves_below_a_python_driver_that_exits_in_its_handler(task):
    driver = "import signal, subprocess, sys; signal.signal(15, lambda *_: sys.exit())"
    task.start(sys.executable, "-S", "-c", f"{driver}; subprocess.run('./program')")

    assert "saved" in task.stop()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_python_driver_cleans_up_after_its_program_and_starts_no_other(task, number):
    (task.directory / "sweep").write_text(
        "import signal, subprocess, sys\n"
        "signal.signal(15, lambda *_: sys.exit())\n"
        "try:\n    while True: subprocess.run('./program')\n"
        "finally:\n    print('cleaned up', file=open('log', 'a'), flush=True)"
    )
    task.start("sh", "-c", f"{sys.executable} -S sweep; exit")

    log = task.stop(number)

    assert log[:3] == stopped(number.name)[:3]
    assert sorted(log[3:]) == ["cleaned up", f"worker {number.name}"]


def test_program_with_threads_is_signalled_before_the_command_that_it_waits_for(task):
    (task.directory / "train").write_text(
        "import os, signal, subprocess, threading\n"
        "signal.signal(15, lambda *_: os._exit(0))\n"
        "threading.Thread(target=threading.Event().wait).start()\n"
        "subprocess.run('./program')"
    )
    task.start(sys.executable, "-S", "train")

    assert task.stop() == stopped()
    assert task.reports[0].startswith("SIGTERM went to python")


def test_launcher_with_a_flag_before_its_script_is_not_signalled_first(task):
    (task.directory / "torchrun").write_text(
        "import signal, subprocess, sys\n"
        "signal.signal(15, lambda *_: sys.exit())\n"
        "subprocess.run([sys.executable, '-S', sys.argv[-1]], timeout=1000)"
    )
    task.start(sys.executable, "-S", "torchrun", "--standalone", "program")

    assert task.stop() == stopped()


def test_report_does_not_give_the_number_of_a_real_time_signal(task):
    task.start("./program")

    task.stop(35)

    assert task.reports[0] == "the stop signal went to program"
