"""A cluster from `mesos-py setup`, with services, a sidecar, a template and submissions.

Releases import this module too, so it uses only what their test kits have.

    python -m tests.compat.setup_cluster DIRECTORY    set up the hosts, and stop their daemons
"""

import getpass
import signal
import sys
from pathlib import Path

from frameworks.jobs.client import JobClient
from mesos_py.operator import OperatorClient
from mesos_py.security.identity import Identity
from tests.kit.forkserver import run_command
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.machines.stand_in import StandInHost
from tests.kit.waiting import until

# The ports are fixed, so each daemon has its own loopback address.
MASTER, AGENT = "127.63.0.1", "127.63.0.2"
MASTER_UNIT, AGENT_UNIT, WAIT = "mesos-py-master", "mesos-py-agent", "--wait=10m"
# Each program appends its process ID to a file, so that a repeated start shows.
PROGRAMS = ("step", "sidecar", "web", "long", "short")
_JOBS = """
[[job]]
name = "db"
type = "service"
role = "long"
command = "exec sleep 3600"
cpus = 0.1
ports = [{ name = "sql" }]
update = { stable_for = "0s" }

[[job]]
name = "web"
type = "service"
role = "long"
command = "ln -sfn $PWD DIRECTORY/sandbox; echo $$ >>DIRECTORY/web; exec sleep 3600"
cpus = 0.1
update = { stable_for = "0s" }
setup = [{ name = "step", command = "echo $$ >>DIRECTORY/step" }]
sidecars = [{ name = "logs", command = "echo $$ >>DIRECTORY/sidecar; exec sleep 3600" }]
templates = [
    { path = "count", on_change = "none", text = '{{ endpoints("db") | length }}' },
    { env = "ANSWER", text = "{{ 6 * 7 }}" },
]
"""


class SetupCluster:
    """One master and one agent. `mesos_py` is the command line that the administrator uses."""

    def __init__(self, directory, mesos_py=MESOS_PY):
        self.directory, self.prod, self.mesos_py = directory, directory / "prod", mesos_py
        self.master, self.agent = (StandInHost(directory / name) for name in ("master", "agent"))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # SIGUSR1 makes the agent end its tasks.
        self.agent.stop(AGENT_UNIT, signal.SIGUSR1)
        self.master.close()

    def set_up(self):
        self.master.setup("cluster", self.prod, MASTER)
        flags = (f"--set=ip={MASTER}", "--set=usage-half-life=1m")
        self.master.setup("master", "--join", self.prod / f"{MASTER}.token", *flags, WAIT)
        self.join(self.agent, AGENT)

    def join(self, host, address):
        unprivileged = ("isolation=posix", "enforce-container-disk-quota=false")
        size = "resources=cpus:2.3;mem:2048;disk:1024;ports:[21000-21009]"
        flags = [f"--set={each}" for each in (*unprivileged, size, f"ip={address}")]
        host.setup("agent", "--join", self.prod / "agents.token", "--name", address, *flags, WAIT)

    @property
    def identity(self):
        return Identity.from_directory(self.prod / "admin")

    def jobs(self):
        return JobClient(identity=self.identity, timeout_s=LIMIT_S)

    def cli(self, *arguments):
        argv = [*self.mesos_py, "--identity", str(self.prod / "admin"), *arguments]
        done = run_command(argv, self.directory, environment())
        assert done.returncode == 0, done.stderr
        return done.stdout.decode()

    def agent_versions(self):
        """Return the versions of the connected agents."""
        with OperatorClient(identity=self.identity, timeout_s=LIMIT_S) as client:
            return [each.version for each in client.agents() if each.state == "connected"]

    def pids(self, program):
        path = self.directory / program
        return [int(each) for each in path.read_text().split()] if path.exists() else []

    def start_work(self):
        """Start two services and submissions 1 to 4: failed, paused, running and dependent."""
        (self.directory / "jobs.toml").write_text(_JOBS.replace("DIRECTORY", str(self.directory)))
        self.cli("job", "apply", "jobs.toml", "--wait")
        self._submit("--role long --cpus 0.1", "exit 42")
        until(lambda: self.records()[0] == ("failed", "exit"))
        short = "--cpus 1 --time-limit 10m --time-limit-notice WINCH@599s"
        for name, options in {"long": "--cpus 2", "short": short}.items():
            wait = f"until [ -e {self.directory}/{name}.go ]; do sleep 0.1; done"
            self._submit(f"--role {name} {options}", f"echo $$ >>{self.directory / name}; {wait}")
            until(lambda name=name: self.pids(name))
        (self.directory / "input").write_text("uploaded\n")
        self._submit("--role long --after 2 --upload input", f"cat input >>{self.directory}/copy")
        until(self.is_busy)
        until(lambda: all(map(self.pids, PROGRAMS)))

    def _submit(self, options, command):
        self.cli("run", "--detach", "--user", getpass.getuser(), *options.split(), command)

    def records(self):
        """Return the state and cause of each submission."""
        with self.jobs() as client:
            found = client.submissions().submissions
        return [(each.records[0].state, each.records[0].cause) for each in found]

    def is_busy(self):
        """Return whether the submissions are as `start_work` leaves them."""
        return self.records() == [
            ("failed", "exit"),
            ("running", "paused"),
            ("running", None),
            ("pending", "dependency"),
        ]


if __name__ == "__main__":
    with SetupCluster(Path(sys.argv[1])) as cluster:
        cluster.set_up()
