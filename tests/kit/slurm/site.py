"""A cluster with the commands of `mesos-py slurm install`, and users who have no real Slurm."""

import contextlib
import shutil
import sys
from pathlib import Path

from frameworks.jobs.client import JobClient
from mesos_py.security.authorization import grants
from tests.kit.cluster import ON, Cluster
from tests.kit.local import LIMIT_S
from tests.kit.masters import Masters
from tests.kit.security import SecureCluster
from tests.kit.slurm.shell import USER, Shell

NODES = ("n1", "n2")
CPUS, MEM_MB = 8, 16384
_SLURM_PROGRAMS = {
    *("sacct", "sacctmgr", "salloc", "sattach", "sbatch", "sbcast", "scancel", "scontrol"),
    *("sdiag", "sinfo", "sprio", "squeue", "sreport", "srun", "sshare", "sstat", "strigger"),
}


@contextlib.contextmanager
def running_site(directory, kind="open", nodes=NODES, users=(USER,), venv=sys.prefix):
    """Yield a `Site` whose `kind` is "open", "secure" or "zookeeper"."""
    flags = {"revocation_grace": "1s", "http_port_file": str(directory / "master.http")}
    # Several accounts share the cluster, which needs security or --insecure.
    shared = {} if kind == "secure" else {"insecure": ON}
    if kind == "zookeeper":
        cluster = Masters(directory, count=2, **shared)
    elif kind == "secure":
        cluster = SecureCluster(directory, **flags)
        for user in users:
            cluster.authority.issue_certificate(user)
            cluster.authority.grant(user, grants.user_grants(user, ["*"], [user]))
    else:
        cluster = Cluster(directory, **shared, **flags)
    with cluster:
        if kind == "secure":
            # Jobs must find the master at the same port after a restart.
            cluster.master.flags["http_port"] = str(cluster.http_port)
        for number, name in enumerate(nodes, 21):
            ports = f"ports:[{number}000-{number}099]"
            agent = cluster.agent(name, f"cpus:{CPUS};mem:{MEM_MB};{ports}", **shared)
            if len(nodes) > 1:
                _set_kernel_host_name(agent)
            agent.launch()
        for agent in cluster.agents:
            agent.ready()
        yield Site(cluster, venv)


def _set_kernel_host_name(agent):
    """Make `hostname` tell the nodes apart. Needs root."""
    script = f'hostname {agent.name} && exec "$@"'
    argv = ["unshare", "--uts", "sh", "-c", script, "sh", *agent.argv()]
    agent.argv = lambda: argv


class Site:
    def __init__(self, cluster, venv):
        self.cluster = cluster
        self.is_secure = isinstance(cluster, SecureCluster)
        commands, system = cluster.directory / "commands", cluster.directory / "system"
        installed = cluster.cli("slurm", "install", str(commands))
        assert installed.code == 0, installed
        system.mkdir()
        for program in Path("/usr/bin").iterdir():
            if program.name not in _SLURM_PROGRAMS:
                (system / program.name).symlink_to(program)
        self._env = {"PATH": f"{commands}:{venv}/bin:{system}", "MESOS_PY_MASTER": cluster.address}

    def shell(self, user=USER, **env):
        """Return a new `Shell` of a user, with that user's identity."""
        shell = Shell(self.cluster.directory, self._env | env, user)
        if self.is_secure:
            own = shutil.copytree(self.cluster.identity_dir(user), shell.home.with_suffix(".id"))
            for path in (own, *own.rglob("*")):
                shutil.chown(path, user)
            shell.env["MESOS_PY_IDENTITY"] = str(own)
        return shell

    def client(self, user=USER):
        identity = self.cluster.identity(user) if self.is_secure else None
        return JobClient(self.cluster.address, identity, timeout_s=LIMIT_S)

    def cancel_all(self):
        with self.client("admin") as client:
            for each in client.request("GET", "/submissions", {"active": "true"})["submissions"]:
                client.request(
                    "POST", f"/submissions/{each['number']}:cancel", body={"grace": "0s"}
                )

    @contextlib.contextmanager
    def without_leader(self):
        """Kill the leader, and start it again after the block. A standby may take over sooner."""
        cluster = self.cluster
        leader = cluster.leader() if isinstance(cluster, Masters) else cluster.master
        leader.kill()
        try:
            yield
        finally:
            leader.start()
