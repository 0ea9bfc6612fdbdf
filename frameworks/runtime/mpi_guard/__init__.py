"""Keep strangers away from the ports of MPI launchers.

The launchers of MPICH and Open MPI listen on all addresses and start commands for any peer, and
neither has a setting that changes this. The guard is a parent process that needs no privileges. It
takes over each TCP port that a launcher opens, and passes on only the job's connections.

`seccomp` intercepts the launcher's system calls, `ports` answers them, `peers` decides who belongs
to the job, `serving` ties those together, and `program` is the guard's process. They need no
installed package, so that the guard starts quickly.
"""

import os
import sys
from collections.abc import Iterable, Mapping

# Further networks and accounts that may connect, or `ANY` to run without the guard.
PEERS_VARIABLE = "MESOS_PY_MPI_PEERS"
ANY = "*"
# The *rule* for the launchers that inherit this variable. Linux allows one guard for a process, so
# a guard below another one only sets the variable, and the outer guard reads it from each launcher.
RULE_VARIABLE = "MESOS_PY_MPI_RULE"
# The first word of a rule. LOOPBACK moves ports from all addresses to loopback, ONE_HOST adds
# ONE_HOST_VARIABLES, and NETWORK does neither.
LOOPBACK, ONE_HOST, NETWORK = "loopback", "one-host", "network"
# An argument before the rule, which says that signals are sent to the guard's whole process group.
GROUP_SIGNALS = "--group-signals"
# Ranks on one host talk through shared memory, so these defaults keep them from opening TCP ports.
# The list for Open MPI replaces Debian's, and so repeats the components that Debian excludes.
ONE_HOST_VARIABLES = {"UCX_TLS": "^tcp", "OMPI_MCA_btl": "^tcp,uct,openib,ofi"}
# MPICH, Open MPI 4 and Open MPI 5 look up components by these variables before they open a port to
# the network. If a component is unknown, they print its name and exit. Open MPI 4 has two, because
# people often choose one of them with `--mca`.
_COMPONENTS = ("HYDRA_RMK", "OMPI_MCA_plm", "OMPI_MCA_routed", "PRTE_MCA_state")
# Open MPI would cut the name at a comma.
_REFUSAL = "(mesos-py: put 'mesos-py mpi guard' before your command to keep strangers out of MPI)"
# Without this setting, Open MPI 4 starts a launcher's daemon for a program that runs on its own.
_NO_DAEMON = "OMPI_MCA_ess_singleton_isolated"
# Importing pathlib would slow the start of every Slurm job.
_ROOT = os.path.abspath(__file__).rsplit("/", 4)[0]  # noqa: PTH100
_MAIN = f"from {__name__}.program import main; main()"
# The interpreter options that start the guard on a host where mesos-py may have another path.
INSTALLED = ("-EP", "-c", _MAIN)
# The command that starts the guard on this host.
HERE = (sys.executable, "-EPS", "-c", f"import sys; sys.path.append({_ROOT!r}); {_MAIN}")


def rule(where: str, peers: Iterable[str]) -> str:
    """Return a rule, which is also the guard's argument before the command.

    Args:
        where: LOOPBACK, ONE_HOST or NETWORK.
        peers: The addresses of the job's hosts, and its accounts besides the launcher's own. A host
            name starts with `@`. The guard adds the launcher's `PEERS_VARIABLE`.
    """
    return ",".join([where, *dict.fromkeys(peers)])


def parse(variables: Mapping[str, str]) -> tuple[str, list[str]]:
    """Return the first word of the rule in an environment, and all peers that it admits."""
    text = f"{variables.get(RULE_VARIABLE) or NETWORK},{variables.get(PEERS_VARIABLE, '')}"
    where, *peers = text.replace(",", " ").split()
    return where, peers


def _restored(variables: Mapping[str, str]) -> dict[str, str]:
    """Undo `blocked` and `for_command`, whose variables a job passes on to the jobs it submits."""
    found = dict(variables)
    if found.get(RULE_VARIABLE) == ONE_HOST:
        found = {k: v for k, v in found.items() if ONE_HOST_VARIABLES.get(k) != v}
    for name in _COMPONENTS:
        if found.get(name, "").startswith(_REFUSAL):
            found.pop(_NO_DAEMON, None)
            if own := found.pop(name).removeprefix(_REFUSAL):
                found[name] = own
    return found


def blocked(variables: Mapping[str, str], its_rule: str) -> dict[str, str]:
    """Return an environment in which a launcher starts only under a guard, wherever it is found."""
    found = _restored(variables) | {RULE_VARIABLE: its_rule}
    if ANY in parse(found)[1]:
        return found
    refusals = {name: _REFUSAL + found.get(name, "") for name in _COMPONENTS}
    return found | refusals | {_NO_DAEMON: "1"}


def for_command(variables: Mapping[str, str], its_rule: str) -> dict[str, str]:
    """Return the environment of a command that runs under a guard."""
    found = _restored(variables) | {RULE_VARIABLE: its_rule}
    return ONE_HOST_VARIABLES | found if parse(found)[0] == ONE_HOST else found
