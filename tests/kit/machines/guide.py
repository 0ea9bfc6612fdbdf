"""A cluster that is installed by running the commands of the join token guide as written."""

import json
import os
import re
import shutil
import time
from pathlib import Path

from tests.kit import waiting
from tests.kit.machines.systemd import LIMIT_S, ROOT, unpack_zookeeper
from tests.kit.shell_blocks import command_blocks

MASTERS, AGENTS = ("m1", "m2", "m3"), ("a1", "a2", "a3")
SERVICE = """
name = "web"
type = "service"
instances = 3
cpus = 0.1
mem = 64
command = "exec sleep 1000000000"
secret_env = ["PASSWORD"]
"""
# The machines have no SSH server, so this `scp` only reports what to copy.
_SCP = 'scp() { echo "scp $2 $3"; }; '
# The masters probe ZooKeeper periodically, so their reports can lag.
_DOCTOR = "for _ in $(seq 12); do mesos-py doctor && exit; sleep 5; done; false"


def until(done):
    """Poll slowly, because each poll starts a command, which takes long in an emulated machine."""
    waiting.until(lambda: done() or time.sleep(10), LIMIT_S)


class Guide:
    """The operator, who works on the machine "op"."""

    def __init__(self, machines):
        self.machines, self.own = machines, machines["op"]
        for name in (each for each in machines if each.startswith("m")):
            home = machines[name].root / "opt/zookeeper"
            if given := os.environ.get("ZOOKEEPER_HOME"):
                shutil.copytree(given, home, copy_function=os.link)
            else:
                unpack_zookeeper(home)

    def follow(self, heading):
        """Run the shell blocks of a section, and return the number of `mesos-py` commands."""
        page = (ROOT / "docs/operations/install-with-tokens.md").read_text()
        section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        count = 0
        for line in "".join(command_blocks(section)).splitlines():
            command, _, hosts = line.partition("# on ")
            for host in hosts.split(", "):
                count += command.startswith("mesos-py ")
                if not host:
                    self.admin(_DOCTOR if command == "mesos-py doctor" else command)
                elif host in self.machines:
                    self.machines[host].sh(command)
        return count

    def admin(self, script, **options):
        output = self.own.sh(f"{_SCP}export MESOS_PY_IDENTITY=$PWD/prod/admin; {script}", **options)
        for path, host in re.findall(r"^scp (\S+) root@(\w+):$", output, re.M):
            if host in self.machines:
                shutil.copy(self.own.root / "root" / path, self.machines[host].root / "root")
        return output

    def query(self, command):
        """Return the JSON output of a command, or an empty list while there is no leader."""
        done = self.own.attempt(f"mesos-py --identity prod/admin {command} --json")
        return json.loads(done.stdout or "[]")

    def deploy(self):
        apply = "cat >web.toml; mesos-py --identity prod/alice job apply web.toml --wait"
        self.admin(f"export PASSWORD=swordfish; {apply}", input=SERVICE)

    def instances(self):
        """Return the machine and PID of each process of the service that has its secret."""
        script = "for p in $(pgrep -x sleep); do grep -l swordfish /proc/$p/environ; done"
        agents = (each for name, each in self.machines.items() if name.startswith("a"))
        return {
            (each.name, path) for each in agents for path in each.attempt(script).stdout.split()
        }

    def wait_until_serving(self, agents):
        def connected():
            return sum(each["state"] == "connected" for each in self.query("agents"))

        until(lambda: connected() == agents)
        until(lambda: len(self.instances()) == 3)
        status = "mesos-py --identity prod/alice job status web"
        until(lambda: "3/3" in self.own.attempt(status).stdout)

    def certificates(self):
        """Return the contents of the daemons' certificates."""
        places = (Path("etc/mesos-py/agent/cert.pem"), Path("var/lib/mesos-py/master/cert.pem"))
        paths = (each.root / place for each in self.machines.values() for place in places)
        return {path.read_bytes() for path in paths if path.exists()}

    def install(self):
        """Install three masters and four agents, with a tenant's service and a role policy."""
        assert self.follow("Three masters and three agents") <= 10
        self.follow("Add a tenant")
        self.machines["a4"].sh("useradd alice")
        assert self.follow("Add an agent") == 1
        self.deploy()
        self.admin("mesos-py roles set alice --weight 3")
        self.admin("mesos-py registry backup saved.backup")

    def cut_power(self, meanwhile=lambda: None):
        for each in self.machines.values():
            each.power_off()
        meanwhile()
        for each in self.machines.values():
            each.boot()
        self.wait_until_serving(4)

    def rebuild(self):
        """Delete ZooKeeper's data, restore the backup, and check that nothing was lost."""
        running, definition = self.instances(), self.admin("mesos-py job export web")
        for step in (
            "systemctl stop mesos-py-zookeeper",
            "rm -r /var/lib/mesos-py/zookeeper",
            "systemctl start mesos-py-zookeeper",
        ):
            for name in MASTERS:
                self.machines[name].sh(step)
        until(lambda: "registry restore" in str(self.query("doctor")))
        self.admin("mesos-py registry restore saved.backup")
        self.wait_until_serving(4)
        assert self.admin("mesos-py job export web") == definition
        assert [each["weight"] for each in self.query("roles") if each["name"] == "alice"] == [3]
        # A new instance shows that the secret is back, and that the scheduler has resumed its work.
        self.admin("mesos-py --identity prod/alice job scale web 4 --wait")
        until(lambda: len(self.instances()) == 4)
        assert running < self.instances()
        self.admin(_DOCTOR)
