"""A secure cluster whose agents and client share no files, because each has a disk of its own."""

import contextlib
import subprocess

from tests.kit.chaos.daemons import Disk
from tests.kit.cluster import Daemon
from tests.kit.local import LIMIT_S, MESOS_PY, Ended, environment
from tests.kit.security import SecureCluster

NEEDS = ("root", "nsenter", "unshare")
HOSTS = {"a": "127.0.0.2", "b": "127.0.0.3"}


class Hosts:
    """The agents `a` and `b`, and a laptop whose project folder is `files`."""

    def __init__(self, cluster, stack, size):
        self.cluster, self._stack, self._size = cluster, stack, size
        self._project = cluster.directory / "project"
        self._laptop = stack.enter_context(contextlib.closing(Disk(self._project, size)))
        self.files, self.agents, self.disks = self._laptop.path, {}, {}

    def start(self, name, resources="cpus:2;mem:4096", **flags):
        agent = self.agents[name] = self.cluster.agent(
            name, resources, hostname=HOSTS[name], **flags
        )
        disk = self.disks[name] = Disk(agent.work_dir, self._size)
        self._stack.callback(disk.close)
        agent.argv = lambda: [*disk.prefix, *Daemon.argv(agent)]
        self._stack.callback(lambda: agent.alive and agent.stop())
        return agent.start()

    def run(self, *args, principal="admin", limit_s=4 * LIMIT_S):
        argv = [*self._laptop.prefix, "env", "-C", self._project, *MESOS_PY, *args]
        env = environment(self.cluster.address) | self.cluster.env(principal)
        options = {"stdin": subprocess.DEVNULL, "capture_output": True, "timeout": limit_s}
        done = subprocess.run(argv, env=env, **options)
        return Ended(done.returncode, done.stdout, done.stderr)

    def cli(self, *args, **options):
        ended = self.run(*args, **options)
        assert ended.code == 0, ended
        return ended.out.decode().strip()


@contextlib.contextmanager
def open_hosts(directory, size="200m"):
    with SecureCluster(directory) as cluster, contextlib.ExitStack() as stack:
        yield Hosts(cluster, stack, size)
