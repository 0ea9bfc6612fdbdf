"""Open MPI 4 support through a launch agent that mpirun runs instead of ssh.

Hosts get unresolvable names because mpirun bypasses the agent for hosts it considers local.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import ClassVar, Final

from frameworks.mpi.backends.base import Backend, Launch, Proxy
from frameworks.mpi.core.streams import Marks

_HOST: Final = "mesos-py-"
# The launcher's interface setting is wrong on other hosts, so remove it from proxy commands.
_OWN_INTERFACE: Final = re.compile(r'--?mca oob_tcp_if_include (?:"[^"]*"|\S+)')
_STATE: Final = re.compile(rb"\[[^\]]*\] \[\[\d+,\d+\],\d+\] ACTIVATE .*\n?")
_FAILED: Final = re.compile(
    rb"ACTIVATE PROC \[\[\d+,1\],(\d+)\] STATE "
    rb"(?:ABORTED BY SIGNAL|EXITED WITH NON-ZERO STATUS|CALLED ABORT)"
)
_ENTERED: Final = re.compile(rb"ACTIVATE PROC \[\[\d+,1\],(\d+)\] STATE SYNC REGISTERED")


class OpenMpi(Backend):
    """The backend for Open MPI's mpirun, with orted as the proxy."""

    name: ClassVar[str] = "openmpi"
    programs: ClassVar[Sequence[str]] = ("mpirun.openmpi", "mpirun")
    package: ClassVar[str] = "openmpi-bin"
    last_printed: ClassVar[bytes | None] = None
    orphaned: ClassVar[Collection[int]] = (1,)
    # OPAL_ERR_SILENT: orted failed to initialize and logged the reason in its sandbox.
    unbegun: ClassVar[Collection[int]] = (213,)
    tells_who_entered: ClassVar[bool] = True

    def argv(self, launch: Launch) -> list[str]:
        hosts = ",".join(f"{_HOST}{n}:{host.slots}" for n, host in enumerate(launch.hosts))
        return [
            self.program(),
            *("--mca", "plm", "rsh", "--mca", "plm_rsh_agent", " ".join(launch.agent)),
            *("--mca", "plm_rsh_no_tree_spawn", "1", "--leave-session-attached"),
            *("--mca", "oob_tcp_if_include", f"{launch.address}/32"),
            # Only the state trace reveals which ranks have called MPI_Init.
            *("--mca", "state_base_verbose", "1"),
            # Do not bind: cores are shared with tasks that mpirun cannot see.
            *("--bind-to", "none", "--map-by", "slot", "--wdir", "/", "--tag-output"),
            *("--host", hosts, "-np", str(launch.ranks), *launch.rank),
        ]

    def environment(self) -> Mapping[str, str]:
        return {"OMPI_ALLOW_RUN_AS_ROOT": "1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1"}

    def marks(self, launch: Launch, stream: str) -> Marks:
        return Marks(b"[1,", f"]<{stream}>:".encode())

    def asked(self, host: str, args: Sequence[str]) -> Proxy | None:
        number = host.removeprefix(_HOST)
        if not number.isdigit():
            return None
        command = _OWN_INTERFACE.sub("", " ".join(args))
        # Keep session files in the sandbox so that they are always cleaned up.
        # Exported, because the command is a subshell if the user's login shell is sh or ksh.
        return Proxy(int(number), f'export TMPDIR="$PWD"; {command.strip()}')

    def entered(self, line: bytes) -> int | None:
        found = _ENTERED.search(line) if self.is_state(line) else None
        return int(found[1]) if found else None

    def failed(self, line: bytes) -> int | None:
        found = _FAILED.search(line) if self.is_state(line) else None
        return int(found[1]) if found else None

    def is_state(self, line: bytes) -> bool:
        return _STATE.fullmatch(line) is not None
