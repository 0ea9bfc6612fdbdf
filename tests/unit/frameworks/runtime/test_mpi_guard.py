"""The variables that block MPI launchers, and that a guard changes."""

import pytest

from frameworks.runtime import mpi_guard
from frameworks.runtime.mpi_guard import NETWORK, ONE_HOST, PEERS_VARIABLE, RULE_VARIABLE
from frameworks.slurm.node.mpi import guards


@pytest.mark.parametrize("own", [{}, {"HYDRA_RMK": "user", "OMPI_MCA_routed": "^radix"}])
def test_guard_restores_the_users_own_values_after_any_number_of_blocks(own):
    blocked = mpi_guard.blocked(mpi_guard.blocked(own, NETWORK), NETWORK)
    assert blocked["HYDRA_RMK"].count("mesos-py mpi guard") == 1
    assert mpi_guard.for_command(blocked, NETWORK) == own | {RULE_VARIABLE: NETWORK}


def test_nothing_is_blocked_while_the_guard_is_off():
    inherited = mpi_guard.blocked({}, NETWORK) | {PEERS_VARIABLE: "*"}
    assert mpi_guard.blocked(inherited, NETWORK) == {RULE_VARIABLE: NETWORK, PEERS_VARIABLE: "*"}


def test_job_on_one_host_does_not_turn_off_tcp_for_a_job_that_it_submits():
    first = mpi_guard.for_command({"OMPI_MCA_btl": "self,tcp"}, ONE_HOST)
    assert (first["UCX_TLS"], first["OMPI_MCA_btl"]) == ("^tcp", "self,tcp")
    second = mpi_guard.for_command(mpi_guard.blocked(first, NETWORK), NETWORK)
    assert second == {RULE_VARIABLE: NETWORK, "OMPI_MCA_btl": "self,tcp"}


@pytest.mark.parametrize("peers", ["1234", "*"])
def test_ranks_on_one_host_get_no_tcp_whichever_peers_are_admitted(peers):
    assert mpi_guard.for_command({PEERS_VARIABLE: peers}, ONE_HOST)["UCX_TLS"] == "^tcp"


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        (b"#!/bin/sh\nmodule load mpi && /opt/bin/mpiexec ./a", True),
        (b"#!/usr/bin/python3\r\nrun(['mpirun', './a'])\r\n", True),
        (b"#!/bin/sh\norterun ./a", True),
        (b"#!/bin/sh\n#SBATCH -J mpirun\n  # mpirun ./a\nsudo ./a", False),
    ],
)
def test_script_names_a_launcher_only_outside_of_comment_lines(script, expected):
    assert guards.names_launcher(script) is expected


def test_path_stays_as_it_is_if_no_wrapper_can_be_written(tmp_path):
    (launcher := tmp_path / "mpirun").touch(0o700)
    variables = {"PATH": str(tmp_path), RULE_VARIABLE: NETWORK}
    assert guards.with_wrappers(variables, str(launcher)) == variables
