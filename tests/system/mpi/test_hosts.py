"""MPI jobs across multi-homed hosts, with strangers and partitions."""

import ipaddress
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import psutil
import pytest

from tests.kit.local import LIMIT_S
from tests.kit.mpi.hosts import EVERYWHERE, MpiHosts, mpi_hosts
from tests.kit.mpi.jobs import (
    KILLABLE_MPIS,
    MPICH,
    OPENMPI,
    RunningJob,
    end,
    gated,
    killed_on_exit,
    run,
    waiting_ranks,
)
from tests.kit.mpi.programs import build
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(
    *("root", "nft", "mpiexec.hydra", "mpicc.mpich", "mpirun.openmpi", "mpicc.openmpi")
)
# Time allowed from the partition to the end of the job. It takes 10 s on an idle machine; TCP
# timeouts alone would take 15 minutes.
WITHIN_S: Final = 60.0
# UCX, MPICH's transport, would otherwise detect that the hosts are one machine.
BY_NETWORK: Final = ("-e", "UCX_TLS=tcp,self")
_LISTENING: Final = "0A"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[MpiHosts]:
    directory = tmp_path_factory.mktemp("hosts")
    with mpi_hosts(directory, "a", "b", "c", resources="cpus:2;mem:512") as made:
        yield made


def addresses(process: psutil.Process) -> tuple[set[str], set[str]]:
    """Return the process's listening addresses and its peers, for TCP over IPv4."""
    proc = Path(f"/proc/{process.pid}")
    own = {each.readlink().name for each in proc.joinpath("fd").iterdir() if each.is_symlink()}
    listening, peers = set(), set()
    for line in proc.joinpath("net/tcp").read_text().splitlines()[1:]:
        _, here, there, state, *_ = line.split()
        if f"socket:[{line.split()[9]}]" not in own:
            continue
        if state == _LISTENING:
            listening.add(_dotted(here))
        else:
            peers.add(_dotted(there))
    return listening, peers


def _dotted(address: str) -> str:
    """Convert a /proc address, with reversed bytes and a port, to dotted notation."""
    return str(ipaddress.IPv4Address(bytes.fromhex(address.partition(":")[0])[::-1]))


@pytest.mark.parametrize("mpi", [MPICH, OPENMPI], ids=lambda mpi: mpi.name)
def test_mpi_run_accepts_the_jobs_hosts_and_refuses_another(cluster, mpi, tmp_path):
    command = gated(tmp_path, str(build(tmp_path, mpi.compiler)))
    options = ("-n", "2", "--placement", "one-per-agent", *BY_NETWORK)
    with killed_on_exit(job := cluster.head.inside(lambda: run(cluster, mpi, *options, *command))):
        waiting_ranks(tmp_path, 2)
        cluster.assert_guards_refuse_a_stranger(job.pid, count=1 if mpi is MPICH else 3)
        (tmp_path / "go").touch()
        (ended,) = end(job)
    assert (ended.code, ended.out.count(b"of 2: 1")) == (0, 2), ended
    assert f"refused a connection from {cluster.network.hosts['master'].address}." in ended.err


@pytest.mark.parametrize("mpi", KILLABLE_MPIS, ids=lambda mpi: mpi.name)
@pytest.mark.extended
def test_mpi_ranks_connect_across_hosts_and_a_partitioned_host_fails_the_job(
    cluster, mpi, tmp_path
):
    program = str(build(tmp_path, mpi.compiler))
    hosts = {name: host.address for name, host in cluster.network.hosts.items()}
    files = tmp_path / "ranks"
    parts = cluster.head.inside(
        lambda: RunningJob(cluster, mpi, program, files, 3, options=BY_NETWORK)
    )
    with closing(parts):
        own = {hosts[name] for name in "abc"}
        for rank, proxy in zip(parts.ranks, parts.proxies, strict=True):
            assert hosts["head"] in addresses(proxy)[1]
            listening, peers = addresses(rank)
            assert peers & own, (listening, peers)
            for each in (rank, proxy):
                assert EVERYWHERE not in set.union(*addresses(each))
        cut = cluster.cut("b")
        cluster.wires.add(cut)
        since_s = time.monotonic()
        try:
            parts.wrapper.wait(LIMIT_S)
            took_s = time.monotonic() - since_s
        finally:
            cluster.wires.remove(cut)
        code, err = parts.end()
        assert (code, "agent b" in err) == (4, True), err
        assert took_s < WITHIN_S, err
    # After reconnecting, the agent kills its remaining tasks.
    until(lambda: cluster.idle() == ["a", "b", "c"], LIMIT_S)
    until(lambda: not cluster.strays())
