"""The shipped units, installed as manual-install.md says, with the system's dockerd."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.kit.agent.dockerd import IMAGE, busybox_root
from tests.kit.waiting import until

# `until` waits longer for busy child processes, but these daemons are children of systemd.
# Under emulation on a busy host, they need minutes to start.
LIMIT_S = 600.0
TOP = Path("/sys/fs/cgroup")
INSTALL = """
mesos-py security init cluster --host 127.0.0.1
mesos-py security issue cluster agent a1 --host 127.0.0.1
mkdir -p /etc/mesos-py /etc/systemd/system/docker.service.d
cp -rL cluster/master /etc/mesos-py/master
cp -rL cluster/a1 /etc/mesos-py/agent
cp /src/deploy/systemd/*.service /etc/systemd/system
cat >/etc/mesos-py/master.conf <<END
[master]
security-dir = "/etc/mesos-py/master"
work-dir = "/var/lib/mesos-py/master"
# Under emulation on a busy host, restarting the agent takes longer than the default.
agent-reregister-timeout = "600s"
END
cat >/etc/mesos-py/agent.conf <<END
[agent]
master = "127.0.0.1:5060"
security-dir = "/etc/mesos-py/agent"
work-dir = "/var/lib/mesos-py/agent"
resources = "cpus:8;mem:1024"
isolation = "cgroups"
containerizers = "posix,docker"
END
# The minimum of Docker 29.0.
printf '[Service]\\nEnvironment=DOCKER_MIN_API_VERSION=1.44\\n' \\
    >/etc/systemd/system/docker.service.d/api.conf
systemctl daemon-reload
systemctl start docker
"""


def sh(script: str, **options) -> str:
    done = subprocess.run(["sh", "-ec", script], capture_output=True, timeout=LIMIT_S, **options)
    assert done.returncode == 0, f"{script}: {done.stderr.decode()}"
    return str(done.stdout.decode().strip())


def header_commands(daemon: str) -> str:
    """Return the set-up commands in a unit's header comment."""
    lines = Path(f"/src/deploy/systemd/mesos-py-{daemon}.service").read_text().splitlines()
    return "\n".join(
        line[1:] for line in lines if line.startswith("#   ") and "restart" not in line
    )


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    """Start the cluster, and return the command line of its administrator."""
    directory = tmp_path_factory.mktemp("systemd")
    try:
        sh(INSTALL, cwd=directory)
        sh(f"docker import - {IMAGE}", input=busybox_root())
        sh(header_commands("master"))
        sh(header_commands("agent"))
        until(lambda: "registered" in sh("journalctl --unit mesos-py-agent"), LIMIT_S)
        identity = f"MESOS_PY_IDENTITY={directory}/cluster/admin"
        yield ["env", "MESOS_PY_MASTER=127.0.0.1:5060", identity, "mesos-py"]
    finally:
        print(sh("journalctl --unit 'mesos-py-*' --output cat"))  # noqa: T201
        sh("systemctl stop 'mesos-py-*' docker.socket docker containerd")


def main_pid(daemon: str) -> int:
    return int(sh(f"systemctl show --value --property MainPID mesos-py-{daemon}"))


def weights() -> list[str]:
    groups = (TOP / "mesos_py", TOP / "mesos_py_docker.slice")
    return [(group / "cpu.weight").read_text().strip() for group in groups]


def memory_limits() -> list[int]:
    patterns = ("mesos_py/*/*/memory.max", "mesos_py_docker.slice/*.slice/*.scope/memory.max")
    return [int(path.read_text()) >> 20 for pattern in patterns for path in TOP.glob(pattern)]


def test_the_master_runs_without_privileges(client):
    status = Path(f"/proc/{main_pid('master')}/status").read_text()
    assert f"Uid:\t{sh('id -u mesos-py')}\t" in status
    assert "CapBnd:\t0000000000000000" in status


def test_tasks_keep_running_with_their_limits_across_reload_and_agent_restart(client):
    script = "echo started; until test -e $MESOS_SANDBOX/go; do sleep 1; done; echo finished"
    with ExitStack() as stack:
        jobs = []
        for options in ("--cpus 2 --mem 64", f"--cpus 5 --mem 96 --image {IMAGE}"):
            command = [*client, "run", "--user", "nobody", *options.split(), script]
            job = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            stack.callback(job.kill)
            jobs.append(job)
        assert [job.stdout.readline() for job in jobs] == ["started\n"] * 2
        until(lambda: weights() == ["200", "500"], LIMIT_S)
        assert memory_limits() == [64, 96]

        sh("systemctl daemon-reload")
        assert (weights(), memory_limits()) == (["200", "500"], [64, 96])
        before = main_pid("agent")
        sh("systemctl restart mesos-py-agent")
        assert main_pid("agent") not in (0, before)
        until(lambda: "registered" in sh(f"journalctl _PID={main_pid('agent')}"), LIMIT_S)
        until(lambda: weights() == ["200", "500"], LIMIT_S)
        assert memory_limits() == [64, 96]

        for stdout in Path("/var/lib/mesos-py/agent").glob("agents/**/stdout"):
            stdout.with_name("go").touch()
        for job in jobs:
            assert (job.communicate(timeout=LIMIT_S)[0], job.returncode) == ("finished\n", 0)
    until(lambda: weights() == ["100", "100"], LIMIT_S)


def test_docker_task_over_its_memory_limit_reports_memory_limit_exceeded(client):
    command = [*client, "run", "--user", "nobody", "--mem", "32", "--image", IMAGE]
    # On cgroup v2, Docker can miss an OOM kill in a container that exits at once.
    script = "sleep 1; tail /dev/zero; sleep 10; exit 1"
    done = subprocess.run([*command, script], capture_output=True, text=True, timeout=LIMIT_S)
    assert done.returncode != 0
    assert "Memory limit exceeded" in done.stderr
