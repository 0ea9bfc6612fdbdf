"""The `mesos-py local` command, which runs a temporary cluster on this machine."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import click

from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.base.local_hosts import LOOPBACK, MAX_AGENTS, local_hostname
from mesos_py.cli.commands.local.supervisor import Child, Keeper, kept
from mesos_py.cli.options import MASTER_VARIABLE, expand_file_uri
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.security import identity
from mesos_py.security.tls.libprocess import is_tls_variable

# Passes the master's HTTP address to COMMAND.
HTTP_VARIABLE: Final = "MESOS_PY_MASTER_HTTP"
# Poll interval for the port files that signal readiness. Each check takes microseconds.
LOOK_EVERY_S: Final = 0.01
READY_WITHIN_S: Final = 60.0
# Extra start-up time per daemon, since they all compete for the same cores.
READY_EACH_S: Final = 2.0
DAEMON_GRACE_S: Final = 10.0
COMMAND_GRACE_S: Final = 15.0
LOG_LINES_SHOWN: Final = 15
# Flags that `local` sets itself, and the option to use instead if there is one.
_MANAGED: Final = dict.fromkeys(("ip", "ip-discovery-command", "port-file"), "") | {
    "work-dir": "--work-dir"
}
_MANAGED_MASTER: Final = _MANAGED | {
    "port": "--port",
    "http-port": "--http-port",
    "http-port-file": "",
}
_MANAGED_AGENT: Final = _MANAGED | {
    **dict.fromkeys(("master", "port", "tasks-on-exit"), ""),
    "http-port": "--agent-http-port",
    "resources": "--resources",
}
# A warning of the `flags` logger, in either log format.
_FLAG_WARNING: Final = re.compile(r'(?: WARNING flags |"logger": "flags", )(.*?)}?$', re.MULTILINE)


@dataclass(frozen=True)
class Plan:
    """The parsed options of `mesos-py local`."""

    agents: int
    resources: str | None
    attributes: str | None
    port: int
    http_port: int
    work_dir: Path | None
    command: tuple[str, ...]
    agent_http_port: int = 0
    master_flags: tuple[str, ...] = ()
    agent_flags: tuple[str, ...] = ()
    secure: bool = False


@click.command(
    short_help=SUMMARIES["local"],
    context_settings={"allow_interspersed_args": False},
)
@click.option(
    "--agents",
    type=click.IntRange(0, MAX_AGENTS),
    default=1,
    show_default=True,
    metavar="N",
    help="Number of agents.",
)
@click.option(
    "--resources",
    metavar="TEXT",
    callback=expand_file_uri,
    help=(
        "Resources of each agent, such as 'cpus:4;mem:1024' or, with a reservation, "
        "'cpus:2;cpus(ads):2'. Also accepts JSON or file://PATH. Ports are split among the "
        "agents.  [default: an equal share of this machine, at least 2 cpus]"
    ),
)
@click.option("--attributes", metavar="TEXT", help="Attributes of each agent, such as 'rack:a'.")
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    show_default=True,
    help="Master gRPC port; 0 picks a free one. Clients try 5060 by default.",
)
@click.option(
    "--http-port",
    type=click.IntRange(0, 65535),
    default=0,
    show_default=True,
    help="Master port for the Mesos v1 HTTP API (usually 5050); 0 picks a free one.",
)
@click.option(
    "--work-dir",
    type=click.Path(path_type=Path, file_okay=False),
    help="Directory for sandboxes and logs.  [default: a temporary directory, removed on exit]",
)
@click.option(
    "--agent-http-port",
    type=click.IntRange(0, 65535),
    default=0,
    show_default=True,
    help=(
        "HTTP port of the first agent (usually 5051); further agents use consecutive ports. "
        "0 picks free ones."
    ),
)
@click.option(
    "--secure",
    is_flag=True,
    help=(
        "Use TLS, authentication, ACLs and audit logs. Certificates and policy are in the work "
        "directory, under security/."
    ),
)
@click.option(
    "--master-flag",
    "master_flags",
    multiple=True,
    metavar="NAME[=VALUE]",
    help="Pass a flag to the master, such as offer-timeout=1m; repeatable.",
)
@click.option(
    "--agent-flag",
    "agent_flags",
    multiple=True,
    metavar="NAME[=VALUE]",
    help="Pass a flag to every agent, such as isolation=rlimits; repeatable.",
)
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
def command(
    agents: int,
    resources: str | None,
    attributes: str | None,
    port: int,
    http_port: int,
    work_dir: Path | None,
    command: tuple[str, ...],
    *,
    agent_http_port: int,
    master_flags: tuple[str, ...],
    agent_flags: tuple[str, ...],
    secure: bool = False,
) -> int:
    """Run a master and agents on this machine's loopback address.

    \b
    Examples:
      mesos-py local --agents 3 --port 5060    # until Ctrl-C
      mesos-py local -- mesos-py run hostname  # for one command

    Prints `ready master=HOST:PORT` on stdout once all agents have registered, and the address of
    the web console on stderr, then runs until Ctrl-C or SIGTERM. Agent N has the host name
    127.50.0.N and the alias agent-N.

    With `-- COMMAND`, prints the ready line on stderr, runs COMMAND and exits with its exit code.
    COMMAND finds the master in MESOS_PY_MASTER, and its Mesos v1 HTTP API in MESOS_PY_MASTER_HTTP.
    With --secure, MESOS_PY_IDENTITY names the admin identity. Inherited credentials are not passed
    on.

    All daemons and tasks are terminated on exit, even after SIGKILL.
    """
    if command and shutil.which(command[0]) is None:
        raise InvalidValue("COMMAND", command[0], "no such program")
    if agent_http_port + agents - 1 > 65535:
        raise InvalidValue("--agent-http-port", agent_http_port, f"is too high for {agents} agents")
    managed = {"security-dir": ""} if secure else {}
    plan = Plan(
        agents,
        resources,
        attributes,
        port,
        http_port,
        work_dir,
        command,
        agent_http_port,
        _daemon_flags("--master-flag", master_flags, _MANAGED_MASTER | managed),
        _daemon_flags("--agent-flag", agent_flags, _MANAGED_AGENT | managed),
        secure,
    )
    return kept(lambda control: _run_in_work_dir(plan, Keeper(control)))


def _daemon_flags(option: str, given: Sequence[str], managed: dict[str, str]) -> tuple[str, ...]:
    """Convert NAME[=VALUE], with or without leading dashes, to daemon arguments."""
    for each in given:
        name = each.removeprefix("--").partition("=")[0].lower().replace("_", "-")
        if not re.fullmatch("[a-z][a-z0-9-]*", name):
            raise InvalidValue(option, each, "must be NAME or NAME=VALUE")
        if name in managed:
            hint = f"; use {managed[name]}" if managed[name] else ""
            raise InvalidValue(option, name, f"is set by `mesos-py local`{hint}")
    return tuple(f"--{each.removeprefix('--')}" for each in given)


def _run_in_work_dir(plan: Plan, keeper: Keeper) -> int:
    if plan.work_dir is not None:
        # DirectoryLock creates the directory, and fails if another local cluster is using it. Set
        # the umask so that all users can enter the directory.
        umask = os.umask(0o022)
        DirectoryLock(plan.work_dir)
        os.umask(umask)
        return Cluster(plan, keeper, plan.work_dir.absolute()).run()
    # Unlike rmtree, TemporaryDirectory also removes read-only directories that tasks create.
    with tempfile.TemporaryDirectory(prefix="mesos-py-local-", ignore_cleanup_errors=True) as name:
        # Tasks may run as other users: they must reach their sandboxes.
        Path(name).chmod(0o755)
        return Cluster(plan, keeper, Path(name)).run()


class Cluster:
    """The daemons of a local cluster, which stop in the reverse of their start order."""

    def __init__(self, plan: Plan, keeper: Keeper, directory: Path) -> None:
        self._plan = plan
        self._supervisor = keeper
        self._directory = directory
        self._security_dir = directory / "security"
        # Inherited credentials are those of another cluster.
        self._environment = {
            name: value
            for name, value in os.environ.items()
            if name not in identity.VARIABLES and not is_tls_variable(name)
        }
        self._daemons: list[Child] = []
        self._command_lines: dict[str, list[str]] = {}
        self._command: Child | None = None
        # Where this run begins in each log: a work directory may be reused.
        self._log_starts: dict[Path, int] = {}

    def run(self) -> int:
        """Start the cluster, wait for a signal or COMMAND, shut down and return the exit code."""
        try:
            master = self._start_all()
            if self._supervisor.asked is not None:
                return of_signal(self._supervisor.asked)
            self._show_flag_warnings()
            click.echo(f"ready master={master}", err=bool(self._plan.command))
            scheme = "https" if self._plan.secure else "http"
            click.echo(f"web console: {scheme}://{self._http_address}/ui/", err=True)
            return (
                self._run_command(master) if self._plan.command else self._wait_for_signal(master)
            )
        finally:
            self._shut_down()

    # --- Start-up --------------------------------------------------------------------------------

    def _start_all(self) -> str:
        from mesos_py.cli.commands.local.resource_split import shares, this_machine

        machine = this_machine(self._directory)
        parts = shares(machine, self._plan.agents, self._plan.resources or "")
        if self._plan.secure:
            from mesos_py.cli.commands.local import identities

            identities.prepare(self._security_dir, self._plan.agents)
        ports = ["--port", str(self._plan.port), "--http-port", str(self._plan.http_port)]
        self._http_port_file.unlink(missing_ok=True)
        ports += ["--http-port-file", str(self._http_port_file)]
        # The machine's own name may not resolve, or not to the loopback address.
        self._start("master", [*ports, "--hostname", LOOPBACK, *self._plan.master_flags])
        self._wait_for_port_files()
        master = f"{LOOPBACK}:{_read_port(self._port_file('master'))}"
        if self._supervisor.asked is None:
            if self._plan.secure:
                # Record the address after the master has started, because --port 0 chooses the port
                # at start-up.
                identities.record_master(self._security_dir, master)
            for number, part in enumerate(parts, 1):
                first = self._plan.agent_http_port
                flags = ["--port", "0", "--http-port", str(first + number - 1 if first else 0)]
                flags += ["--master", master, "--resources", part]
                # A temporary cluster must not leave tasks running.
                flags += ["--tasks-on-exit", "end"]
                if self._plan.attributes is not None:
                    flags += ["--attributes", self._plan.attributes]
                # Frameworks distinguish agents by host name, so each needs its own.
                flags += ["--hostname", local_hostname(number), *self._plan.agent_flags]
                self._start(f"agent-{number}", flags)
            self._wait_for_port_files()
        return master

    def _start(self, name: str, flags: Sequence[str]) -> None:
        port_file = self._port_file(name)
        port_file.unlink(missing_ok=True)
        # -P: an agent.py in the working directory must not shadow our package.
        argv = [sys.executable, "-P", "-m", "mesos_py.cli", name.partition("-")[0]]
        argv += ["--ip", LOOPBACK]
        if self._plan.secure:
            argv += ["--security-dir", str(self._security_dir / name), "--audit-log", "audit.log"]
        argv += ["--work-dir", str(self._directory / name), "--port-file", str(port_file), *flags]
        self._command_lines[name] = argv
        log = self._directory / f"{name}.log"
        self._log_starts[log] = log.stat().st_size if log.exists() else 0
        self._daemons.append(self._supervisor.start(name, argv, log=log, env=self._environment))

    def _show_flag_warnings(self) -> None:
        """Print the daemons' warnings about settings, which would be lost with the logs."""
        seen: set[str] = set()
        for log, start in self._log_starts.items():
            with log.open("rb") as file:
                file.seek(start)
                warnings = _FLAG_WARNING.findall(file.read().decode(errors="replace"))
            for warning in warnings:
                if warning not in seen:
                    seen.add(warning)
                    click.echo(f"{log.stem}: warning: {warning}", err=True)

    def _wait_for_port_files(self) -> None:
        def missing() -> list[str]:
            return [d.name for d in self._daemons if not self._port_file(d.name).exists()]

        limit_s = READY_WITHIN_S + READY_EACH_S * len(self._daemons)
        self._supervisor.wait_within(
            lambda: (
                not missing()
                or self._exited_daemon() is not None
                or self._supervisor.asked is not None
            ),
            limit_s,
            poll_s=LOOK_EVERY_S,
        )
        self._check_daemons()
        if self._supervisor.asked is None and (late := missing()):
            raise MesosPyError(f"not ready within {limit_s:.0f} s: {', '.join(late)}")

    def _port_file(self, name: str) -> Path:
        return self._directory / f"{name}.port"

    @property
    def _http_port_file(self) -> Path:
        return self._directory / "master.http-port"

    @property
    def _http_address(self) -> str:
        """The HOST:PORT address of the master's HTTP API."""
        return f"{LOOPBACK}:{_read_port(self._http_port_file)}"

    def _client_variables(self, master: str) -> dict[str, str]:
        """Return the variables with which clients reach this cluster."""
        variables = {MASTER_VARIABLE: master}
        if self._plan.secure:
            variables[identity.VARIABLE] = str(self._security_dir / "admin")
        return variables

    # ---- Waiting ---------------------------------------------------------

    def _wait_for_signal(self, master: str) -> int:
        agents = f"{self._plan.agents} agent{'s' if self._plan.agents != 1 else ''}"
        variables = self._client_variables(master)
        shell = "export " + " ".join(f"{k}={shlex.quote(v)}" for k, v in variables.items())
        if stale := sorted(os.environ.keys() - self._environment.keys() - variables.keys()):
            shell += f"; unset {' '.join(stale)}"
        scheme = "https://" if self._plan.secure else ""
        click.echo(
            f"A master and {agents} are running; their logs are in {self._directory}.\nIn another "
            f"terminal: {shell}\nThe Mesos v1 HTTP API is at "
            f"{scheme}{self._http_address}.\nPress Ctrl-C to stop the cluster.",
            err=True,
        )
        self._supervisor.wait(
            lambda: self._supervisor.asked is not None or self._exited_daemon() is not None
        )
        self._check_daemons()
        return Exit.OK

    def _run_command(self, master: str) -> int:
        keeper = self._supervisor
        env = self._environment | self._client_variables(master)
        env[HTTP_VARIABLE] = self._http_address
        try:
            child = keeper.start(self._plan.command[0], self._plan.command, env=env)
        except OSError as error:
            raise InvalidValue(
                "COMMAND", self._plan.command[0], error.strerror or str(error)
            ) from error
        self._command = child
        # The terminal sends Ctrl-C to the command directly; let the command handle it.
        keeper.on_terminal_signal = lambda number: None
        keeper.on_signal = lambda number: self._forward_signal(child, number)
        keeper.wait(
            lambda: not child.alive or keeper.asked is not None or self._exited_daemon() is not None
        )
        if child.alive and keeper.asked is not None:
            keeper.wait_within(lambda: not child.alive, COMMAND_GRACE_S)
        if child.alive:
            self._check_daemons()
            keeper.end([child], COMMAND_GRACE_S)
        code = child.code if child.code is not None else -signal.SIGKILL
        return code if code >= 0 else of_signal(-code)

    def _forward_signal(self, child: Child, number: int) -> None:
        child.signal(number)
        if self._supervisor.asked is None:
            self._supervisor.asked = number

    def _exited_daemon(self) -> Child | None:
        return next((daemon for daemon in self._daemons if not daemon.alive), None)

    def _check_daemons(self) -> None:
        daemon = self._exited_daemon()
        if daemon is None:
            return
        if daemon.log is not None:
            lines = daemon.log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            for line in lines:
                click.echo(f"{daemon.name}: {line}", err=True)
        raise MesosPyError(f"{daemon.name} {daemon.ending()}")

    # --- Shutdown --------------------------------------------------------------------------------

    def _shut_down(self) -> None:
        # Stop the command first because it may need to kill tasks, and the master last because
        # agents report to it.
        if self._command is not None:
            self._supervisor.end([self._command], COMMAND_GRACE_S)
        agents = [daemon for daemon in self._daemons if daemon.name != "master"]
        self._supervisor.end(agents, DAEMON_GRACE_S)
        self._supervisor.end(self._daemons, DAEMON_GRACE_S)
        self._supervisor.sweep()
        if self._plan.work_dir is None:
            self._clean_up_after(each for each in agents if (each.code or 0) < 0)

    def _clean_up_after(self, killed: Iterable[Child]) -> None:
        """Remove the cgroups of killed agents, whose work directories no agent will see again."""
        for agent in killed:
            argv = [*self._command_lines[agent.name], "--recover", "forget"]
            cleaner = self._supervisor.start(agent.name, argv, log=agent.log, env=self._environment)
            self._supervisor.wait_within(partial(_has_exited, cleaner), DAEMON_GRACE_S)
            self._supervisor.end([cleaner], DAEMON_GRACE_S)


def _has_exited(child: Child) -> bool:
    return not child.alive


def _read_port(file: Path) -> int:
    try:
        return int(file.read_text().rpartition(":")[2])
    except FileNotFoundError:
        return 0  # The daemon exited or was stopped before it became ready.
