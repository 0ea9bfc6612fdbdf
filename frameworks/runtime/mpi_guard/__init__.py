"""Keep strangers away from the ports of MPI launchers.

The launchers of MPICH and Open MPI listen on all addresses and start commands for any peer, and
neither has a setting that changes this. The guard is a parent process that needs no privileges. It
takes over each TCP port that a launcher opens, and passes on only the job's connections.

`seccomp` intercepts the launcher's system calls, `ports` answers them, `peers` decides who belongs
to the job, and `program` is the guard's process. They need no installed package, so that the
guard starts quickly.
"""

import os
import sys
from collections.abc import Iterable

# Further networks and accounts that may connect, or `ANY` to run without the guard.
PEERS_VARIABLE = "MESOS_PY_MPI_PEERS"
ANY = "*"
# Ranks on one host talk through shared memory, so these defaults keep them from opening TCP ports.
# The list for Open MPI replaces Debian's, and so repeats the components that Debian excludes.
ONE_HOST_VARIABLES = {"UCX_TLS": "^tcp", "OMPI_MCA_btl": "^tcp,uct,openib,ofi"}
# Importing pathlib would slow the start of every Slurm job.
_ROOT = os.path.abspath(__file__).rsplit("/", 4)[0]  # noqa: PTH100
_MAIN = f"from {__name__}.program import main; main()"
# The interpreter options that start the guard on a host where mesos-py may have another path.
INSTALLED = ("-EP", "-c", _MAIN)
# The command that starts the guard on this host.
HERE = (sys.executable, "-EPS", "-c", f"import sys; sys.path.append({_ROOT!r}); {_MAIN}")


def arguments(peers: Iterable[str], *, loopback: bool) -> list[str]:
    """Return the guard's arguments, which go before the launcher's command.

    Args:
        peers: The addresses of the job's hosts, and its accounts besides the launcher's own. The
            guard adds those in its own `PEERS_VARIABLE`.
        loopback: Whether to move ports from all addresses to loopback.
    """
    return ["loopback" if loopback else "network", ",".join(dict.fromkeys(peers))]
