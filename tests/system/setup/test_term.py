"""A lab's years without an administrator, as the guides describe them, on real systemd and sshd."""

import json
import shutil
import subprocess
import sys

import pytest

from tests.kit.devices import FakeDevices
from tests.kit.machines.lab import NEEDS, Lab
from tests.kit.nvml import StubNvml
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS, "gcc")

SERVERS = ("gpu1", "gpu2", "gpu3")
VENV = "home/ops/.venvs/mesos-py"
DAEMON_PIDS = "systemctl show -p MainPID mesos-py-master mesos-py-agent"
# The job writes a line when it starts, and another when the test lets it end.
TRAIN = "echo start $$; until [ -e ~/end ]; do sleep 0.5; done; echo end $$"


def install_with_pip(lab, archive, scratch):
    """Leave what pip would in the installer's home. The servers have no package index."""
    subprocess.check_call(["tar", "xf", archive, "-C", scratch, "--wildcards", "*/site-packages"])
    lab.sh("ops", f"/opt/mesos-py/bin/python -m venv --without-pip /{VENV}", on="gpu1")
    packages = f"lib/python3.{sys.version_info.minor}/site-packages"
    source = next(scratch.glob(f"mesos-py-*/python/{packages}"))
    shutil.copytree(source, lab["gpu1"].root / VENV / packages, dirs_exist_ok=True)
    script = f"#!/{VENV}/bin/python\nfrom mesos_py.cli.main import main\nmain()\n"
    lab.write("gpu1", f"{VENV}/{packages}/personal.pth", "/home/ops/code\n")
    lab.write("gpu1", f"{VENV}/bin/mesos-py", script, 0o755)


def add_gpus(lab, host):
    FakeDevices(lab[host].root / "gpus", 2)
    StubNvml(lab[host].root / "nvml", 2).install_on(lab, host)


def gpus_by_agent(lab, master):
    rows = json.loads(lab[master].sh("mesos-py agents --json"))
    return {each["hostname"]: len(each["devices"]) for each in rows if each["state"] == "connected"}


def refusal(lab, user, command, **options):
    done = lab.attempt(user, command, **options)
    assert done.returncode
    return done.stderr


def start_on_one_server(lab):
    report, _ = lab.follow("install.md", "Set up the server", on="gpu1")
    assert "Users: everyone with an account on gpu1." in report
    assert "Time limit of the role lab: none." in report
    lab.sh("ops", next(e for e in report.splitlines() if "roles set" in e), on="gpu1")
    # Root must import nothing that the installer can change.
    assert lab["gpu1"].sh("find /opt/mesos-py-releases -name personal.pth") == ""
    daemons = lab["gpu1"].sh(DAEMON_PIDS)
    report = lab.sh("ops", f"sudo /{VENV}/bin/mesos-py setup here", on="gpu1")
    assert "Time limit of the role lab: at most 2w." in report
    assert lab["gpu1"].sh(DAEMON_PIDS) == daemons
    lab.follow("../guides/gpus.md", "Deny GPUs to logins")
    use_gpus = "test -r /dev/nvidia0 -o -w /dev/nvidia1"
    until(lambda: lab.attempt("cleo", use_gpus, on="gpu1").returncode == 1)
    lab.sh("cleo", f"mesos-py run --gpus 2 '{use_gpus}'", on="gpu1")
    lab.sh("ops", "sudo mesos-py security admit --allow-gpus", on="gpu1")
    until(lambda: lab.attempt("cleo", use_gpus, on="gpu1").returncode == 0)
    assert "not authorized" in refusal(lab, "ann", "mesos-py drain gpu1", on="gpu1")
    assert "with sudo" in refusal(lab, "ann", "mesos-py security admit x", on="gpu1")


def lose_the_installer(lab):
    """Delete the installer's files, after a thief has got the identity of a laptop."""
    shutil.copytree(lab["gpu1"].root / "etc/mesos-py/cluster/admin", lab["laptop"].root / "stolen")
    for machine in lab.values():
        machine.sh("rm -rf /home/ops; gpasswd -d ops sudo")


def take_over(lab, archive):
    stolen = "/opt/mesos-py/bin/mesos-py --identity /stolen agents"
    assert "gpu3" in lab["laptop"].sh(stolen)
    lab.follow("administrators.md", "Hand over to a successor")
    assert "train" in lab.follow("administrators.md", "Act as the administrator", "bob")[0]
    lab.follow("administrators.md", "Shut out a laptop or a former administrator", "bob")
    assert "was revoked" in lab["laptop"].attempt(stolen).stderr
    lab.sh("bob", "sudo mesos-py security admit --remove guests", on="gpu1")

    # The upgrade also finds the GPUs of a server that has got its driver since.
    add_gpus(lab, "gpu3")
    shutil.copy(archive, lab["gpu1"].root / "home/bob")
    upgrade = "tar xf mesos-py-*.tar.gz; sudo mesos-py-*/bin/mesos-py setup hosts"
    assert "gpu3: upgrade the agent" in lab.sh("bob", upgrade, on="gpu1")
    assert gpus_by_agent(lab, "gpu1") == {"gpu1": 2, "gpu2": 0, "gpu3": 2}


def retire_the_first_server(lab):
    broken = "etc/systemd/system/mesos-py-master.service.d/broken.conf"
    lab.write("gpu3", broken, "[Service]\nRestart=no\nExecStartPre=/bin/false\n")
    errors = refusal(lab, "bob", "sudo mesos-py setup hosts --masters gpu3", on="gpu1")
    assert "gpu1: the master runs here again" in errors
    (lab["gpu3"].root / broken).unlink()
    until(lambda: "train" in lab.attempt("ann", "mesos-py queue", on="gpu1").stdout)

    # A Slurm job that was submitted to the old master starts a step through the new one.
    lab["gpu2"].sh("mesos-py slurm install /usr/local/bin")
    script = "until [ -e moved ]; do sleep 0.5; done; srun touch step"
    lab.sh("ann", f"mesos-py slurm install bin; bin/sbatch -w gpu2 --wrap '{script}'", on="gpu1")
    wait = "echo before; until [ -e ~/moved ]; do sleep 0.5; done; echo after"
    attached = f"mesos-py run --cpus 0.1 --host gpu3 '{wait}'; echo exit $?"
    lab.sh("ann", f"({attached}) >attached 2>errors </dev/null &", on="gpu1")
    output = lab["gpu1"].root / "home/ann/attached"
    until(lambda: output.exists() and "before" in output.read_text())
    lab.follow("administrators.md", "Move the master", "bob")
    for host in ("gpu2", "gpu3"):
        lab.sh("ann", "touch moved", on=host)
    until(lambda: output.read_text() == "before\nafter\nexit 0\n")
    assert "on gpu3" in refusal(lab, "bob", "sudo mesos-py queue", on="gpu1")
    until((lab["gpu2"].root / "home/ann/step").exists)
    assert lab["gpu1"].sh("ls /etc/mesos-py").split() == [
        "agent",
        "agent.conf",
        "current-masters.json",
    ]
    assert "train" in lab.sh("ann", "mesos-py queue", on="gpu1")
    lab.follow("install.md", "Remove a server", "bob", master="gpu3")
    lab["gpu1"].power_off()


def test_lab_grows_changes_hands_and_retires_its_first_server_while_a_job_runs(tmp_path, archive):
    with Lab(tmp_path, archive, *SERVERS, has_pip=True) as lab:
        add_gpus(lab, "gpu1")
        install_with_pip(lab, archive, tmp_path)
        lab["gpu1"].sh("systemctl stop ssh")
        start_on_one_server(lab)
        assert "127.0.1.1 gpu1\n" in lab["gpu1"].sh("cat /etc/hosts; echo .")
        lab.follow("install.md", "Add servers")
        assert lab["gpu1"].sh("getent hosts gpu1").startswith("192.0.2.2 ")
        run = f"mesos-py run --detach --name train --host gpu2 '{TRAIN}'"
        lab.sh("ann", run, on="gpu1")
        until(lambda: "start" in lab.attempt("ann", "mesos-py logs train", on="gpu1").stdout)

        lose_the_installer(lab)
        take_over(lab, archive)
        retire_the_first_server(lab)

        assert "The cluster is ready" in lab.sh("bob", "sudo mesos-py setup hosts", on="gpu3")
        assert gpus_by_agent(lab, "gpu3") == {"gpu2": 0, "gpu3": 2}
        lab["laptop"].sh("ln -s /opt/mesos-py/bin/mesos-py /usr/local/bin")
        lab.sh("ann", "mesos-py login gpu3; ssh gpu2 touch end; mesos-py job wait train")
        start, pid, end, same_pid = lab.sh("ann", "mesos-py logs train").split()
        assert (start, end, pid) == ("start", "end", same_pid)
        # The history has moved too, with the run from the first day.
        assert "ops" in lab.sh("bob", "sudo mesos-py usage", on="gpu3")


@pytest.mark.extended
def test_new_keys_recover_a_cluster_from_lost_keys_and_from_a_lost_master(tmp_path, archive):
    with Lab(tmp_path, archive, *SERVERS) as lab:
        lab.sh("ops", "tar xf *.tar.gz; */bin/mesos-py setup hosts gpu1 gpu2 gpu3 --admit lab")
        run = f"mesos-py run --detach --name train --host gpu2 '{TRAIN}'"
        lab.sh("ann", run, on="gpu1")
        until(lambda: "start" in lab.attempt("ann", "mesos-py logs train", on="gpu1").stdout)

        lab["gpu1"].sh("rm -r /etc/mesos-py/cluster")
        assert "train" in lab.sh("ops", "sudo mesos-py queue", on="gpu1")
        for command in ("security admit guests", "setup hosts gpu1"):
            assert "Replace the keys" in refusal(lab, "ops", f"sudo mesos-py {command}", on="gpu1")
        lab.follow("administrators.md", "Replace the keys")
        assert lab.attempt(
            "ops", "*/bin/mesos-py --identity mesos-py-cluster/admin agents"
        ).returncode
        assert lab.sh("bob", "mesos-py run whoami", on="gpu1") == "bob"

        copy = "sudo cat /saved | ssh gpu3 'cat >cluster.backup'"
        lab.sh("ops", f"sudo mesos-py registry backup /saved; {copy}", on="gpu1")
        lab["gpu1"].power_off()
        errors = refusal(lab, "ops", "sudo mesos-py setup hosts gpu3 gpu2 --new-keys", on="gpu3")
        assert "registry restore" in errors
        for command in ("registry restore cluster.backup", "gone gpu1 --yes"):
            lab.sh("ops", f"sudo mesos-py {command}", on="gpu3")
        assert "The cluster is ready" in lab.sh("ops", "sudo mesos-py setup hosts", on="gpu3")
        until(lambda: "train" in lab.attempt("ann", "mesos-py queue", on="gpu3").stdout)
        lab.sh("ann", "ssh gpu2 touch end; mesos-py job wait train", on="gpu3")
        start, pid, end, same_pid = lab.sh("ann", "mesos-py logs train", on="gpu3").split()
        assert (start, end, pid) == ("start", "end", same_pid)
