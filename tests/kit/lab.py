"""A secure cluster with GPUs, and laptops that reach only the master's gRPC port.

The agent and each laptop have their own /etc/passwd, in private mount namespaces.
"""

import contextlib
import os
import subprocess
import tempfile
from pathlib import Path

from mesos_py.errors import MesosPyError
from mesos_py.security.authorization import grants
from tests.kit import networks
from tests.kit.agent import cgroup_host
from tests.kit.devices import FakeDevices
from tests.kit.local import LIMIT_S, MESOS_PY, Ended, environment
from tests.kit.security import SecureCluster
from tests.kit.terminal import Terminal
from tests.kit.waiting import until

NEEDS = ("root", "nft", "nsenter", "unshare", "ssh", "sshd", "rsync", "tmux")
JUPYTER = Path(__file__).parents[2] / ".cache" / "jupyter"
# Minimal virtual machines omit these options, which systemd and Docker use.
USUAL_DEVPTS = 'mount -t devpts -o gid=5,mode=620,ptmxmode=666 devpts /dev/pts; exec "$@"'
UIDS = {"ann": 61001, "ben": 61002}
# Accounts as SSSD and winbind present them. The principal ann may run tasks as these too.
DOMAIN_UIDS = {"ann@ad.example.org": 1987601105, "AD\\nina": 1987601106}


def with_mounts(mounts):
    """Return a command prefix that bind-mounts {target: source} for that command only."""
    script = 'while [ "$1" != -- ]; do mount --bind "$2" "$1"; shift 2; done; shift; exec "$@"'
    pairs = [str(path) for pair in mounts.items() for path in pair]
    return ["unshare", "--mount", "sh", "-ec", script, "sh", *pairs, "--"]


class Laptop:
    """The machine of one principal. The agent cannot see `files`, which is its home directory."""

    def __init__(self, lab, name):
        own = lab.cluster.directory / f"laptop-{name}"
        self.files, home = own / "files", own / "home" / "me"
        self.files.mkdir(parents=True)
        (own / "disk" / "me").mkdir(parents=True)
        home.parent.mkdir()
        (own / "passwd").write_text(f"me:x:0:0::{home}:/bin/sh\n")
        mounts = {"/etc/passwd": own / "passwd", home.parent: own / "disk", home: self.files}
        network = f"--net=/proc/{os.getpid()}/fd/{lab.machine.neighbour}"
        self._prefix = ["nsenter", network, *with_mounts(mounts), "env", "-C", str(home)]
        self._env = environment(f"{networks.ADDRESS}:{lab.cluster.master.port}")
        self._env |= lab.cluster.env(name) | {"HOME": str(home), "LOGNAME": name, "TERM": "xterm"}

    def run(self, *argv, stdin=b""):
        options = {"input": stdin, "capture_output": True, "timeout": 2 * LIMIT_S}
        done = subprocess.run([*self._prefix, *argv], env=self._env, **options)
        return Ended(done.returncode, done.stdout, done.stderr)

    def output(self, *argv, stdin=b""):
        ended = self.run(*argv, stdin=stdin)
        assert ended.code == 0, ended
        return ended.out.decode().strip()

    def cli(self, *args):
        return self.output(*MESOS_PY, *args)

    def terminal(self, *args, program=MESOS_PY):
        return Terminal(None, *args, program=[*self._prefix, *program], env=self._env)

    def start_shell(self, name, *options):
        """Create a shell, wait until it runs, and return its number."""
        with self.terminal("shell", "--name", name, *options) as terminal:
            return terminal.value("$MESOS_PY_SUBMISSION")

    def fetch(self, url):
        """Return a page once its server answers."""
        program = "import sys, urllib.request as u; print(u.urlopen(sys.argv[1]).read().decode())"
        fetching = MESOS_PY[0], "-c", program, url
        until(lambda: self.run(*fetching).code == 0, LIMIT_S)
        return self.output(*fetching)


class Lab:
    def __init__(self, machine, cluster, **flags):
        self.machine, self.cluster, top = machine, cluster, cluster.directory
        self.gpus, self.homes, self.jupyter = FakeDevices(top / "gpus", 2), top / "homes", top / "j"
        accounts = Path("/etc/passwd").read_text()
        for name, uid in (UIDS | DOMAIN_UIDS).items():
            accounts += f"{name}:*:{uid}:100::{self.homes / name}:/bin/bash\n"
            (self.homes / name).mkdir(0o700, parents=True)
            os.chown(self.homes / name, uid, 100)
        (top / "passwd").write_text(accounts)
        self.jupyter.mkdir()
        mounts = {"/etc/passwd": top / "passwd"} | (
            {self.jupyter: JUPYTER} if JUPYTER.exists() else {}
        )
        own = cgroup_host.FLAGS | {"ip": "0.0.0.0", "advertise_ip": networks.ADDRESS}
        own |= {"hostname": networks.ADDRESS, "tasks_on_exit": "keep"}
        own |= {"devices": f"gpus={self.gpus.kind}", "cdi_spec_dirs": str(self.gpus.spec_dir)}
        own |= {"isolation": "cgroups,network"}
        self.agent = cluster.agent("gpu1", "cpus:16;mem:16384;ports:[21000-21099]", **own | flags)
        argv = self.agent.argv
        self.agent.argv = lambda: [*with_mounts(mounts), "sh", "-ec", USUAL_DEVPTS, "sh", *argv()]
        self.agent.start()
        machine.outside(lambda: subprocess.run(["ip", "link", "set", "lo", "up"], check=True))
        self.set_link(up=True)
        self.ann, self.ben = Laptop(self, "ann"), Laptop(self, "ben")

    def set_link(self, *, up):
        """Drop all packets from the laptops, except those to the master's port if `up`."""
        allowed = f"tcp dport {self.cluster.master.port} accept;" if up else ""
        chain = f"type filter hook input priority 0; {allowed} ip saddr {networks.NEIGHBOUR} drop;"
        rules = f"table ip lab\ndelete table ip lab\ntable ip lab {{ chain in {{ {chain} }}; }}\n"
        subprocess.run(["nft", "-f", "-"], input=rules.encode(), check=True)

    def clear(self):
        """Kill all tasks, and wait until their processes are gone."""
        operator = self.cluster.operator
        for task in operator.tasks(max_completed=0):
            with contextlib.suppress(MesosPyError):
                operator.kill_task(task.framework_id.value, task.task_id.value, grace_s=0)
        until(lambda: not operator.tasks(max_completed=0), LIMIT_S)


@contextlib.contextmanager
def open_lab(**flags):
    # Other users cannot enter pytest's directories.
    with tempfile.TemporaryDirectory() as directory, networks.machine() as machine:
        cluster = SecureCluster(Path(directory), ip="0.0.0.0", advertise_ip=networks.ADDRESS)
        cluster.authority.issue_daemon("master", "master", ["127.0.0.1", networks.ADDRESS])
        for name in UIDS:
            cluster.authority.issue_certificate(name)
            users = [name, *(DOMAIN_UIDS if name == "ann" else ())]
            cluster.authority.grant(name, grants.user_grants(name, ["*"], users))
        with cluster:
            lab = Lab(machine, cluster, **flags)
            try:
                yield lab
            finally:
                lab.clear()
                # Otherwise the cluster would wait for the master's job scheduler to exit.
                del lab.agent.flags["tasks_on_exit"]
    assert cgroup_host.remove_all() == []
