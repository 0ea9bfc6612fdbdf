"""Open MPI support through a launch agent that mpirun runs instead of ssh.

Hosts get unresolvable names because mpirun bypasses the agent for hosts it considers local.
Version 4 is built on the ORTE runtime, and version 5 on PRRTE.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Collection, Mapping, Sequence
from typing import ClassVar, Final

import psutil

from frameworks.mpi.backends.base import Backend, Launch, Proxy
from frameworks.mpi.core.streams import Marks
from mesos_py import InvalidValue, MesosPyError

_OLDEST: Final = 4
_VERSION: Final = re.compile(r"\((?:Open MPI|OpenRTE)\) ((\d+)\S*)")
_HOST: Final = "mesos-py-"
# The launcher's interface setting is wrong on other hosts, so remove it from proxy commands.
_OWN_INTERFACE: Final = re.compile(r'--?(?:prte)?mca (?:oob_tcp|prte)_if_include (?:"[^"]*"|\S+)')
# A rank's name is [[JOB,1],RANK] in version 4 and [NAMESPACE@1,RANK] in version 5.
_RANK: Final = rb"ACTIVATE PROC \[(?:\[\d+,1\]|\S+@1),(\d+)\] STATE "
_FAILED: Final = re.compile(
    _RANK + rb"(?:ABORTED BY SIGNAL|EXITED WITH NON-ZERO STATUS|CALLED ABORT)"
)
_ENTERED: Final = re.compile(_RANK + rb"SYNC REGISTERED")
_ALL_ENTERED: Final = re.compile(rb"ACTIVATE JOB \S+@1 STATE SYNC REGISTERED")
# The setpgid warning reports a harmless race with the launch agent's exec.
_STATE: Final = re.compile(
    rb"\[[^\[\]\s]*:\d+\] (?:"
    rb"\[\[\d+,0\],0\] ACTIVATE "
    rb"|\[\S+@0,0\] (?:\[[\d.]+\] )?ACTIVAT(?:E|ING) "
    rb"|plm:[rs]sh: Warning: setpgid"
    rb").*\n?"
)
# Makes prted take its node name from the environment. See `OpenMpi5.proxy_command`.
_NODE_NAME_VARIABLES: Final = ("SLURM_JOBID", "SLURM_NODEID", "SLURMD_NODENAME")


class OpenMpi(Backend):
    """The backend for Open MPI 4, with orted as the proxy."""

    name: ClassVar[str] = "openmpi"
    programs: ClassVar[Sequence[str]] = ("mpirun.openmpi", "mpirun")
    package: ClassVar[str] = "openmpi-bin"
    last_printed: ClassVar[bytes | None] = None
    orphaned: ClassVar[Collection[int]] = (1,)
    # OPAL_ERR_SILENT: the proxy failed to initialize and logged the reason in its sandbox.
    unbegun: ClassVar[Collection[int]] = (213,)
    tells_who_entered: ClassVar[bool] = True
    proxy_listens: ClassVar[bool] = True

    def for_version(self, text: str) -> Backend:
        supported = f"Open MPI {_OLDEST}.0 or later is required"
        found = _VERSION.search(text)
        if found is None:
            shown = " ".join(text.split())[:200]
            raise MesosPyError(f"mpirun --version printed {shown!r}: {supported}")
        if int(found[2]) < _OLDEST:
            raise MesosPyError(f"Open MPI {found[1]} is not supported: {supported}")
        return OpenMpi() if int(found[2]) == _OLDEST else OpenMpi5()

    def argv(self, launch: Launch) -> list[str]:
        hosts = ",".join(f"{_HOST}{n}:{host.slots}" for n, host in enumerate(launch.hosts))
        return [
            self.program(),
            *self.runtime_options(launch),
            "--leave-session-attached",
            # Do not bind: cores are shared with tasks that mpirun cannot see.
            *("--bind-to", "none", "--map-by", "slot", "--wdir", "/"),
            *("--host", hosts, "-np", str(launch.ranks), *self.rank_command(launch)),
        ]

    def runtime_options(self, launch: Launch) -> list[str]:
        """Return the mpirun options that depend on the version."""
        return [
            *("--mca", "plm", "rsh", "--mca", "plm_rsh_agent", " ".join(launch.agent)),
            *("--mca", "plm_rsh_no_tree_spawn", "1"),
            *("--mca", "oob_tcp_if_include", f"{launch.address}/32"),
            # Only the state trace reveals which ranks have called MPI_Init.
            *("--mca", "state_base_verbose", "1"),
            "--tag-output",
        ]

    def rank_command(self, launch: Launch) -> Sequence[str]:
        return launch.rank

    def environment(self) -> Mapping[str, str]:
        return {"OMPI_ALLOW_RUN_AS_ROOT": "1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1"}

    def marks(self, launch: Launch, stream: str) -> Marks:
        return Marks(b"[1,", f"]<{stream}>:".encode())

    def asked(self, host: str, args: Sequence[str]) -> Proxy | None:
        number = host.removeprefix(_HOST)
        if not number.isdigit():
            return None
        command = _OWN_INTERFACE.sub("", " ".join(args)).strip()
        return Proxy(int(number), self.proxy_command(int(number), command))

    def proxy_command(self, host: int, command: str) -> str:
        """Add the task's environment to the shell command that mpirun wants to run on a host."""
        # Keep session files in the sandbox so that they are always cleaned up.
        # Exported, because the command may be a subshell or a list.
        return f'export TMPDIR="$PWD"; {command}'

    def entered(self, line: bytes) -> int | None:
        found = _ENTERED.search(line) if self.is_state(line) else None
        return int(found[1]) if found else None

    def failed(self, line: bytes) -> int | None:
        found = _FAILED.search(line) if self.is_state(line) else None
        return int(found[1]) if found else None

    def is_state(self, line: bytes) -> bool:
        return _STATE.fullmatch(line) is not None

    def split_state(self, data: bytes) -> tuple[bytes, bytes]:
        found = _STATE.search(data)
        return (data[: found.start()], found[0]) if found else (data, b"")


class OpenMpi5(OpenMpi):
    """The backend for Open MPI 5 and later, with prted as the proxy."""

    # MPI_ERR_UNKNOWN, raised for a closed socket.
    lost_peer: ClassVar[Collection[int]] = (14,)
    can_use_loopback: ClassVar[bool] = False

    def runtime_options(self, launch: Launch) -> list[str]:
        settings = {
            "plm": "ssh",
            "plm_ssh_agent": " ".join(launch.agent),
            "plm_ssh_no_tree_spawn": "1",
            "state_base_verbose": "1",
        }
        # PRRTE refuses loopback interfaces, and some versions crash on a subnet instead of a name.
        if not launch.address.startswith("127."):
            settings["prte_if_include"] = _interface_of(launch.address)
        options = [word for pair in settings.items() for word in ("--prtemca", *pair)]
        # Without "raw", PMIx buffers unterminated lines and attributes them to the wrong rank.
        return [*options, "--output", "tag:raw"]

    def rank_command(self, launch: Launch) -> Sequence[str]:
        unset = [word for name in _NODE_NAME_VARIABLES for word in ("-u", name)]
        return ["env", *unset, *launch.rank]

    def marks(self, launch: Launch, stream: str) -> Marks:
        return Marks(b"[1,", f"]<{stream}>: ".encode())

    def proxy_command(self, host: int, command: str) -> str:
        # PRRTE confuses the ranks of proxies with the same host name, and collectives then hang.
        # Only its Slurm start-up component can be given another name.
        command = command.replace(' ess "env"', ' ess "slurm,env"')
        named = f'SLURM_JOBID=0 SLURM_NODEID=0 SLURMD_NODENAME="${{node%%.*}}-{host}"'
        # prted crashes without HOME.
        exports = f'node=$(uname -n); export HOME="${{HOME:-$PWD}}" {named}'
        return super().proxy_command(host, f"{exports}; {command}")

    def all_entered(self, line: bytes) -> bool:
        # PRRTE's launcher traces the registration of the job, but not of each rank.
        return self.is_state(line) and _ALL_ENTERED.search(line) is not None


def _interface_of(address: str) -> str:
    """Return the name of the interface with an IPv4 address. Raises InvalidValue."""
    for name, entries in psutil.net_if_addrs().items():
        if any(each.family == socket.AF_INET and each.address == address for each in entries):
            return name
    raise InvalidValue("--advertise-ip", address, "is not an address of this machine")
