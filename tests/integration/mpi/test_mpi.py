"""`mesos-py mpi run` with real MPICH and Open MPI on real daemons."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from frameworks.mpi.backends.named import BACKENDS
from tests.kit.cluster import Cluster
from tests.kit.listeners import NOBODY, assert_dropped, assert_only_loopback, listening, ports_of
from tests.kit.local import LIMIT_S
from tests.kit.mpi.jobs import (
    KILLABLE_MPIS,
    MPICH,
    OPENMPI,
    Mpi,
    RunningJob,
    end,
    end_of,
    gated,
    guards_below,
    killed_on_exit,
    run,
    waiting_ranks,
)
from tests.kit.mpi.programs import build
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("mpiexec.hydra", "mpicc.mpich", "mpirun.openmpi", "mpicc.openmpi")

# Enough capacity for the ranks of concurrent jobs.
AGENT = "cpus:4;mem:2048"
SMALL = ("--cpus", "0.2", "--mem", "32")
APART = ("--placement", "one-per-agent")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("mpi"), first_offer_timeout="2s") as cluster:
        cluster.start_agents("a", "b", resources=AGENT)
        # Connect now, so that the connection does not count as a test's leak.
        cluster.operator.agents()
        yield cluster


@pytest.fixture(scope="module", params=[MPICH, OPENMPI], ids=lambda mpi: mpi.name)
def mpi(request) -> Mpi:
    made: Mpi = request.param
    return made


@pytest.fixture(scope="module")
def program(mpi, tmp_path_factory) -> str:
    return str(build(tmp_path_factory.mktemp("programs"), mpi.compiler))


@pytest.fixture(autouse=True)
def nothing_left(cluster) -> Iterator[None]:
    """Check that a test leaves no tasks, allocations, processes or shared memory."""
    before = set(Path("/dev/shm").iterdir())
    yield
    cluster.wait_until(lambda: not cluster.operator.frameworks().frameworks)
    cluster.wait_until(lambda: not cluster.used())
    until(lambda: not cluster.strays())
    # Python's semaphores belong to other tests that run at the same time.
    shm = Path("/dev/shm")
    until(lambda: set(shm.iterdir()) - set(shm.glob("sem.mp-*")) <= before)


@pytest.fixture
def parts(cluster, mpi, program, tmp_path) -> Iterator[RunningJob]:
    with closing(RunningJob(cluster, mpi, program, tmp_path)) as parts:
        yield parts


def ring(size: int) -> list[str]:
    total = sum(range(size))
    return [f"[{rank}] rank {rank} of {size}: {total}" for rank in range(size)]


@pytest.mark.parametrize("size", [1, 7])
@pytest.mark.extended_except("7")
def test_mpi_ring_program_gives_correct_output_at_several_job_sizes(cluster, mpi, program, size):
    options = ("-n", str(size), "--placement", "spread")
    ended = end_of(lambda: end(run(cluster, mpi, *options, program))[0])
    assert (ended.code, sorted(ended.out.decode().splitlines())) == (0, ring(size)), ended.err


# --- output and input -------------------------------------------------------------------------


@pytest.mark.extended_except("mpich")
def test_stdin_goes_to_rank_0_and_stdout_and_stderr_are_kept_apart(cluster, mpi):
    script = f"cat; echo out ${mpi.rank}; echo err ${mpi.rank} >&2"
    argv = ("mpi", "run", "--backend", mpi.name, "-n", "2", "sh", "-c", script)
    ended = end_of(lambda: cluster.cli(*argv, input=b"one\ntwo\n"))
    assert ended.code == 0, ended.err
    assert sorted(ended.out.decode().splitlines()) == [
        "[0] one",
        "[0] out 0",
        "[0] two",
        "[1] out 1",
    ]
    assert sorted(ended.err.splitlines()) == ["[0] err 0", "[1] err 1"]


def test_mpi_run_no_prefix_flag_passes_output_bytes_through_unchanged(cluster, mpi):
    script = r"""printf 'a\n%s\n%s\377' "$HERE" "${MINE-none}"; [ "$PWD" = "$MESOS_SANDBOX" ]"""
    options = ("-n", "1", "--no-prefix", "-e", "HERE=there")
    argv = ("mpi", "run", "--backend", mpi.name, *options, "sh", "-c", script)
    ended = end_of(lambda: cluster.cli(*argv, env={"MINE": "mine"}))
    assert (ended.code, ended.out) == (0, b"a\nthere\nnone\xff"), ended.err


# --- ranks that end ---------------------------------------------------------------------------

ENDS = {
    "1:pre:0": (1, "rank 1 on b exited with code 0 without MPI_Finalize"),
    "1:pre:1": (1, "rank 1 on b exited with code 1"),
    "1:pre:k": (128 + signal.SIGKILL, "rank 1 on b was terminated by SIGKILL"),
    "1:mid:3": (3, "rank 1 on b exited with code 3"),
    "1:mid:a": (128 + signal.SIGABRT, "rank 1 on b was terminated by SIGABRT"),
    "1:post:5": (5, "rank 1 on b exited with code 5"),
}


@pytest.mark.parametrize("mpi", KILLABLE_MPIS, indirect=True, ids=lambda mpi: mpi.name)
@pytest.mark.extended
def test_mpi_rank_failure_ends_its_job_with_an_error_naming_the_rank(
    cluster, mpi, program, tmp_path
):
    """Run concurrent jobs from one host. One keeps running long after a rank has finalized MPI."""
    tmp_path.chmod(0o777)

    def start(how: str) -> subprocess.Popen[bytes]:
        start_timeout = ("--start-timeout", "10s") if how == "1:pre:0" else ()
        return run(cluster, mpi, "-n", "2", *SMALL, *APART, *start_timeout, program, how)

    jobs = {how: start(how) for how in [f"0:post:{tmp_path}", *ENDS]}
    lasting, *others = jobs.values()
    with killed_on_exit(lasting):
        ended = dict(zip(ENDS, end(*others), strict=True))
        for how, (code, words) in ENDS.items():
            assert (ended[how].code, words in ended[how].err) == (code, True), (how, ended[how])
        until((tmp_path / "0").exists)
        assert lasting.poll() is None
        os.kill(int((tmp_path / "0").read_text()), signal.SIGTERM)
        (last,) = end(lasting)
    assert last.code == 128 + signal.SIGTERM, last


@pytest.mark.extended
def test_mpi_run_exits_127_with_an_error_message_for_a_missing_program(cluster, mpi):
    ended = end_of(lambda: end(run(cluster, mpi, "-n", "2", "/no/such/program"))[0])
    assert ended.code == 127
    assert "could not be started: no such program (exit code 127)" in ended.err


# --- each part, killed in turn ----------------------------------------------------------------


@pytest.mark.parametrize("mpi", KILLABLE_MPIS, indirect=True, ids=lambda mpi: mpi.name)
def test_killing_a_rank_terminates_the_mpi_job(parts):
    parts.ranks[1].kill()
    code, err = parts.end()
    assert (code, "rank 1 on b was terminated by SIGKILL" in err) == (137, True), err


@pytest.mark.parametrize("mpi", KILLABLE_MPIS, indirect=True, ids=lambda mpi: mpi.name)
@pytest.mark.extended
def test_killing_a_ranks_wrapper_shell_terminates_the_mpi_job(parts, mpi):
    parts.keepers[1].kill()
    code, err = parts.end()
    expected = {4: "b: a rank's wrapper shell was killed"}
    if mpi is OPENMPI:
        # Open MPI's launcher also reports the wrapper shell, as if it were the rank.
        expected[137] = "rank 1 on b was terminated by SIGKILL"
    assert expected.get(code, "no such code") in err, err


@pytest.mark.parametrize("mpi", KILLABLE_MPIS, indirect=True, ids=lambda mpi: mpi.name)
def test_killing_a_proxy_terminates_the_mpi_job(parts):
    parts.proxies[1].kill()
    code, err = parts.end()
    assert (code, "the proxy on b" in err) == (4, True), err


@pytest.mark.parametrize("mpi", KILLABLE_MPIS, indirect=True, ids=lambda mpi: mpi.name)
def test_killing_the_launcher_terminates_the_mpi_job(parts):
    parts.launcher.kill()
    code, err = parts.end()
    assert (code, "the launcher was terminated by SIGKILL" in err) == (137, True), err


@pytest.mark.parametrize("mpi", KILLABLE_MPIS, indirect=True, ids=lambda mpi: mpi.name)
@pytest.mark.extended
def test_sigkill_of_mpi_run_terminates_the_job(parts):
    sockets = [
        Path(str(each.laddr)) for each in psutil.Process(parts.wrapper.pid).net_connections("unix")
    ]
    (directory,) = {each.parent for each in sockets if each.name == "ask"}
    parts.wrapper.kill()
    assert parts.end()[0] == -signal.SIGKILL
    shutil.rmtree(directory)  # a killed wrapper cannot remove it


@pytest.mark.parametrize("mpi", KILLABLE_MPIS, indirect=True, ids=lambda mpi: mpi.name)
def test_sigint_terminates_the_mpi_job_with_exit_code_130(parts):
    parts.wrapper.send_signal(signal.SIGINT)
    code, err = parts.end()
    assert (code, "interrupted by SIGINT" in err) == (130, True), err


@pytest.mark.parametrize("mpi", [MPICH], indirect=True, ids=["mpich"])
def test_sighup_terminates_the_mpi_job_with_exit_code_129(parts):
    parts.wrapper.send_signal(signal.SIGHUP)
    code, err = parts.end()
    assert (code, "interrupted by SIGHUP" in err) == (129, True), err


@pytest.mark.extended
def test_program_built_for_another_mpi_implementation_fails_with_a_backend_hint(
    cluster, mpi, tmp_path
):
    other = OPENMPI if mpi is MPICH else MPICH
    program = str(build(tmp_path, other.compiler))
    ended = end_of(lambda: end(run(cluster, mpi, "-n", "2", *SMALL, "env", program))[0])
    assert ended.code != 0
    assert f"use --backend {other.name}" in ended.err


@pytest.mark.extended_except("mpich")
def test_mpi_job_with_shared_state_scheduling_launches_through_a_transaction(cluster, mpi, program):
    before = cluster.metrics().get("master/commits/committed", 0)
    options = ("-n", "7", "--scheduling", "shared")
    ended = end_of(lambda: end(run(cluster, mpi, *options, program))[0])
    assert (ended.code, sorted(ended.out.decode().splitlines())) == (0, ring(7)), ended.err
    assert cluster.metrics()["master/commits/committed"] > before


def test_mpi_job_on_one_agent_listens_only_on_loopback_and_its_ranks_not_at_all(
    cluster, mpi, program, tmp_path
):
    options = ("-n", "2", "--placement", "pack", *SMALL)
    with killed_on_exit(job := run(cluster, mpi, *options, program, f"*:mid:{tmp_path}")):
        until(lambda: (tmp_path / "0").exists() and (tmp_path / "1").exists(), LIMIT_S)
        assert not listening(*(int((tmp_path / rank).read_text()) for rank in "01"))
        # The guards hold all ports, so none can be reached without their check.
        guards = guards_below(job.pid, *(each.process.pid for each in cluster.agents))
        assert len(guards) == (1 if mpi is MPICH else 2)
        for guard in guards:
            assert not listening(*(each.pid for each in guard.children()))
            if BACKENDS[mpi.name]().installed().can_use_loopback:
                assert_only_loopback(guard.pid)
        job.terminate()
        end(job)


@pytest.mark.needs("root")
def test_mpi_launcher_and_proxies_refuse_another_account_and_the_job_continues(
    cluster, mpi, program, tmp_path
):
    job = run(cluster, mpi, "-n", "2", *APART, *SMALL, *gated(tmp_path, program))
    with killed_on_exit(job):
        waiting_ranks(tmp_path, 2)
        guards = guards_below(job.pid, *(each.process.pid for each in cluster.agents))
        assert len(guards) == (1 if mpi is MPICH else 3)
        for guard in guards:
            ports = ports_of(guard)
            assert ports
            for _, port in ports:
                assert_dropped("127.0.0.1", port, uid=NOBODY)
        (tmp_path / "go").touch()
        (ended,) = end(job)
    assert (ended.code, ended.out.count(b"of 2: 1")) == (0, 2), ended
    assert f"refused a connection from user {NOBODY} on this host" in ended.err
