"""MPI jobs whose ranks run in docker containers."""

import pytest

from agent.isolation.network import namespaces
from tests.kit.agent.dockerd import NEEDS
from tests.kit.cluster import Cluster
from tests.kit.local import Ended
from tests.kit.mpi.image import IMAGE, PROGRAM, import_mpich
from tests.kit.mpi.jobs import MPICH
from tests.kit.mpi.programs import build

pytestmark = pytest.mark.needs(*NEEDS, "mpiexec.hydra", "mpicc.mpich", "ldd")


@pytest.mark.extended
def test_mpi_ranks_in_docker_report_their_output_and_exit_code(dockerd, tmp_path):
    """Run the ranks on their hosts' network, which here is that of dockerd.

    All their output and the exit code of a failing rank must be reported.
    """
    import_mpich(dockerd.client, build(tmp_path, MPICH.compiler))

    def play() -> Ended:
        with Cluster(tmp_path, first_offer_timeout="2s") as cluster:
            pairs = zip(dockerd.flags[::2], dockerd.flags[1::2], strict=True)
            flags = {name.removeprefix("--").replace("-", "_"): value for name, value in pairs}
            cluster.start_agents("a", "b", resources="cpus:2;mem:512", **flags)
            job = ("-n", "2", "--placement", "one-per-agent", "--image", IMAGE)
            return cluster.cli("mpi", "run", *job, PROGRAM, "1:post:5")

    with dockerd.network() as network:
        ended = namespaces.inside(network, play)
    assert (ended.code, "rank 1 on b exited with code 5" in ended.err) == (5, True)
    assert sorted(ended.out.splitlines()) == [b"[0] rank 0 of 2: 1", b"[1] rank 1 of 2: 1"]
