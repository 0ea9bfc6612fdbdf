"""Options of `mesos-py mpi run`, with real MPICH on real daemons."""

import re
from collections.abc import Iterator

import pytest

from mesos_py.model.task_units import unit_labels
from tests.kit.cluster import Cluster
from tests.kit.local import Ended
from tests.kit.mpi.jobs import MPICH, end, run
from tests.kit.mpi.programs import build
from tests.kit.wheels import ROOT

pytestmark = pytest.mark.needs("mpiexec.hydra", "mpicc.mpich", "bash")


@pytest.fixture(scope="module")
def program(tmp_path_factory) -> str:
    return str(build(tmp_path_factory.mktemp("programs"), MPICH.compiler))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("mpi"), first_offer_timeout="2s") as cluster:
        cluster.start_agents("a", "b", resources="cpus:4;mem:2048")
        for name, output in {"limited": "--limit", "promised": "--guarantee"}.items():
            assert cluster.cli("roles", "set", name, output, "cpus:1").code == 0
        # Connect here, because a test must not leave a new socket open.
        cluster.operator.tasks()
        yield cluster


def job(cluster: Cluster, *args: str) -> Ended:
    return cluster.cli("mpi", "run", *args)


def test_mpi_run_file_option_ships_files_to_each_agents_sandbox(cluster, program, tmp_path):
    """Check that the files reach each agent's sandbox, with at most --ppn ranks per agent."""
    (tmp_path / "input of it.tar").write_text("as it is\n")
    files = ("--file", program, "--file", str(tmp_path / "input of it.tar"))
    script = '[ -x ./parts ] && pwd && cat "input of it.tar"'
    ended = job(cluster, "-n", "4", "--ppn", "2", *files, "--no-prefix", "sh", "-c", script)
    assert ended.code == 0, ended.err
    lines = ended.out.decode().splitlines()
    assert lines.count("as it is") == 4
    sandboxes = [line for line in lines if line != "as it is"]
    assert sorted(map(sandboxes.count, set(sandboxes))) == [2, 2]


def test_pi_example_computes_pi_on_three_ranks(cluster, tmp_path):
    program = build(tmp_path, MPICH.compiler, ROOT / "examples/mpi_pi.c")
    ended = job(cluster, "-n", "3", "--file", str(program), "./mpi_pi", "3000")
    assert ended.code == 0, ended.err
    assert b"[0] pi is about 3.141593" in ended.out
    assert ended.out.count(b": 1000 strips") == 3


def test_one_per_agent_placement_rejects_more_ranks_than_agents(cluster):
    ended = job(cluster, "-n", "3", "--placement", "one-per-agent", "true")
    assert (ended.code, "at most 1 on an agent; 2 agents have room for 2" in ended.err) == (5, True)


@pytest.mark.extended
def test_mpi_job_is_terminated_on_timeout_or_when_a_rank_exits_early(cluster, program):
    """Cover a job timeout, and an early exit of a rank with a two-digit descriptor."""
    late, early = end(
        run(cluster, MPICH, "-n", "2", "--timeout", "5s", program, "*:mid:s"),
        run(cluster, MPICH, "-n", "4", "--start-timeout", "10s", program, "3:pre:0"),
    )
    assert (late.code, "timed out after 5 s" in late.err) == (124, True), late.err
    assert early.code == 1, early.err
    assert re.search(r"rank 3 on [ab] exited with code 0 without", early.err), early.err


def test_mpi_job_above_its_roles_limit_is_refused(cluster):
    ended = job(cluster, "-n", "2", "--role", "limited", "true")
    assert (ended.code, "role 'limited' is limited to 1" in ended.err) == (5, True), ended.err


def test_mpi_job_may_exceed_its_roles_guarantee(cluster):
    ended = job(cluster, "-n", "2", "--role", "promised", "true")
    assert ended.code == 0, ended.err


def test_proxies_form_one_gang_with_the_jobs_priority_and_end_at_its_time_limit(cluster):
    options = ("-n", "2", "--ppn", "1", "--priority", "4", "--time-limit", "2s")
    ended = job(cluster, *options, "--name", "ranked", "sleep", "900")
    assert (ended.code, "killed at its time limit" in ended.err) == (124, True), ended.err
    tasks = [each for each in cluster.operator.tasks() if "ranked" in each.name]
    first, second = (unit_labels(each.labels) for each in tasks)
    assert first == second
    assert (first.need, first.priority, bool(first.gang)) == ("rank", 4, True)


@pytest.mark.parametrize(("options", "threads"), [((), b"2"), (("-e", "OMP_NUM_THREADS=3"), b"3")])
def test_each_rank_gets_threads_for_its_own_cpus_by_default(cluster, options, threads):
    ranks = "-n", "2", "--ppn", "2", "--cpus", "2", "--no-prefix"
    ended = job(cluster, *ranks, *options, "printenv", "OMP_NUM_THREADS")
    assert ended.out.split() == [threads] * 2, ended.err
