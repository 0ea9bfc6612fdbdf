"""The Slurm backend, which runs slurmctld and munged and manages nodes with scontrol."""

from __future__ import annotations

import contextlib
import functools
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import psutil

from frameworks.runtime.liveness import is_alive, wait_for_exit
from frameworks.runtime.private_files import create_log
from frameworks.torque.backend import BatchError, Daemon, run
from frameworks.torque.core.records import Job, Node, Size
from frameworks.torque.slurm import config, parser
from frameworks.torque.slurm.version import Version, parse_version
from mesos_py import InvalidValue
from mesos_py.base.atomic_files import write_atomically
from mesos_py.base.local_hosts import LOOPBACK
from mesos_py.telemetry import logs

log = logs.get("torque.slurm")

_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_READY_S: Final = 30.0
_PROBE_TIMEOUT_S: Final = 5.0
_POLL_INTERVAL_S: Final = 0.1
_STOP_TIMEOUT_S: Final = 10.0
# Maximum length of a Unix socket path in bytes.
_MAX_SOCKET_PATH: Final = 107
_NO_NODE: Final = ("Invalid node name specified",)
_NO_RESERVATION: Final = ("Requested reservation is invalid",)
_ENDED: Final = ("Invalid job id specified", "Job has already finished", "is already completing")
_DUPLICATE_RESERVATION: Final = ("Duplicate reservation name",)
# The drain reason of a node that awaits its reservation. It holds the deadline as Unix time, so it
# survives a restart of the wrapper.
_AWAITS_DEADLINE: Final = re.compile(r"deadline-(\d+)")


class Slurm:
    """The `Backend` for Slurm. Its daemons outlive this process, and `start` adopts them."""

    # Memory for slurmd, slurmstepd and the munge client library.
    overhead_mb = 48

    def __init__(self, settings: config.Settings, own_munge: bool) -> None:
        """Create the backend. With `own_munge`, it runs a private munged with its own key.

        Raises InvalidValue if the munge socket path is too long.
        """
        self.settings = settings
        self.directory = Path(settings.directory)
        self.one_per_agent = not settings.address.startswith("127.")
        # On several machines, Slurm 22.05 could give a node jobs before its deadline is set.
        self.keeps_time = not self.one_per_agent
        self._own_munge = own_munge
        # Deadlines in Unix time, passed from `register` to `daemon`.
        self._deadlines_s: dict[str, int] = {}
        self._conf = self.directory / "slurm.conf"
        self._environment = {"PATH": _PATH, "LC_ALL": "C", "SLURM_CONF": str(self._conf)}
        self._slurmctld = _DetachedDaemon(
            ["slurmctld", "-D", "-f", str(self._conf)],
            self._environment,
            self.directory / "slurmctld.out",
        )
        self._munged = _DetachedDaemon(
            self._munged_argv(), self._environment, self.directory / "munged.out"
        )
        if len(os.fsencode(settings.munge_socket)) > _MAX_SOCKET_PATH:
            raise InvalidValue(
                "state-dir",
                str(self.directory),
                f"is too long: the socket path {settings.munge_socket} exceeds {_MAX_SOCKET_PATH} "
                "bytes",
            )

    @functools.cached_property
    def _version(self) -> Version:
        return parse_version(self._run("slurmctld", "-V"))

    # ---- The server ------------------------------------------------------------

    def start(self) -> None:
        """Rewrite slurm.conf, since the host name may have changed, and start the daemons."""
        for program in ("slurmctld", "munged", "squeue", "sinfo", "scontrol"):
            if shutil.which(program, path=_PATH) is None:
                raise BatchError(f"{program} is not installed (Debian: slurm-wlm, munge)")
        # MaxNodeCount allows for twice the largest job.
        widest = self.settings.max_nodes // 2 if self._version.counts_nodes_at_submission else 0
        (self.directory / "state").mkdir(parents=True, exist_ok=True)
        # User commands read the configuration here. Only the munge key is secret.
        self.directory.chmod(0o755)
        confined = self._declares_nodes and _can_set_hostname(self._environment)
        write_atomically(self._conf, config.server_text(self.settings, widest, confined=confined))
        # The plug-in sets PBS_JOBID, PBS_O_WORKDIR and related variables.
        write_atomically(self.directory / "plugstack.conf", config.PLUGINS)
        for daemon in self._daemons():
            daemon.hide_log()
        if self._own_munge:
            self._start_munged()
        if self._slurmctld.find() is None:
            log.info("starting slurmctld", port=self.settings.port, config=str(self._conf))
            self._slurmctld.start(config.with_hostname(self.settings.address) if confined else ())
        self._wait(self._probe, *self._daemons())
        self._ensure_placeholder_node()

    def alive(self) -> bool:
        return all(daemon.find() is not None for daemon in self._daemons())

    def stop(self) -> None:
        # Stop every daemon even if one fails.
        with contextlib.ExitStack() as stack:
            for daemon in reversed(self._daemons()):
                stack.callback(daemon.stop)

    def _daemons(self) -> list[_DetachedDaemon]:
        """Return the managed daemons in shutdown order."""
        return [self._slurmctld, self._munged] if self._own_munge else [self._slurmctld]

    def user_environment(self) -> dict[str, str]:
        return {"SLURM_CONF": str(self._conf)}

    def _munged_argv(self) -> list[str]:
        files = {
            "key-file": "munge.key",
            "pid-file": "munged.pid",
            "log-file": "munged.log",
            "seed-file": "munged.seed",
        }
        options = [f"--{name}={self.directory / file}" for name, file in files.items()]
        # --force allows a socket path that only some users can access.
        return [
            "munged",
            "--foreground",
            "--force",
            f"--socket={self.settings.munge_socket}",
            *options,
        ]

    def _start_munged(self) -> None:
        key = self.directory / "munge.key"
        if not key.exists():
            part = key.with_suffix(".new")
            part.unlink(missing_ok=True)
            part.touch(0o600)
            part.write_bytes(os.urandom(1024))
            part.replace(key)
        if self._munged.find() is None:
            self._munged.start()
        self._wait(lambda: _connect(self.settings.munge_socket), self._munged)

    def _probe(self) -> None:
        # Use a short timeout: without munged, the command retries for 30 s.
        parser.read_nodes(run(self._version.nodes_command, self._environment, _PROBE_TIMEOUT_S))

    def _ensure_placeholder_node(self) -> None:
        if not parser.has_placeholder_node(self._run(*self._version.nodes_command)):
            size = Size(config.PLACEHOLDER_CPUS, config.PLACEHOLDER_MEM_MB)
            why = "placeholder for future nodes"
            self._create(config.PLACEHOLDER_NODE, size, config.PLACEHOLDER_ADDRESS, why)

    def _create(self, name: str, size: Size, address: str, why: str) -> None:
        """Create a node that stays DOWN until its daemon registers.

        The initial FUTURE state keeps jobs off the node between the two commands; CLOUD would not.
        """
        args = [f"NodeName={name}", f"NodeAddr={address}", *config.size_parameters(size).split()]
        self._run("scontrol", "create", *args, "State=FUTURE")
        self._run("scontrol", "update", f"NodeName={name}", "State=DOWN", f"Reason={why}")

    @staticmethod
    def _wait(probe: Callable[[], None], *daemons: _DetachedDaemon) -> None:
        """Retry `probe` until it succeeds. Raises BatchError on timeout or if a daemon exits."""
        deadline_s = time.monotonic() + _READY_S
        while True:
            try:
                return probe()
            except BatchError as error:
                why = error.message
            for daemon in daemons:
                if daemon.find() is None:
                    raise BatchError(f"{daemon} exited: {daemon.log_tail()}")
            if time.monotonic() > deadline_s:
                raise BatchError(
                    f"{daemons[0]} was not ready within {_READY_S:.0f} s: {why}; its log ends "
                    f"with: {daemons[0].log_tail()}"
                )
            time.sleep(_POLL_INTERVAL_S)

    # ---- Jobs and nodes -----------------------------------------------------------

    def jobs(self) -> list[Job]:
        return parser.read_jobs(self._run("squeue", "--json"))

    def nodes(self) -> list[Node]:
        nodes = parser.read_nodes(self._run(*self._version.nodes_command))
        return [self._admit(node) for node in nodes]

    def _admit(self, node: Node) -> Node:
        """Reserve and undrain a node that awaits its deadline. It counts as down until then."""
        awaited = _AWAITS_DEADLINE.fullmatch(node.why)
        if awaited is None:
            return node
        if node.state == "draining":
            with _ignore_errors(_DUPLICATE_RESERVATION):
                self._reserve_from_deadline(node.name, max(0.0, int(awaited[1]) - time.time()))
            self._update_node(node.name, "State=UNDRAIN")
        return replace(node, state="down")

    def place(self, number: int, hostname: str) -> str:
        return "" if self.one_per_agent else config.loopback_address(number)

    def daemon(self, name: str, size: Size, address: str) -> Daemon:
        declared = address if self._declares_nodes else ""
        parameters = "" if declared else config.size_parameters(size)
        port = None if address else self.settings.node_port
        if address and not declared:
            # The node runs on this machine. If the port is taken meanwhile, it is replaced.
            port = _free_port()
            parameters += f" Port={port}"
        if name in self._deadlines_s:
            parameters += f" State=DRAIN Reason=deadline-{self._deadlines_s.pop(name)}"
        text = config.node_text(self.settings, name, size, declared)
        return Daemon(
            command=config.node_script(name, address, parameters),
            environment={"PATH": _PATH, "NODE_CONF": text, "NODE_PLUGINS": config.PLUGINS},
            port=port,
        )

    def register(self, name: str, size: Size, address: str, life_s: float | None) -> None:
        if not self._declares_nodes:
            # `scontrol create` ignores a node's port, so the node must register itself.
            if life_s is not None:
                self._deadlines_s[name] = int(time.time() + life_s)
        elif all(node.name != name for node in self.nodes()):
            self._create(name, size, address, "starts")
            if life_s is not None:
                self._reserve_from_deadline(name, life_s)

    @property
    def _declares_nodes(self) -> bool:
        """Whether nodes are created with scontrol instead of registering themselves."""
        return not self.one_per_agent and not self._version.uses_node_ports

    def _reserve_from_deadline(self, name: str, life_s: float) -> None:
        """Reserve the node from its deadline on, so that it gets only jobs that finish earlier."""
        args = [f"ReservationName=end-{name}", f"Nodes={name}", f"StartTime=now+{int(life_s)}"]
        args += ["Duration=UNLIMITED", f"Users={self.settings.user}", "Flags=MAINT,IGNORE_JOBS"]
        self._run("scontrol", "create", "reservation", *args)

    def drain(self, name: str, why: str) -> None:
        self._update_node(name, "State=DRAIN", f"Reason={why}")

    def resume(self, name: str) -> None:
        self._update_node(name, "State=RESUME")

    def lose(self, name: str, why: str) -> None:
        # Setting DOWN immediately requeues or fails the node's jobs.
        if self._update_node(name, "State=DOWN", f"Reason={why}"):
            # A reserved node cannot be deleted, so first remove its reservation, if any.
            with _ignore_errors(_NO_RESERVATION):
                self._run("scontrol", "delete", f"ReservationName=end-{name}")
            with _ignore_errors(_NO_NODE):
                self._run("scontrol", "delete", f"NodeName={name}")

    def tell(self, job_id: str, why: str) -> None:
        with _ignore_errors(_ENDED):
            self._run("scontrol", "update", f"JobId={job_id}", f"AdminComment={why}")

    def _update_node(self, name: str, *args: str) -> bool:
        """Run `scontrol update` on a node and return whether the node exists."""
        try:
            self._run("scontrol", "update", f"NodeName={name}", *args)
        except BatchError as error:
            if _matches(error, _NO_NODE):
                return False
            raise
        return True

    def _run(self, *argv: str) -> str:
        return run(argv, self._environment)


@contextlib.contextmanager
def _ignore_errors(messages: Sequence[str]) -> Iterator[None]:
    try:
        yield
    except BatchError as error:
        if not _matches(error, messages):
            raise


def _matches(error: BatchError, messages: Sequence[str]) -> bool:
    return any(each in error.message for each in messages)


def _can_set_hostname(environment: dict[str, str]) -> bool:
    try:
        run([*config.with_hostname(LOOPBACK), "true"], environment)
    except BatchError as error:
        log.warning("slurmctld will listen on all addresses", why=error.message)
        return False
    return True


class _DetachedDaemon:
    """A daemon that outlives the wrapper and is found again by its command line."""

    def __init__(self, argv: Sequence[str], environment: dict[str, str], log_path: Path) -> None:
        self._argv = list(argv)
        self._environment = environment
        self._log_path = log_path
        self._process: psutil.Process | None = None
        # Set if this process started the daemon and must therefore reap it.
        self._child: subprocess.Popen[bytes] | None = None

    def __str__(self) -> str:
        return self._argv[0]

    def hide_log(self) -> None:
        """Make the log private, in case it already exists with wider permissions."""
        with contextlib.suppress(OSError):
            self._log_path.chmod(0o600)

    def log_tail(self) -> str:
        try:
            lines = self._log_path.read_text(errors="replace").splitlines()
        except OSError as error:
            return error.strerror or str(error)
        return " / ".join(lines[-3:])

    def find(self) -> psutil.Process | None:
        if self._child is not None and self._child.poll() is not None:
            self._child = None
        if self._process is not None and is_alive(self._process):
            return self._process
        self._process = next(filter(self._matches_argv, psutil.process_iter()), None)
        return self._process

    def start(self, prefix: Sequence[str] = ()) -> None:
        """Start the daemon in a new session, to shield it from terminal signals such as Ctrl-C.

        `prefix` is a command that execs the daemon.
        """
        with create_log(self._log_path) as out:
            self._child = subprocess.Popen(
                [*prefix, *self._argv],
                env=self._environment,
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        # A search would miss it: /proc/PID/cmdline can still be empty.
        self._process = psutil.Process(self._child.pid)

    def stop(self) -> None:
        process = self.find()
        if process is None:
            return
        try:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.terminate()
                if not wait_for_exit(process, _STOP_TIMEOUT_S):
                    process.kill()
        except psutil.AccessDenied:
            raise BatchError(f"no permission to stop {self} (pid {process.pid})") from None
        if not wait_for_exit(process, _STOP_TIMEOUT_S):
            raise BatchError(f"{self} (pid {process.pid}) did not exit after SIGKILL")
        self.find()

    def _matches_argv(self, process: psutil.Process) -> bool:
        try:
            argv = process.cmdline()
        except psutil.Error:
            return False
        # argv[0] may be a full path.
        same = argv[1:] == self._argv[1:] and Path(argv[0]).name == self._argv[0]
        return same and is_alive(process)


def _connect(path: str) -> None:
    with socket.socket(socket.AF_UNIX) as probe:
        if code := probe.connect_ex(path):
            raise BatchError(f"{path}: {os.strerror(code)}")


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("", 0))
        return int(probe.getsockname()[1])
