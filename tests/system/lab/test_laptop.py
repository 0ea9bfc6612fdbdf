"""A researcher's day from a laptop that reaches only the master's port of a secure cluster."""

import os
import sys
import time

import pytest
from playwright.sync_api import expect

from tests.kit.browser import chromium
from tests.kit.devices import parse_probe
from tests.kit.lab import DOMAIN_UIDS, JUPYTER, NEEDS
from tests.kit.local import LIMIT_S, MESOS_PY
from tests.kit.waiting import gone, until

pytestmark = pytest.mark.needs(*NEEDS)

SERVER = "nohup /usr/bin/python3 -m http.server -b 127.0.0.1 {} >/dev/null 2>&1 &"


def test_ssh_scp_and_rsync_work_with_the_variables_and_gpu_of_the_shell(lab):
    ann, note = lab.ann, "two\nlines 'and' \"quotes\" $HOME"
    lab.ben.start_shell("dev", "--gpus", "1")
    number = ann.start_shell("dev", "--gpus", "1", "-e", f"NOTE={note}")
    probe = parse_probe(ann.output("ssh", "dev.mesos", lab.gpus.probe))
    assert (probe.usable, probe.cuda) == ((1,), "0")
    assert ann.output("ssh", f"{number}.mesos", 'echo "$NOTE"') == note
    assert ann.run("ssh", "dev.mesos", "exit 7").code == 7
    # This is how VS Code starts its server.
    assert ann.output("ssh", "-T", "dev.mesos", stdin=b"id -un\n") == "ann"
    (ann.files / "data").write_bytes(data := os.urandom(5_000_000))
    ann.output("scp", "data", "dev.mesos:~/copy")
    assert (lab.homes / "ann" / "copy").read_bytes() == data
    ann.output("rsync", "dev.mesos:copy", "back")
    assert (ann.files / "back").read_bytes() == data
    with ann.terminal("-L", "9001:localhost:8001", "dev.mesos", program=["ssh"]) as terminal:
        assert terminal.value("$MESOS_PY_DEVICES") == lab.gpus.names[1]
        terminal.type(SERVER.format(8001) + "\r")
        assert "copy" in ann.fetch("http://127.0.0.1:9001/")
    assert "runs as ann, not as ben" in ann.run("ssh", "ben@dev.mesos", "true").err


def test_ssh_and_scp_work_for_the_accounts_of_a_domain(lab):
    (lab.ann.files / "data").write_text("42")
    for name, uid in DOMAIN_UIDS.items():
        number = lab.ann.cli("shell", "--detach", "--name", f"dev{uid}", "--user", name)
        lab.ann.output("scp", f"-oUser={name}", "data", f"{number}.mesos:~/copy")
        assert (lab.homes / name / "copy").stat().st_uid == uid
        assert lab.ann.output("ssh", f"{name}@{number}.mesos", "id -un") == name


@pytest.mark.extended
def test_tmux_from_ssh_belongs_to_its_own_shell_and_ends_with_it(lab):
    for name in ("one", "two"):
        lab.ann.start_shell(name)
        lab.ann.output("ssh", f"{name}.mesos", f"tmux new -d -s {name}")
    listed = lab.ann.cli("exec", "two", "tmux ls -F '#S #{pid}'").split()
    assert listed[0::2] == ["two"]
    lab.clear()
    assert gone(int(listed[1]))


@pytest.mark.extended_except("host")
@pytest.mark.parametrize("options", [(), ("--own-network",)], ids=["host", "own-network"])
def test_forward_reaches_a_loopback_port_of_the_own_task_only(lab, options):
    number = lab.ann.start_shell("web", *options)
    lab.ben.start_shell("web")
    with lab.ann.terminal("forward", "web", "9002:8002") as forward:
        forward.expect("http://127.0.0.1:9002 -> port 8002")
        lab.ann.cli("exec", "web", f"echo hello >page; {SERVER.format(8002)}")
        assert lab.ann.fetch("http://127.0.0.1:9002/page") == "hello"
        stranger = "setpriv", "--reuid=61002", "bash", "-c", "cat </dev/tcp/127.0.0.1/9002"
        assert "reset" in lab.ann.run(*stranger).err
        forward.expect("another user")
    with lab.ben.terminal("forward", "web", "9003:8002") as forward:
        forward.expect("-> port 8002")
        assert "reset" in lab.ben.run("bash", "-c", "cat </dev/tcp/127.0.0.1/9003").err
    assert lab.ben.run(*MESOS_PY, "forward", number, "8002").code == 1
    assert lab.ben.run("ssh", f"ann@{number}.mesos", "true").code == 255


def test_cp_and_cluster_executor_work_through_the_master(lab):
    lab.ann.start_shell("files")
    lab.ann.cli("exec", "files", 'echo 42 >"$MESOS_SANDBOX/score"')
    assert lab.ann.cli("cp", "files:score", "-") == "42"
    program = (
        "from mesos_py.futures import ClusterExecutor\n"
        "with ClusterExecutor(max_workers=2, user='root') as pool:\n"
        "    print(sum(pool.map(len, [bytes(3_000_000)] * 4)))"
    )
    # Other users may be unable to read this checkout, which the workers run.
    admin = f"MESOS_PY_IDENTITY={lab.cluster.identity_dir('admin')}"
    assert lab.ann.output("env", admin, sys.executable, "-c", program) == "12000000"


@pytest.mark.extended
@pytest.mark.needs("chromium")
def test_console_opens_logged_in_and_survives_a_master_restart(lab):
    lab.ann.start_shell("visible")
    lab.ben.start_shell("hidden")

    def browse(url):
        with chromium() as browser:
            page = browser.new_page()
            page.goto(f"{url}#/tasks")
            expect(page.locator("main")).to_contain_text("visible")
            expect(page.locator("main")).not_to_contain_text("hidden")
            origin = url.rsplit("/", 3)[0]
            assert page.request.get(f"{origin}/{'0' * 32}/ui/").status == 404

    with lab.ann.terminal("console", "--no-browser") as console:
        url = console.expect("\r\n")
        lab.machine.outside(lambda: browse(url))
        lab.cluster.restart_master()
        lab.ann.fetch(url)
        lab.machine.outside(lambda: browse(url))


def run_cell(code, expected):
    with chromium() as browser:
        page = browser.new_page()
        page.set_default_timeout(2 * LIMIT_S * 1000)
        page.goto("http://127.0.0.1:8888/lab?reset&token=secret")
        page.locator('.jp-LauncherCard[data-category="Notebook"]').first.click()
        page.get_by_text("| Idle").wait_for()
        page.locator(".jp-Notebook .cm-content").fill(code)
        page.keyboard.press("Shift+Enter")
        expect(page.locator(".jp-OutputArea-output")).to_contain_text(expected)


@pytest.mark.needs("chromium")
@pytest.mark.parametrize("outage_s", [0, pytest.param(120, marks=pytest.mark.extended)])
def test_notebook_and_shell_survive_a_lost_link_and_restarts_of_both_daemons(
    lab, lacking, outage_s
):
    if not JUPYTER.exists():
        lacking("JupyterLab")
    ann, cell = lab.ann, "import os; print('mine is', os.environ['MESOS_PY_DEVICES'])"
    with ann.terminal("shell", "--name", "day", "--gpus", "1") as shell:
        assert shell.value("$PWD") == str(lab.homes / "ann")
        pid, gpu = shell.value("$$ $MESOS_PY_DEVICES").split()
        assert gpu in lab.gpus.names
        offline = "--LabApp.news_url=None --LabApp.extension_manager=readonly"
        server = f"{lab.jupyter}/bin/python -m jupyterlab --no-browser {offline}"
        shell.type(f"JUPYTER_TOKEN=secret {server} >log 2>&1 &\r")
        with ann.terminal("forward", "day", "8888"):
            ann.fetch("http://127.0.0.1:8888/api")
            lab.machine.outside(lambda: run_cell(cell, f"mine is {gpu}"))
            lab.set_link(up=False)
            back_s = time.monotonic() + outage_s
            lab.agent.kill()
            terminal = os.open(f"/proc/{pid}/fd/1", os.O_WRONLY | os.O_NOCTTY)
            os.write(terminal, b"printed while away\n")
            os.close(terminal)
            lab.cluster.restart_master()
            lab.agent.start()
            shell.expect("reconnecting")
            until(lambda: time.monotonic() >= back_s, outage_s + LIMIT_S)
            lab.set_link(up=True)
            assert "Unclosed" not in shell.expect("printed while away")
            assert shell.value("$$") == pid
            ann.fetch("http://127.0.0.1:8888/api")
            lab.machine.outside(lambda: run_cell(cell, f"mine is {gpu}"))
    with ann.terminal("shell", "day") as shell:
        shell.expect("printed while away")
        assert shell.value("$$") == pid
