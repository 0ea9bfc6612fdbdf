"""A master and agents as separate processes that the test controls.

::

    with Cluster(tmp_path, offer_timeout="1s") as cluster:
        agent = cluster.start_agent("a", "cpus:2;mem:512")
        ...
        cluster.restart_master()

Flags are keyword arguments with underscores. A daemon is ready when `start` returns, because its
port file exists. It is signalled and awaited only by pid. When the block ends, every daemon gets
SIGTERM and must exit cleanly without leaving processes behind.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, Self

import psutil

from mesos_py.operator import OperatorClient
from mesos_py.resources import Resources
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from tests.kit import transports
from tests.kit.forkserver import run_command, start_daemon
from tests.kit.local import LIMIT_S, MESOS_PY, Ended, environment
from tests.kit.waiting import MAX_TIMEOUTS, until

LOOPBACK: Final = "127.0.0.1"
# Enough resources for most tests, with ports that are normally unused.
PLENTY: Final = "cpus:4;mem:4096;disk:0;ports:[21000-21099]"
# The value for a boolean flag, which takes no argument.
ON: Final = "<on>"
_LOG_LINES: Final = 30
# Matches the start of a log record.
_RECORD: Final = re.compile(r"^(?=\d{4}-\d\d-\d\dT)", re.MULTILINE)


class Daemon:
    """A `mesos-py master` or `mesos-py agent` process, which can be restarted after it exits."""

    def __init__(self, kind: str, name: str, directory: Path, flags: dict[str, str]) -> None:
        self.name = name
        own = {"http_port": "0"} if kind in ("master", "agent") else {}
        if kind == "agent":
            # A root agent's default creates cgroups, which stay behind if a test kills the agent.
            own["isolation"] = "posix"
        self.flags = {"ip": LOOPBACK, "port": "0", **own, **flags}
        self.work_dir = directory / name
        self.log_file = directory / f"{name}.log"
        self._kind = kind
        self._directory = directory
        self._port_file = directory / f"{name}.port"
        self._http_port_file = directory / f"{name}.http-port"
        self._process: subprocess.Popen[bytes] | None = None
        self.paused = False
        self.port = 0

    # ---- Lifecycle -------------------------------------------------------

    def start(self) -> Self:
        """Start the daemon and wait until it serves (master) or has registered (agent)."""
        return self.launch().ready()

    def ready(self) -> Self:
        """Wait until the launched daemon is ready."""
        until(lambda: self._port_file.exists() or self.process.poll() is not None, LIMIT_S)
        assert self.process.poll() is None, f"{self.name} did not start: {self.tail()}"
        self.port = int(self._port_file.read_text())
        if self._writes_http_port:
            # Keep the same address after a restart.
            port = self.flags["http_port"] = self._http_port_file.read_text().strip()
            transports.serves(f"{LOOPBACK}:{self.port}", f"{LOOPBACK}:{port}")
        return self

    @property
    def _writes_http_port(self) -> bool:
        return (
            self._kind == "master" and transports.is_http() and "http_port_file" not in self.flags
        )

    def launch(self) -> Self:
        """Start the daemon without waiting for it."""
        self._port_file.unlink(missing_ok=True)
        self._http_port_file.unlink(missing_ok=True)
        self._process = start_daemon(self.argv(), self.log_file, self._directory, environment())
        return self

    def argv(self) -> list[str]:
        """Return the daemon's command line."""
        flags = {
            "work_dir": str(self.work_dir),
            "port_file": str(self._port_file),
            **self.flags,
        }
        if self._writes_http_port:
            flags["http_port_file"] = str(self._http_port_file)
        if flags["ip"] != LOOPBACK and "security_dir" not in flags:
            flags.setdefault("insecure", ON)
        argv = [*MESOS_PY, self._kind]
        for name, value in flags.items():
            argv += [f"--{name.replace('_', '-')}", *([] if value == ON else [value])]
        return argv

    @property
    def process(self) -> subprocess.Popen[bytes]:
        assert self._process is not None, f"{self.name} was not started"
        return self._process

    @property
    def started(self) -> bool:
        """Whether the daemon was ever started."""
        return self._process is not None

    @property
    def is_ready(self) -> bool:
        """Whether the current process has reported that it is ready."""
        return self._port_file.exists()

    @property
    def alive(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def log(self) -> str:
        return self.log_file.read_text(errors="replace")

    def tail(self) -> str:
        return "\n".join(self.log.splitlines()[-_LOG_LINES:])

    def wait(self) -> int:
        """Wait for the daemon to exit and return its exit code."""
        return self.process.wait(LIMIT_S)

    def stop(self) -> int:
        """Send SIGTERM and return the exit code."""
        self.resume()
        self.process.terminate()
        return self.wait()

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit."""
        self.process.kill()
        self.paused = False
        self.wait()

    def pause(self) -> None:
        """Send SIGSTOP and wait until the process has stopped."""
        self.process.send_signal(signal.SIGSTOP)
        self.paused = True
        stat = Path(f"/proc/{self.process.pid}/stat")
        until(lambda: stat.read_text().rpartition(")")[2].split()[0] == "T")

    def resume(self) -> None:
        if self.paused:
            self.process.send_signal(signal.SIGCONT)
            self.paused = False


def internal_errors(log: str) -> list[str]:
    """Return the log records with a traceback, except for known harmless ones."""
    records = _RECORD.split(log)
    # grpcio logs a call that is cancelled before its handler starts.
    harmless = re.compile(r"\[DecodeError\]|_schedule_rpc_coro\s+asyncio.exceptions.CancelledError")
    return [each for each in records if "Traceback" in each and not harmless.search(each)]


class Cluster:
    """A master and its agents. `flags` are the master's."""

    # The command prefix that `cli` uses.
    mesos_py: tuple[str, ...] = MESOS_PY

    def __init__(self, directory: Path, **flags: str) -> None:
        self.directory = directory
        # Tasks may run as other users: they must reach their sandboxes.
        directory.chmod(0o755)
        # Test frameworks hold offers until they need them.
        own = {} if flags.get("offer_timeout") == "0s" else {"first_offer_timeout": "0s"}
        self.master = Daemon("master", "master", directory, {**own, **flags})
        self.masters = [self.master]
        self.agents: list[Daemon] = []
        self._operator: OperatorClient | None = None

    def __enter__(self) -> Self:
        self.master.start()
        # Keep the same address after a restart.
        self.master.flags["port"] = str(self.master.port)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._operator is not None:
            self._operator.close()
        try:
            codes = self._end()
        finally:
            self._kill_all()
        if kind is None:
            assert set(codes.values()) <= {0}, codes
            self.assert_no_internal_error()

    def _end(self) -> dict[str, int]:
        """Stop the running daemons, masters last, and return their exit codes."""
        codes: dict[str, int] = {}
        self._wait_for_exiting_processes()
        for group in (self.agents, self.masters):
            living = [daemon for daemon in group if daemon.alive]
            for daemon in living:
                daemon.resume()
                daemon.process.terminate()
            codes.update({daemon.name: daemon.wait() for daemon in living})
        return codes

    def _wait_for_exiting_processes(self) -> None:
        """Wait for processes that are still exiting, such as a removed framework's executors.

        An agent that keeps its tasks on exit would otherwise leave them behind.
        """
        if any(agent.alive and agent.flags.get("tasks_on_exit") == "keep" for agent in self.agents):
            with suppress(AssertionError):  # leftovers are handled by `_kill_all`
                until(lambda: not self.strays(), LIMIT_S)

    def _kill_all(self) -> None:
        for daemon in self.daemons:
            if daemon.alive:
                daemon.kill()
        for pid in self.strays():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        # Killed processes take time to exit, as do those that a warden kills after losing its
        # agent.
        until(lambda: not self.strays())
        # A warden outlives its agent, and writes to the work directory as it exits.
        for warden in self._wardens():
            with suppress(psutil.NoSuchProcess):
                warden.kill()
        until(lambda: not self._wardens())

    def _wardens(self) -> list[psutil.Process]:
        """Return the wardens of the agents that keep their tasks on exit."""
        kept = {str(a.work_dir) for a in self.agents if a.flags.get("tasks_on_exit") != "end"}
        if not kept:
            return []
        return [
            process
            for process in psutil.process_iter(["cmdline"], ad_value=[])
            if "agent.containers.warden" in process.info["cmdline"]
            and kept.intersection(process.info["cmdline"])
        ]

    @property
    def daemons(self) -> list[Daemon]:
        return [*self.agents, *self.masters]

    def others(self) -> set[int]:
        """Return the pids besides the daemons that may run in the cluster's directory."""
        return set()

    def strays(self) -> list[int]:
        """Return the non-daemon processes whose working directory is in the cluster's."""
        daemons = {d.process.pid for d in self.daemons if d.alive} | self.others()
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            try:
                pid = int(process.name)
                here = process.joinpath("cwd").readlink().is_relative_to(self.directory)
                if here and pid not in daemons and not _is_job_scheduler(pid, daemons):
                    found.append(pid)
            except OSError, psutil.Error:
                continue
        return found

    # ---- Daemons ---------------------------------------------------------

    @property
    def address(self) -> str:
        return f"{LOOPBACK}:{self.master.port}"

    def agent(self, name: str, resources: str = PLENTY, **flags: str) -> Daemon:
        """Create an agent without starting it. Its name is also its host name."""
        own = {"master": self.address, "hostname": name, "resources": resources}
        # Tasks must not outlive the test, however the agent exits.
        own |= {"tasks_on_exit": "end", **flags}
        daemon = Daemon("agent", name, self.directory, own)
        self.agents.append(daemon)
        return daemon

    def start_agent(self, name: str = "a", resources: str = PLENTY, **flags: str) -> Daemon:
        return self.agent(name, resources, **flags).start()

    def start_agents(self, *names: str, resources: str = PLENTY, **flags: str) -> list[Daemon]:
        """Start several agents in parallel."""
        started = [self.agent(name, resources, **flags).launch() for name in names]
        return [agent.ready() for agent in started]

    def restart_master(self) -> None:
        """Kill the master and start a new one at the same address."""
        self.master.kill()
        self.master.start()

    # ---- Master queries ----------------------------------------------------

    @property
    def operator(self) -> OperatorClient:
        if self._operator is None:
            self._operator = OperatorClient(self.address, timeout_s=LIMIT_S)
        return self._operator

    def agent_row(self, name: str) -> op.Response.GetAgents.Agent:
        """Return the newest agent with this host name."""
        return [a for a in self.operator.agents() if a.agent_info.hostname == name][-1]

    def agent_id(self, name: str) -> str:
        return self.agent_row(name).agent_info.id.value

    def wait_for_agent(self, name: str, state: str) -> op.Response.GetAgents.Agent:
        until(lambda: self.agent_row(name).state == state, LIMIT_S)
        return self.agent_row(name)

    def task(self, framework_id: str, task_id: str) -> pb.Task | None:
        """Return the newest task with this ID."""
        found = self.operator.tasks(framework_id, task_id)
        return found[-1] if found else None

    def history(self, framework_id: str) -> list[pb.Task]:
        """Return the tasks whose terminal update the framework has acknowledged."""
        call = op.Call(type=op.Call.GET_TASKS)
        call.get_tasks.framework_id.value = framework_id
        return list(self.operator.execute(call).get_tasks.completed_tasks)

    def wait_for_history(self, framework_id: str, count: int = 1) -> None:
        """Wait until `count` tasks of the framework are terminal and acknowledged."""
        self.wait_until(lambda: len(self.history(framework_id)) >= count)

    def metrics(self) -> dict[str, float]:
        response = self.operator.execute(op.Call(type=op.Call.GET_METRICS))
        return {metric.name: metric.value for metric in response.get_metrics.metrics}

    def used(self) -> dict[str, str]:
        """Return the allocated and offered resources by host, omitting idle hosts."""
        used = {}
        for row in self.operator.agents():
            taken = [*row.allocated_resources, *row.offered_resources]
            if taken:
                used[row.agent_info.hostname] = str(Resources.from_proto("used", taken))
        return used

    def assert_no_internal_error(self) -> None:
        """Assert that no daemon has logged an unexpected traceback."""
        for daemon in self.daemons:
            for record in internal_errors(daemon.log):
                raise AssertionError(f"{daemon.name}: {record}")

    @contextmanager
    def undisturbed(self) -> Iterator[None]:
        """Assert after the block that all daemons are alive, idle and free of internal errors."""
        yield
        living = [daemon.name for daemon in self.daemons if daemon.alive]
        assert living == [daemon.name for daemon in self.daemons]
        self.wait_until(lambda: not self.operator.frameworks().frameworks)
        self.wait_until(lambda: not self.used())
        assert self.metrics()["master/step_failures"] == 0
        self.assert_no_internal_error()

    def _known(self) -> list[object]:
        """Return the state that a refused call must not change."""
        response = self.operator.execute(op.Call(type=op.Call.GET_STATE)).get_state
        weights = self.operator.execute(op.Call(type=op.Call.GET_WEIGHTS)).get_weights
        agents = [
            (a.agent_info.hostname, a.state, str(list(a.allocated_resources)))
            for a in response.get_agents.agents
        ]
        tasks = [task.task_id.value for task in response.get_tasks.tasks]
        executors = [e.executor_info.executor_id.value for e in response.get_executors.executors]
        return [sorted(agents), tasks, executors, str(weights)]

    @contextmanager
    def unchanged(self) -> Iterator[None]:
        """Assert the same as `undisturbed`, and that the master's state is unchanged."""
        before = self._known()
        with self.undisturbed():
            yield
        assert self._known() == before

    def wait_until(self, done: Callable[[], object]) -> None:
        until(done, LIMIT_S)

    # ---- Commands --------------------------------------------------------

    def cli(self, *args: str, **options: Any) -> Ended:
        """Run a `mesos-py` command against this master and wait for it."""
        argv = [*self.mesos_py, *args]
        env = {**environment(self.address), **options.pop("env", {})}
        cwd = options.pop("cwd", self.directory)
        if options:
            # As long as `until` waits on a busy machine.
            limit_s = MAX_TIMEOUTS * LIMIT_S
            ended = subprocess.run(
                argv, cwd=cwd, env=env, capture_output=True, timeout=limit_s, **options
            )
        else:
            ended = run_command(argv, cwd, env, LIMIT_S)
        return Ended(ended.returncode, ended.stdout, ended.stderr)


def _is_job_scheduler(pid: int, daemons: set[int]) -> bool:
    """Return whether a process is the job scheduler of a master that is still running."""
    process = psutil.Process(pid)
    return process.cmdline()[-2:] == ["-m", "master.jobs"] and process.ppid() in daemons
