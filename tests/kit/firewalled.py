"""A secure cluster whose hosts are network namespaces, each with its own /etc and its own ufw.

The first host runs the master, and every host runs an agent. The laptop is on the same switch.
"""

import contextlib
import subprocess
from pathlib import Path

from agent.isolation.network import namespaces
from tests.kit.cluster import Daemon
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.security import SecureCluster

NEEDS = ("root", "nsenter", "unshare", "ip", "ufw")
MASTER_PORT = 5060
# Changes to /etc go to an overlay in memory. ufw must not load kernel settings, which are global.
_BOOT = """
mount -t tmpfs tmpfs /run; mkdir /run/upper /run/work /run/lock
mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work overlay /etc
sed -i 's/^IPT_SYSCTL=.*/IPT_SYSCTL=/' /etc/default/ufw
cp /usr/share/ufw/ufw.conf /usr/share/ufw/iptables/*.rules /etc/ufw
hostname "$0"; printf '127.0.0.1 localhost\\n%s' "$1" >/etc/hosts
echo 'hosts: files' >/etc/nsswitch.conf
ip link set lo up; echo ready; read -r _
"""


class Machine:
    """Network, mount and UTS namespaces, which end with the process that holds them.

    `network` is the descriptor of a network namespace that the test has made, to use instead.
    """

    def __init__(self, name, hosts="", network=None):
        enter = ("unshare", "--net")
        if network is not None:
            enter = ("nsenter", f"--net={namespaces.path_of(network)}", "unshare")
        argv = [*enter, "--mount", "--uts", "sh", "-ec", _BOOT, name, hosts]
        self._holder = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._holder.stdout.readline() == b"ready\n"
        self.pid = self._holder.pid
        self.prefix = ("nsenter", f"--target={self.pid}", "--net", "--mount", "--uts")

    def sh(self, script):
        """Run a script as root. `sudo` only runs its arguments."""
        script = f'PATH=$PATH:/usr/sbin; sudo() {{ "$@"; }}; {script}'
        done = subprocess.run([*self.prefix, "sh", "-ec", script], capture_output=True, text=True)
        assert done.returncode == 0, done
        return done.stdout

    def close(self):
        self._holder.communicate(timeout=LIMIT_S)


class FirewalledCluster(SecureCluster):
    """`machines` has the hosts and "laptop". The nth host has the address 192.0.2.n."""

    def __init__(self, directory: Path, *names):
        super().__init__(directory, ip="0.0.0.0", port=str(MASTER_PORT), hostname=names[0])
        self.authority.issue_daemon("master", "master", [names[0]])
        self._names, self.machines, self._stack = names, {}, contextlib.ExitStack()

    @property
    def address(self):
        return f"{self._names[0]}:{MASTER_PORT}"

    def __enter__(self):
        with self._stack:
            addresses = {n: f"192.0.2.{i}" for i, n in enumerate((*self._names, "laptop"), 1)}
            hosts = "".join(f"{address} {name}\n" for name, address in addresses.items())
            self.switch = self._stack.enter_context(contextlib.closing(Machine("switch")))
            for name, address in addresses.items():
                machine = self._stack.enter_context(contextlib.closing(Machine(name, hosts)))
                self.machines[name] = machine
                self.plug(name, "eth0", address)
            self._place(self.master, self._names[0])
            flags = {"ip": "0.0.0.0", "port": "5061", "http_port": "5051"}
            for name in self._names:
                resources = "cpus:1;mem:512;disk:0;gpus:1;ports:[31000-32000]"
                self._place(self.agent(name, resources, **flags), name)
            self._stack.push(super().__exit__)
            super().__enter__()
            for agent in [each.launch() for each in self.agents]:
                agent.ready()
            self._stack = self._stack.pop_all()
        return self

    def __exit__(self, *exception):
        return self._stack.__exit__(*exception)

    def plug(self, name, interface, address):
        """Connect a machine to the network of all interfaces with this name."""
        machine, port = self.machines[name], f"{name}-{interface}"
        self.switch.sh(
            f"ip link show {interface} || ip link add {interface} up type bridge; "
            f"ip link add {port} up master {interface} type veth "
            f"peer name {interface} netns {machine.pid}"
        )
        machine.sh(f"ip address add {address}/24 dev {interface}; ip link set {interface} up")

    def _place(self, daemon, name):
        prefix = (*self.machines[name].prefix, "env", "-C", str(self.directory))
        daemon.argv = lambda: [*prefix, *Daemon.argv(daemon)]

    def on_laptop(self, *args, principal="admin"):
        """Run `mesos-py` on the laptop, and return the ended process."""
        argv = [*self.machines["laptop"].prefix, *MESOS_PY, *args]
        env = environment(self.address) | self.env(principal)
        return subprocess.run(argv, env=env, capture_output=True, text=True, timeout=4 * LIMIT_S)
