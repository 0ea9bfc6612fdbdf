"""A research group's working day, on three servers with real systemd and sshd, and stub GPUs.

Ann and Cleo work on the laptop, and Bob on the login host. Every long program adds its name to a
file when it starts, and runs until the test lets it end. A name that appears twice is lost work.
"""

import json
import os
import re
import shutil
import sysconfig

import pytest

from tests.kit.devices import parse_probe, parse_probes
from tests.kit.machines.gpu_lab import NEEDS, TOOLS, GpuLab
from tests.kit.machines.lab import CONSOLE
from tests.kit.machines.systemd import ROOT
from tests.kit.projects import make_project, write
from tests.kit.terminal import Terminal
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)

SERVERS = ("gpu1", "gpu2", "gpu3")
INDICES = 5
TWO_WEEKS_S = 14 * 86400
GUIDES = [page for name in ("guides", "operations") for page in ROOT.glob(f"docs/{name}/*.md")]
FLAG = re.compile(r"(?<![\w-])--?[a-zA-Z][a-z-]*")
CHANNEL = """[channels.mail]
url = "mailto://127.0.0.1:2525?from=cluster@lab.example"
domain = "lab.example"
"""
WORK = """#!/bin/sh
echo $1 $(hostname) $$ >>/home/day/starts
until [ -e /home/day/end-$1 ]; do sleep 0.5; done
"""
TRAIN = """import os, pathlib, subprocess, sys, study
seed = os.environ["MESOS_PY_INSTANCE"]
if sys.argv[1:]:
    subprocess.run(["/home/day/work", f"sweep{seed}"], check=True)
pathlib.Path("scratch").touch()
pathlib.Path("out").mkdir()
pathlib.Path("out/score.txt").write_text(f"{study.label()} {seed}\\n")
"""
SLURM_SCRIPT = """#!/bin/bash -l
#SBATCH --nodes=2 --ntasks-per-node=1 --gres=gpu:1 --time=01:00:00 --output=two.out
export MASTER_ADDR=$(scontrol show hostnames "$SLURM_JOB_NODELIST" | head -n 1)
srun sh -c 'echo rank $SLURM_PROCID $(whoami) $(hostname) $MASTER_ADDR; /home/day/probe'
"""


class Day:
    """The people's commands, and what their programs have done."""

    def __init__(self, lab):
        self.lab, self.shared = lab, lab.homes / "day"
        self._flags = {flag for page in GUIDES for flag in FLAG.findall(page.read_text())}
        files = {"work": WORK, "probe": f"#!/bin/sh\n{lab.probe}\n", "two.sh": SLURM_SCRIPT}
        for path in write(self.shared, {**files, "starts": ""}).iterdir():
            path.chmod(0o777)

    def sh(self, user, command):
        self._check_flags(command)
        return self.lab.sh(user, command, on="gpu1" if user == "bob" else "laptop", input="")

    def terminal(self, user, command):
        self._check_flags(command)
        # Without this, the command would outlive nsenter when the terminal closes.
        script = f"TERM=xterm exec setpriv --pdeathsig KILL {command}"
        return Terminal(None, program=[*self.lab["laptop"].prefix, *self.lab.as_user(user, script)])

    def _check_flags(self, command):
        assert set(FLAG.findall(command)) - self._flags == set(), "no guide shows these flags"

    def starts(self):
        """Return the host and process ID of each program, in the order of their starts."""
        rows = [line.split() for line in (self.shared / "starts").read_text().splitlines()]
        found = {name: (host, pid) for name, host, pid in rows}
        assert len(found) == len(rows), f"a program started twice: {rows}"
        return found

    def end(self, *names):
        for name in names:
            (self.shared / f"end-{name}").touch()

    def records(self, user, name):
        status = json.loads(self.lab.sh(user, f"mesos-py job status {name} --json", on="gpu1"))
        return status["submissions"][0]["records"]

    def until_shown(self, user, command, pattern):
        """Repeat a command, which may fail while a daemon starts, until its output matches."""
        until(lambda: re.search(pattern, self.sh(user, f"{command} || true")))

    def until_connected(self):
        self.until_shown("ops", "mesos-py agents", r"(?s)( connected .*){3}")


def install(day):
    lab = day.lab
    day.sh("ops", "tar xf mesos-py-*.tar.gz")
    report = day.sh("ops", "mesos-py-*/bin/mesos-py setup hosts gpu1 gpu2 gpu3 --admit lab")
    assert (report.count("2 x NVIDIA A100"), "skipped: 0" in report) == (3, True)
    lab["laptop"].sh("ln -s /home/ops/mesos-py-*/bin/mesos-py /usr/local/bin")
    lab.follow("administrators.md", "Work from a laptop")
    lab.follow("../guides/queue.md", "Set limits for a team")
    for host in SERVERS:
        day.sh("ops", f"ssh {host} sudo mesos-py slurm install /usr/local/bin")
    server = "PYTHONPATH=/packages python3 -Bum aiosmtpd -nl 127.0.0.1:2525"
    lab["gpu1"].sh(f"{server} >/home/day/mail 2>&1 &")
    until(lambda: lab["gpu1"].sh("ss -Hltn sport 2525"))
    lab.write("gpu1", "etc/mesos-py/notifications.toml", CHANNEL)
    lab.follow("../guides/notifications.md", "Configure channels")


def log_in(day):
    for user in ("ann", "cleo"):
        assert f"as {user}" in day.sh(user, f"mesos-py login {user}@gpu1")
    assert "Free: 6 GPUs" in day.sh("bob", "mesos-py queue")


def start_training(day):
    options = "--name train --gpus 2 --time-limit 4h"
    day.sh("bob", f"mesos-py run --detach {options} /home/day/work train")
    until(lambda: "train" in day.starts())
    host, pid = day.starts()["train"]
    for gpu in (0, 1):
        day.lab.nvml[host].set(gpu, utilization=90, used_mb=20480, compute={pid: 20480})


def open_shell_and_close_laptop(day):
    with day.terminal("ann", "mesos-py shell --name dev --gpus 1") as shell:
        assert shell.value("$(whoami) $PWD") == "ann /home/ann"
        shell.type("idea=kept; /home/day/work dev &\r")
        until(lambda: "dev" in day.starts())


def use_ssh_and_rsync(day):
    day.sh("ann", "mesos-py ssh setup")
    # VS Code also starts its server by piping a script to ssh.
    probe = parse_probe(day.sh("ann", "echo /home/day/probe | ssh dev.mesos"))
    assert (len(probe.usable), probe.cuda) == (1, "0")
    day.sh("ann", "mkdir project; echo draft >project/notes; rsync -a project/ dev.mesos:project/")
    assert (day.lab.homes / "ann/project/notes").read_text() == "draft\n"


def start_notebook(day):
    with day.terminal("ann", "mesos-py shell dev") as shell:
        shell.type("jupyter lab --no-browser --port 8888 >jupyter.log 2>&1 &\r")
        shell.type("tensorboard --logdir runs --port 6006 >tensorboard.log 2>&1 &\r")
        assert shell.value("$(jobs | wc -l)") == "3"
    open_notebook(day)


def open_notebook(day):
    with day.terminal("ann", "mesos-py forward dev 8888 6006"):
        day.until_shown("ann", "curl 127.0.0.1:8888/login", "Jupyter Server")
        day.until_shown("ann", "curl 127.0.0.1:6006/data/logdir", "runs")


def run_project(day):
    root = make_project(day.lab["laptop"].root / "home/cleo/study", "score")
    write(root, {"train.py": TRAIN, ".gitignore": "out/\n", ".venv/pyvenv.cfg": ""})
    day.lab["laptop"].sh("chown -R cleo: /home/cleo/study")
    day.sh("cleo", "cd study; mesos-py run --project --gpus 1 --output out -- python train.py")
    assert (root / "out/score.txt").read_text() == "score 1 0\n"


def fill_cluster_with_sweep_and_add_urgent_job(day):
    sweep = f"--notify --name sweep -n {INDICES} --gpus 1 --time-limit 1h --project --output out"
    day.sh("cleo", f"cd study; mesos-py run --detach {sweep} -- python train.py long")
    until(lambda: len(day.starts()) == 5)
    day.sh("cleo", "mesos-py run --detach --front --name urgent --gpus 1 /home/day/work urgent")


def see_queue(day):
    rows = (
        r"Free: 0 GPUs",
        r"@bob +train +running +1 +2 GPUs.* h \d+ min",
        r"@cleo +sweep +running +3 +3 GPUs.* min",
        r"@cleo +urgent .* 8 h +starts in about .*\n.*@cleo +sweep +waiting +2 ",
    )
    day.until_shown("ann", "mesos-py queue", "".join(f"(?=(?s:.*){row})" for row in rows))


def extend_training(day):
    day.sh("bob", "mesos-py job extend train 2h")
    day.until_shown("ann", "mesos-py queue", r"train .* 5 h \d+ min")


def watch_gpu_use(day):
    day.until_shown("bob", "mesos-py top --once", r"train.* 90% +2 +20G")
    day.until_shown("ann", "mesos-py queue --gpus", r"90% +20.0/80 GB +@bob")
    page = day.lab.sh("ann", CONSOLE.replace("api/session", "api/home"))
    assert len(re.findall(r'"utilization": ?90\b', page)) == 2


def restart_master_and_agents(day):
    day.lab["gpu1"].sh("systemctl restart mesos-py-master")
    for name in ("train", "dev"):
        day.lab[day.starts()[name][0]].sh("systemctl restart mesos-py-agent")
    day.until_connected()
    day.until_shown("ann", "mesos-py queue", r"train .* 5 h \d+ min")


def drain_host_and_finish_sweep(day):
    hosts = {name: host for name, (host, _) in day.starts().items()}
    (drained,) = set(SERVERS) - {hosts["train"], hosts["dev"]}
    day.sh("ops", f"mesos-py drain {drained} --deadline 2h")
    day.end(*(f"sweep{index}" for index in range(INDICES)), "urgent")
    assert f"{INDICES} succeeded" in day.sh("cleo", "mesos-py job wait sweep 2>&1")
    later = [(name, host) for name, (host, _) in day.starts().items() if name not in hosts]
    assert later == [(name, hosts["dev"]) for name in ("urgent", "sweep3", "sweep4")]
    day.until_shown("ops", "mesos-py agents", rf"{drained} .*drained")
    return drained


def read_mail(day):
    until(lambda: "(sweep) has succeeded" in (day.shared / "mail").read_text())
    assert "To: cleo@lab.example" in (day.shared / "mail").read_text()


def run_slurm_script(day):
    day.sh("bob", "sbatch --wait /home/day/two.sh")
    output = (day.lab.homes / "bob/two.out").read_text()
    first, second = sorted(re.findall(r"rank (\d) bob (\w+) (\w+)", output))
    assert (first[0], second[0], first[2], second[2]) == ("0", "1", first[1], first[1])
    assert first[1] != second[1]
    assert [len(each.usable) for each in parse_probes(output)] == [1, 1]


def return_to_shell(day):
    with day.terminal("ann", "mesos-py shell dev") as shell:
        assert shell.value("$idea $(jobs -rp %1)") == f"kept {day.starts()['dev'][1]}"


def finish_training(day):
    day.end("train")
    day.sh("bob", "mesos-py job wait train")
    for gpu in (0, 1):
        day.lab.nvml[day.starts()["train"][0]].set(gpu, utilization=0, used_mb=0, compute={})
    (record,) = day.records("bob", "train")
    assert (record["restarts"], record["peak_gpu_memory"]) == (0, 20 << 30)
    assert 0 < record["gpu_utilization"] <= 90
    assert record["peak_memory"] > 0


def let_two_weeks_pass(day):
    """Backdate the sweep's sandboxes, and delete its job as the master does after a week.

    The machines share the host's clock.
    """
    day.sh("cleo", "mesos-py job delete sweep")
    scratch = []
    for host in SERVERS:
        work_dir = day.lab[host].root / "var/lib/mesos-py/agent"
        day.lab[host].sh("systemctl stop mesos-py-agent")
        for path in work_dir.glob("sandboxes/outputs/*"):
            record = json.loads(path.read_text())
            then_s = record["ended_wall_s"] - TWO_WEEKS_S
            path.write_text(json.dumps(record | {"ended_wall_s": then_s}))
            (sandbox,) = work_dir.glob(f"agents/*/frameworks/*/executors/*/runs/{path.name}")
            scratch += sandbox.glob("scratch")
            for each in (path, sandbox, *sandbox.glob("std*")):
                os.utime(each, (then_s, then_s))
        # An agent trusts such dates only after it has run for 15 minutes.
        (source,) = day.lab[host].root.glob("opt/*/*/*/lib/*3.??/*/agent/sandboxes/collector.py")
        source.write_text(source.read_text() + "CLOCK_SETTLE_S = 0\n")
        shutil.rmtree(source.with_name("__pycache__"))
        day.lab[host].sh("systemctl start mesos-py-agent")
    day.lab["gpu1"].sh("systemctl restart mesos-py-master")
    day.until_connected()
    assert len(scratch) == INDICES + 1
    until(lambda: not any(each.exists() for each in scratch))


def fetch_results(day):
    scores = day.sh("cleo", "mesos-py cp sweep results; cat results/*/out/score.txt")
    assert scores.splitlines() == [f"score 1 {index}" for index in range(INDICES)]


@pytest.mark.parametrize(
    "is_whole", [False, pytest.param(True, marks=pytest.mark.extended)], ids=["main", "whole"]
)
def test_day_loses_no_work_through_restarts_and_a_drain(tmp_path, archive, lacking, is_whole):
    if is_whole and not all(each.exists() for each in TOOLS):
        lacking("JupyterLab and TensorBoard")
    lab = GpuLab(tmp_path, archive, *SERVERS)
    lab.mounts["gpu1"]["packages"] = sysconfig.get_path("purelib")
    with lab:
        day = Day(lab)
        install(day)
        log_in(day)
        start_training(day)
        open_shell_and_close_laptop(day)
        use_ssh_and_rsync(day)
        if is_whole:
            start_notebook(day)
        run_project(day)
        fill_cluster_with_sweep_and_add_urgent_job(day)
        see_queue(day)
        extend_training(day)
        watch_gpu_use(day)

        restart_master_and_agents(day)
        see_queue(day)
        drained = drain_host_and_finish_sweep(day)
        read_mail(day)
        day.sh("ops", f"mesos-py reactivate {drained}")

        run_slurm_script(day)
        finish_training(day)
        if is_whole:
            open_notebook(day)
            let_two_weeks_pass(day)
        fetch_results(day)
        return_to_shell(day)
        assert [each["restarts"] for each in day.records("cleo", "sweep")] == [0] * INDICES
