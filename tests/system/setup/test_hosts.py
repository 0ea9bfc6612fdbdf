"""`setup hosts` as the guides describe it, with a real archive, systemd, sshd and sudo."""

import json
import re
import shutil
import subprocess
from dataclasses import replace

import pytest

from mesos_py.cli.commands.setup.hosts import release
from tests.kit.devices import FakeDevices
from tests.kit.machines.lab import NEEDS, PASSWORD, Lab
from tests.kit.machines.systemd import ROOT, unpack_zookeeper
from tests.kit.nvml import StubNvml
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS, "gcc")

SETUP = "mesos-py-*/bin/mesos-py setup hosts"
NEXT_SETUP = f"new/{SETUP}"
ANN = "mesos-py --identity mesos-py-cluster/ann"
STORES = ("jobs/core/state/store.py", "master/registry/base.py", "agent/checkpoint/store.py")
DAEMON_PIDS = "systemctl show -p MainPID mesos-py-master mesos-py-agent"
SERVICE = 'name="web"\ntype="system"\ncpus=0.1\nmem=64\ncommand="exec sleep 1000000000"\n'


def add_gpus(lab, host, count, model):
    """Give a host GPUs and their driver, but no Container Toolkit."""
    FakeDevices(lab[host].root / "gpus", count)
    StubNvml(lab[host].root / "nvml", count, model).install_on(lab, host)


def refusal(lab, command, **options):
    done = lab.attempt("ops", command, **options)
    assert done.returncode
    return done.stderr


def agents(lab):
    return {each["hostname"]: each for each in json.loads(lab.sh("ops", "mesos-py agents --json"))}


def add_tenant(lab):
    """Issue an identity on the laptop, which must not keep the keys that it borrows for that."""
    issue = "mesos-py security issue ~/mesos-py-cluster user ann --run-as ann --role lab/ann"
    lab.sh("ops", f"{issue} --apply; test ! -e mesos-py-cluster/ca")
    assert "(ann)" in lab.sh("ops", f"{ANN} run id")


def steps(output):
    return re.findall(r"^\[.*?\] (.*)", output, re.M)


def task_pids(lab, *hosts):
    return [lab[each].attempt("pgrep -x sleep").stdout for each in hosts]


def start_tasks(lab, *hosts, client=ANN):
    lab.sh("ops", f"cat >web.toml; {client} job apply web.toml --wait", input=SERVICE)
    until(lambda: all(task_pids(lab, *hosts)))
    return task_pids(lab, *hosts)


def interpreter(lab, host, kind):
    return lab[host].sh(f"readlink /proc/$(systemctl show -P MainPID mesos-py-{kind})/exe")


def break_agent(lab, host, condition="true", step="ExecStartPre"):
    """Make the agent's unit fail while `condition` holds, and return the file that does so."""
    name = "etc/systemd/system/mesos-py-agent.service.d/broken.conf"
    lab.write(host, name, f"[Service]\nRestart=no\n{step}=/bin/sh -c '! {condition}'\n")
    return lab[host].root / name


def offer_next_release(lab, archive, scratch):
    """Put a release in ~ops/new that changes a unit, and migrates every store to format 99."""
    subprocess.check_call(["tar", "xf", archive, "-C", scratch])
    root = next(scratch.glob("mesos-py-*"))
    old = release.parse((root / release.MANIFEST).read_text(), "")
    (root / release.MANIFEST).write_text(
        replace(old, build="next", built_s=old.built_s + 1).encode()
    )
    for name, pattern, new in (
        ("setup/files/mesos-py-agent.service", "Description=", "Description=next "),
        *((each, r"\nFORMAT: Final = \d+", r"\nFORMAT: Final = 99") for each in STORES),
    ):
        path = next(root.rglob(name))
        path.write_text(re.sub(pattern, new, path.read_text()))
    lab.sh("ops", "mkdir new")
    release.pack(root, lab["laptop"].root / "home/ops/new" / archive.name)


@pytest.mark.extended
def test_guide_installs_extends_and_shrinks_a_cluster_on_hosts_without_python(tmp_path, archive):
    with Lab(tmp_path, archive, "gpu1", "gpu2", "gpu3") as lab:
        assert lab["gpu1"].attempt("python3 -V").returncode
        lab.require_sudo_password("gpu2")
        add_gpus(lab, "gpu2", 2, "NVIDIA A100")
        _, output = lab.follow("install.md", "Install from a laptop")
        assert "gpu1: master and agent, no GPUs\ngpu2: agent, 2 x NVIDIA A100\n" in output
        assert PASSWORD not in output + lab["gpu2"].sh("journalctl")
        lab.follow("administrators.md", "Work from a laptop")
        add_tenant(lab)
        task = "'echo $CUDA_VISIBLE_DEVICES; getent ahostsv4 $(hostname)'"
        assert lab.sh("ops", f"{ANN} run --gpus 2 {task}").split()[:2] == ["0,1", "192.0.2.3"]
        assert lab.sh("bob", "ssh gpu2 mesos-py --version").startswith("mesos-py ")

        # A project's environment needs the archive's uv and Python, as the task's user.
        project = "mkdir project; cd project; touch requirements.txt; "
        project += "mesos-py --identity ~/mesos-py-cluster/ann run --project -- python -c "
        assert release.RELEASES in lab.sh("ops", project + "'import ssl; print(ssl.__file__)'")

        daemons = lab["gpu1"].sh(DAEMON_PIDS)
        assert "gpu3: would set up the agent" in lab.sh("ops", f"{SETUP} gpu3 --dry-run")
        assert "checks failed on gpu9" in refusal(lab, f"{SETUP} gpu3 gpu9")
        assert lab["gpu3"].sh("ls -A /opt") == ""
        fault = break_agent(lab, "gpu3")
        assert "gpu3 failed" in refusal(lab, f"{SETUP} gpu1 gpu3")
        fault.unlink()
        lab.sh("ops", f"{SETUP} gpu3")
        lab.follow("install.md", "Change a setting")
        assert agents(lab)["gpu3"]["attributes"] == {"rack": "a"}
        assert lab["gpu1"].sh(DAEMON_PIDS) == daemons

        assert "is a master" in refusal(lab, f"{SETUP} --forget gpu1")
        lab.sh("ops", "mesos-py drain gpu3 --wait; ssh gpu3 sudo mesos-py setup agent --undo")
        lab.sh("ops", f"{SETUP} --forget gpu3")
        assert "127.0.1.1 gpu3\n" in lab["gpu3"].sh("cat /etc/hosts")
        assert "gpu3" not in lab.sh("ops", f"{SETUP} --dry-run")


@pytest.mark.extended
def test_upgrade_and_rollback_keep_tasks_and_stop_at_a_failure_or_a_loss(tmp_path, archive):
    hosts = ("gpu1", "gpu2")
    with Lab(tmp_path, archive, *hosts) as lab:
        lab.follow("install.md", "Install from a laptop")
        lab.follow("administrators.md", "Work from a laptop")
        add_tenant(lab)
        tasks, old = start_tasks(lab, *hosts), interpreter(lab, "gpu1", "agent")
        offer_next_release(lab, archive, tmp_path)
        upgrade = f"{SETUP} --archive new/*.tar.gz"
        assert "also name gpu1" in refusal(lab, f"{upgrade} gpu2")

        # The new agent fails after it has migrated its checkpoint.
        is_next = "grep -q =next /etc/systemd/system/mesos-py-agent.service"
        migrated = "until [ -e /var/lib/mesos-py/agent/*-99 ]; do sleep 1; done; sleep 2"
        fault = break_agent(lab, "gpu1", f"({is_next} && {{ {migrated}; }})", "ExecStartPost")
        report = refusal(lab, upgrade)
        assert "restored the agent's data" in report
        assert "stopped at the agent on gpu1" in report
        assert [interpreter(lab, each, "agent") for each in hosts] == [old, old]
        assert "-next/" in interpreter(lab, "gpu1", "master")
        fault.unlink()
        lab.follow("upgrade.md", "Upgrade over SSH")
        assert all("-next/" in interpreter(lab, each, "agent") for each in hosts)
        assert "next" in lab["gpu2"].sh("systemctl show -P Description mesos-py-agent")
        lab.sh("ops", "mesos-py registry inspect $(ls mesos-py-cluster/*.backup | head -1)")

        assert "add --rollback" in refusal(lab, SETUP)
        assert "also name gpu2" in refusal(lab, f"{SETUP} --rollback gpu1")
        assert steps(*lab.follow("upgrade.md", "Roll back"))[0] == "gpu1: roll back the master"
        assert interpreter(lab, "gpu1", "master") == interpreter(lab, "gpu2", "agent") == old
        assert "(ann)" in lab.sh("ops", f"{ANN} run id")

        lab.sh("ops", upgrade)
        job = 'name="new"\ntype="batch"\ncpus=0.1\nmem=64\ncommand="true"\nkill_mode="main"\n'
        lab.sh("ops", f"cat >new.toml; {ANN} job apply new.toml", input=job)
        rollback = f"{NEXT_SETUP} --rollback --archive mesos-py-*.tar.gz"
        lab.sh("ops", f"{ANN} run -d --cpus 0.1 --mem 64 'exec tail -f /dev/null'")
        until(lambda: any(lab[each].attempt("pgrep -x tail").stdout for each in hosts))
        assert "needs the older --archive" in refusal(lab, f"{NEXT_SETUP} --rollback")
        assert re.search(
            r"since \(2\): submission \d+ \(.*\) of ann, new\n", refusal(lab, rollback)
        )
        assert all("-next/" in interpreter(lab, each, "agent") for each in hosts)

        backup = "/var/lib/mesos-py/agent/checkpoint.sqlite.before-format-99"
        lab["gpu2"].sh(f"mv {backup} /opt/backup")
        assert "agent on gpu2, which has no backup" in refusal(lab, f"{rollback} --accept-loss")
        lab["gpu2"].sh(f"mv /opt/backup {backup}")
        for _ in range(2):
            lab.sh("ops", f"{rollback} --accept-loss")
        assert interpreter(lab, "gpu1", "master") == interpreter(lab, "gpu2", "agent") == old
        assert "web" in (status := lab.sh("ops", f"{ANN} job status"))
        assert "new" not in status.split()
        until(lambda: not any(lab[each].attempt("pgrep -x tail").stdout for each in hosts))
        assert task_pids(lab, *hosts) == tasks


@pytest.mark.extended
@pytest.mark.needs("java", "curl")
@pytest.mark.parametrize("grows", [False, True], ids=["new", "grown"])
def test_three_masters_are_upgraded_with_the_leader_last(tmp_path, archive, grows):
    hosts = ("gpu1", "gpu2", "gpu3")
    with Lab(tmp_path, archive, *hosts) as lab:
        lab.sh("ops", "tar xf *.tar.gz")
        lab["laptop"].sh("ln -s /home/ops/mesos-py-*/bin/mesos-py /usr/local/bin")
        if grows:
            lab.follow("install.md", "Install from a laptop")
            lab.write("gpu1", "etc/limits.json", "{}")
            lab.sh("ops", f"{SETUP} gpu1 --set master.rate-limits=/etc/limits.json")
            assert "lacks /etc/limits.json" in refusal(lab, f"{SETUP} --masters gpu1,gpu2,gpu3")
            for each in hosts:
                lab.write(each, "etc/limits.json", "{}")
            lab.sh("ops", "mkdir copy; ssh gpu1 sudo tar cC /etc/mesos-py/cluster . | tar xC copy")
            lab.sh("ops", "mesos-py setup cluster copy gpu1 gpu2 gpu3")
            assert "also name gpu1" in refusal(lab, f"{SETUP} gpu2 gpu3 --security-dir copy")
        assert "need --zookeeper" in refusal(lab, f"{SETUP} --masters gpu1,gpu2,gpu3")
        for each in hosts:
            unpack_zookeeper(lab[each].root / "opt/zookeeper")
        lab.follow("install.md", "Three masters")
        lab.follow("administrators.md", "Work from a laptop")
        add_tenant(lab)
        # Every master has the keys, and catches up with what another one has changed.
        lab.sh("ops", "sudo mesos-py security issue user guest --run-as ann", on="gpu2")
        assert "another master" in lab.sh("ops", "sudo mesos-py security revoke guest", on="gpu3")
        guest = lab["gpu2"].attempt("mesos-py --identity /etc/mesos-py/cluster/guest agents")
        assert "was revoked" in guest.stderr
        if grows:
            assert "limits.json" in lab["gpu3"].sh("cat /etc/mesos-py/master.conf")
            assert "Logged in" in lab.sh("bob", "mesos-py login gpu3")
        tasks = start_tasks(lab, *hosts)
        offer_next_release(lab, archive, tmp_path)
        ask = "curl -sw '%{redirect_url}' --cacert mesos-py-cluster/admin/ca.pem -o /dev/null"
        leader = re.search(r"gpu\d", lab.sh("ops", f"{ask} https://gpu1:5050/redirect"))[0]
        output = lab.follow("upgrade.md", "Upgrade over SSH")[-1]
        assert steps(output)[2] == f"{leader}: upgrade the master"
        lab.follow("upgrade.md", "Roll back")
        assert task_pids(lab, *hosts) == tasks


@pytest.mark.extended
def test_cluster_from_pip_and_tokens_is_taken_over_with_its_tasks(tmp_path, archive):
    with Lab(tmp_path, archive, "m1", "a1", has_pip=True) as lab:
        pip = "/opt/mesos-py/bin/mesos-py"
        lab.sh("ops", f"tar xf *.tar.gz; {pip} setup cluster prod m1")
        lab.sh("ops", f"ssh m1 sudo {pip} setup master --join - <prod/m1.token")
        lab.sh("ops", f"ssh a1 sudo {pip} setup agent --join - <prod/agents.token")
        lab.sh("ops", f"{pip} security issue prod user ann --run-as ann --apply")
        tasks = start_tasks(lab, "a1", client=f"{pip} --identity prod/ann")
        assert "whose keys are on no master" in refusal(lab, f"{SETUP} m1 a1")
        _, output = lab.follow("upgrade.md", "Move from pip to the archive")
        assert steps(output) == ["m1: upgrade the master", "a1: upgrade the agent"]
        assert interpreter(lab, "a1", "agent").startswith(release.RELEASES)
        lab["a1"].sh(f"systemctl stop mesos-py-agent; {pip} setup agent")
        assert interpreter(lab, "a1", "agent").startswith("/usr/bin/")
        assert task_pids(lab, "a1") == tasks


@pytest.mark.extended
def test_manual_installation_is_refused_until_it_is_moved_aside(tmp_path, archive):
    with Lab(tmp_path, archive, "m1", "a1", has_pip=True) as lab:
        for host, kind, flags in (("m1", "master", ""), ("a1", "agent", 'master="m1:5060"')):
            unit, data = f"mesos-py-{kind}.service", f"/var/lib/mesos-py/{kind}"
            shutil.copy(ROOT / "deploy/systemd" / unit, lab[host].root / "etc/systemd/system")
            lab.write(host, f"etc/mesos-py/{kind}.conf", f'[{kind}]\nwork-dir="{data}"\n{flags}\n')
            lab[host].sh(f"useradd --system mesos-py; systemctl enable --now {unit}")
        until(lambda: lab["m1"].attempt("mesos-py agents").returncode == 0)
        assert "Move to setup" in refusal(lab, f"tar xf *.tar.gz; {SETUP} m1 a1")
        lab.follow("manual-install.md", "Move to setup")
        output = lab.sh("ops", f"{SETUP} a1 --masters m1")
        assert steps(output) == ["m1: set up the master", "a1: set up the agent"]


@pytest.mark.extended
def test_aliases_other_users_unresolved_names_and_a_reinstalled_host_work(tmp_path, archive):
    with Lab(tmp_path, archive, "gpu1", "gpu2") as lab:
        lab.write("laptop", "home/ops/.ssh/config", "Host first\nHostName 192.0.2.2\n")
        lab.require_sudo_password("gpu1")
        lab["gpu1"].sh("sed -i /gpu2/d /etc/hosts")
        lab["gpu2"].sh("cp -r ~ops/.ssh .; echo 'echo Welcome' >~ops/.bashrc")
        add_gpus(lab, "gpu2", 1, "NVIDIA L4")
        lab.sh("ops", "umask 077; tar xf *.tar.gz")
        assert "incorrect password" in refusal(lab, f"{SETUP} first", input="a\nb\nc\n")
        assert "named twice" in refusal(lab, f"{SETUP} first gpu1")
        lab.sh("ops", f"{SETUP} first root@gpu2", input=f"typo\n{PASSWORD}\n")
        lab.follow("administrators.md", "Work from a laptop")
        assert {k: len(v["devices"]) for k, v in agents(lab).items()} == {"gpu1": 0, "192.0.2.3": 1}
        lab["gpu2"].power_off()
        for name in ("etc/mesos-py", "var/lib/mesos-py", "opt/mesos-py-releases"):
            shutil.rmtree(lab["gpu2"].root / name)
        (lab["gpu2"].root / "etc/systemd/system/mesos-py-agent.service").unlink()
        lab["gpu2"].boot()
        lab["gpu2"].sh("systemctl start ssh")
        # This sudo refuses -n, but then reads no password, as with pam_ssh_agent_auth.
        lab.require_sudo_password("gpu2")
        lab.write("gpu2", "etc/pam.d/sudo", "auth sufficient pam_permit.so\n")
        assert "The cluster is ready" in lab.sh("ops", f"{SETUP} ops@gpu2")
