"""A recorder of the installed Slurm's replies, for fixtures. Needs root.

tools/isolated.sh .venv/bin/python -m tests.kit.torque.record tests/fixtures/slurm/VERSION
"""

from __future__ import annotations

import json
import re
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from frameworks.torque.backend import run
from frameworks.torque.core.records import Size
from frameworks.torque.slurm.config import Settings
from frameworks.torque.slurm.server import Slurm
from frameworks.torque.slurm.version import parse_version
from tests.kit.local import LIMIT_S
from tests.kit.waiting import until

NODES = ("busy-n1", "drained-n2")
JOBS = {
    "running": ("--nodelist=busy-n1", "--mem=100", "--time=10"),
    "wide": ("--nodes=3", "--ntasks=12", "--mem-per-cpu=20", "--time=90"),
    "array": ("--array=1-10%2", "--cpus-per-task=4", "--mem=50"),
    "held": ("--hold",),
}


def start_node(slurm: Slurm, number: int, name: str, stack: ExitStack) -> None:
    size, address = Size(2, 512), slurm.place(number, "")
    slurm.register(name, size, address, None)
    daemon = slurm.daemon(name, size, address)
    sandbox = slurm.directory / name
    sandbox.mkdir()
    process = stack.enter_context(
        subprocess.Popen(daemon.command, env=daemon.environment, cwd=sandbox)
    )
    stack.callback(process.kill)


def record(target: Path, directory: str, stack: ExitStack) -> None:
    host = socket.gethostname().partition(".")[0]
    munge = f"{directory}/munge.socket"
    settings = Settings("torque", host, "127.0.0.1", 6817, 6818, munge, "root", directory, 256, 9)
    slurm = Slurm(settings, own_munge=True)
    stack.callback(slurm.stop)
    slurm.start()
    for number, name in enumerate(NODES, 1):
        start_node(slurm, number, name, stack)
    until(lambda: [node.state for node in slurm.nodes()] == ["up", "up"], LIMIT_S)
    slurm.drain("drained-n2", "idle")
    env = {"PATH": "/usr/sbin:/usr/bin", **slurm.user_environment()}
    for name, options in JOBS.items():
        script = ("--chdir=/", "--output=/dev/null", "--wrap=sleep 600")
        run(("sbatch", f"--job-name={name}", *options, *script), env)
    until(lambda: any(job.state == "running" for job in slurm.jobs()), LIMIT_S)
    slurm.tell("2", "mesos-py: a comment")
    version = run(("slurmctld", "-V"), env)
    target.mkdir(parents=True, exist_ok=True)
    (target / "version.txt").write_text(version)
    commands = {"jobs": ("squeue", "--json"), "nodes": parse_version(version).nodes_command}
    for name, argv in commands.items():
        text = json.dumps(json.loads(run(argv, env)), indent=1).replace(f'"{host}"', '"server"')
        text = re.sub(r'"Linux [^"]*"', '"Linux"', text)
        (target / f"{name}.json").write_text(text + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, ExitStack() as cleanup:
        record(Path(sys.argv[1]), temporary, cleanup)
