"""A real Slurm, with real jobs through qsub, whose nodes come from real agents."""

import contextlib
import os
import signal
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from frameworks.torque.slurm.version import parse_version
from tests.kit.cluster import Cluster
from tests.kit.engines import filled
from tests.kit.listeners import assert_only_loopback
from tests.kit.local import LIMIT_S
from tests.kit.torque.cluster import QUICK, Batch
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(
    "root", "slurmctld", "slurmd", "munged", "qsub", "unshare", "setpriv"
)
MACHINE = "cpus:8;mem:4096;disk:0;ports:[21000-21099]"
SOMEBODY = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")

NO_OUTPUT = ("-o", "/dev/null", "-e", "/dev/null")
# The final states of all jobs in the first test.
ENDED = {"COMPLETED", "CANCELLED", "FAILED"}


@pytest.fixture
def batch() -> Iterator[Batch]:
    """Start a batch system in a directory that all users can access."""
    with tempfile.TemporaryDirectory(prefix="mesos-py-torque-") as directory:
        with Cluster(Path(directory)) as cluster:
            # Killed agents recover their tasks.
            flags = {"resources": MACHINE, "tasks_on_exit": "keep"}
            cluster.start_agents("one.example.org", "two", **flags)
            with Batch(cluster) as made:
                yield made


def test_job_of_another_account_can_start_a_step_on_a_node_on_loopback(batch):
    batch.work.chmod(0o1777)
    # The agent needs a second to notice the port of a task that runs as root.
    job_id = batch.submit("#!/bin/sh\nsleep 3\nsrun id -un\n", "-N", "theirs", before=SOMEBODY)
    batch.wait_for_job(job_id, "COMPLETED")
    assert (batch.work / f"theirs.o{job_id}").read_text() == "nobody\n"


@pytest.mark.extended
def test_slurm_nodes_start_for_queued_jobs_and_stop_when_idle(batch):
    """Check that jobs queue without nodes, then run and release the nodes, repeatedly."""
    server = batch.pid_of("slurmctld")
    assert (batch.home / "slurmctld.out").stat().st_mode & 0o077 == 0
    if not parse_version(batch.user("sinfo", "-V").out.decode()).uses_node_ports:
        assert_only_loopback(server)
    _one_after_the_other(batch)
    _of_all_sizes(batch)
    _of_somebody(batch)
    _many_at_once(batch)
    assert batch.pid_of("slurmctld") == server


def _one_after_the_other(batch: Batch) -> None:
    assert batch.tasks() == []
    for _ in range(2):
        job_id = batch.submit('#!/bin/sh\necho "$PBS_JOBID" "$SLURMD_NODENAME"\n', "-N", "hello")
        assert b" hello " in batch.user("qstat").out
        batch.wait_for_job(job_id, "COMPLETED")
        out = (batch.work / f"hello.o{job_id}").read_text().split()
        assert out[0] == job_id
        # The node is named after the first label of its machine's hostname.
        assert out[1].partition("-n")[0] in ("one", "two")
        batch.wait_for_no_nodes()
    # The framework no longer wants offers.
    until(lambda: batch.cluster.used() == {})


def _of_all_sizes(batch: Batch) -> None:
    """Run a two-node job larger than any existing node, and submit one that can never run."""
    first = batch.gated("first")
    batch.wait_for_job(first, "RUNNING")
    assert b"state = " in batch.user("pbsnodes").out
    large = batch.submit("#!/bin/sh\nsrun hostname\n", "-l", "nodes=2:ppn=2,mem=100mb")
    never = batch.submit("#!/bin/sh\n", "-l", "nodes=1:ppn=9")
    held = batch.submit("#!/bin/sh\n", "-h")
    until(lambda: batch.job(never)["admin_comment"])
    comment = "mesos-py: asks for 9 cpus on a node, the largest agent has 8"
    assert batch.job(never)["admin_comment"] == comment
    assert batch.status()["never"] == {never: comment.removeprefix("mesos-py: ")}
    batch.open_gate()
    batch.wait_for_job(large, "COMPLETED")
    assert len((batch.work / f"job.sh.o{large}").read_text().split()) == 4
    batch.wait_for_job(first, "COMPLETED")
    # No nodes are started for either of the remaining jobs.
    batch.wait_for_no_nodes()
    assert batch.status()["waiting"] == 1
    assert batch.user("qdel", never).code == 0
    assert batch.user("qdel", held).code == 0
    assert batch.user("qdel", "4711").code != 0
    assert batch.job(never)["job_state"] == "CANCELLED"


def _of_somebody(batch: Batch) -> None:
    """Run another user's job array, and a job that exceeds its requested memory."""
    greedy = batch.submit(
        "#!/bin/sh\n(head -c 200m /dev/zero; sleep 600) | tail\n",
        *("-l", "mem=50mb,walltime=2:00:00", "-N", "greedy"),
    )
    batch.work.chmod(0o1777)
    script = "#!/bin/sh\nid -un\nsrun id -un\n"
    array = batch.submit(script, "-t", "1-3", "-N", "theirs", before=SOMEBODY)
    outputs = [batch.work / f"theirs.o{array}.{number}" for number in (1, 2, 3)]
    until(lambda: all(o.exists() and o.read_text() == "nobody\nnobody\n" for o in outputs), LIMIT_S)
    assert {output.owner() for output in outputs} == {"nobody"}
    assert batch.job(greedy)["time_limit"] == 120
    batch.wait_for_job(greedy, "FAILED", "CANCELLED")
    assert "exceeded memory limit" in (batch.work / f"greedy.e{greedy}").read_text()


def _many_at_once(batch: Batch) -> None:
    """Submit 300 jobs from 10 concurrent clients and check that each runs once."""
    ran = batch.work / "ran"
    ran.mkdir()
    script = batch.work / "many.sh"
    script.write_text(f"#!/bin/sh\necho ran >> {ran}/$PBS_JOBID\n")

    def submit(_: int) -> None:
        for options in (["-t", "1-25"], *[[]] * 5):
            ended = batch.user("qsub", *options, *NO_OUTPUT, str(script))
            assert ended.code == 0, ended

    with ThreadPoolExecutor(10) as clients:
        list(clients.map(submit, range(10)))
    until(lambda: len(list(ran.iterdir())) == 300, 2 * LIMIT_S)
    until(lambda: {job["job_state"] for job in batch.jobs()} <= ENDED, LIMIT_S)
    assert {path.read_text() for path in ran.iterdir()} == {"ran\n"}
    batch.wait_for_no_nodes()


@pytest.mark.extended
def test_slurm_job_wider_than_the_running_nodes_completes(batch):
    job = batch.submit("#!/bin/sh\nsrun printenv SLURMD_NODENAME\n", "-l", "nodes=3:ppn=1")
    batch.wait_for_job(job, "COMPLETED")
    assert len(set((batch.work / f"job.sh.o{job}").read_text().split())) == 3
    batch.wait_for_no_nodes()


@pytest.mark.extended
def test_slurm_node_with_a_deadline_runs_only_jobs_that_end_before_the_deadline(batch):
    machines = ("--machine", "one.example.org", "--machine", "two")
    assert batch.cluster.cli("maintenance", "schedule", *machines, "--start", "+1h").code == 0
    endless = batch.sleeper("endless", 0)
    short = batch.sleeper("short", 0, "-l", "walltime=10:00")
    batch.wait_for_job(short, "COMPLETED")
    assert (batch.job(endless)["job_state"], batch.lines("endless")) == ("PENDING", [])
    assert batch.user("qdel", endless).code == 0
    batch.wait_for_no_nodes()


@pytest.mark.extended
def test_slurm_job_completes_although_each_daemon_is_killed_in_turn(batch):
    """Send SIGKILL to the wrapper, the master, an agent, slurmd and slurmctld.

    No job may be lost or run twice at the same time.
    """
    server, framework_id = batch.pid_of("slurmctld"), batch.framework_id
    job_id = batch.gated("mark")
    batch.wait_for_lines("mark", "began")
    # A second node may be starting if the first one was slow.
    node = batch.job(job_id)["nodes"]
    assert node in batch.tasks()
    (first,) = batch.scripts_of(job_id)
    _without_wrapper_and_master(batch, framework_id)
    agent = batch.cluster.agents[node.startswith("two")]
    agent.kill()
    agent.start()
    # None of these kills has affected the job.
    assert batch.scripts_of(job_id) == [first]
    assert node in batch.tasks()
    assert batch.pid_of("slurmctld") == server
    assert batch.framework_id == framework_id
    os.kill(batch.slurmd_of(node), signal.SIGKILL)
    until(lambda: batch.job(job_id)["restart_cnt"] == 1, LIMIT_S)
    batch.wait_for_lines("mark", "began", "began")
    assert first not in batch.scripts_of(job_id)
    # A server killed before it saved the job's start would start the job again.
    batch.wait_until_saved()
    _kill(batch, "slurmctld", "munged")
    last = batch.submit("#!/bin/sh\n")
    batch.wait_for_job(last, "COMPLETED")
    batch.open_gate()
    batch.wait_for_job(job_id, "COMPLETED")
    assert batch.lines("mark") == ["began", "began", "ended"]
    assert batch.job(job_id)["restart_cnt"] == 1
    batch.wait_for_no_nodes()


def _without_wrapper_and_master(batch: Batch, framework_id: str) -> None:
    batch.kill()
    assert batch.status()["code"] == 1
    batch.cluster.restart_master()
    queued = batch.submit("#!/bin/sh\n", "-l", "nodes=1:ppn=2")
    batch.up()
    second = batch.cluster.cli("torque", "up", "--state-dir", str(batch.home))
    assert second.code != 0
    assert "is in use by process" in second.err
    batch.wait_for_job(queued, "COMPLETED")


def _kill(batch: Batch, *names: str) -> None:
    """Kill the named daemons and wait for their replacements."""
    before = [batch.pid_of(name) for name in names]
    for pid in before:
        os.kill(pid, signal.SIGKILL)

    def come_again() -> bool:
        found = [batch.daemons_called(name) for name in names]
        return all(pids and pids != [pid] for pids, pid in zip(found, before, strict=True))

    until(come_again, LIMIT_S)


@pytest.mark.extended
def test_torque_up_registers_a_new_framework_after_teardown(batch):
    before = batch.framework_id
    batch.kill()
    batch.cluster.operator.teardown(before)
    batch.up()
    until(lambda: batch.framework_id not in ("", before), LIMIT_S)


@pytest.mark.parametrize(
    ("resources", "taken"),
    [
        ("cpus:4;mem:4096", 4),
        pytest.param("cpus(batch):2;mem(batch):4096", 0, marks=pytest.mark.extended),
    ],
    ids=["full", "reserved"],
)
def test_two_node_slurm_job_runs_on_a_full_or_reserved_cluster(resources, taken):
    with (
        tempfile.TemporaryDirectory(prefix="mesos-py-torque-") as directory,
        Cluster(Path(directory), revocation_grace="1s") as cluster,
    ):
        cluster.start_agent("one", f"{resources};disk:0")
        with (
            filled(cluster, taken) if taken else contextlib.nullcontext(),
            Batch(cluster, *QUICK, "--role", "batch") as batch,
        ):
            job_id = batch.submit("#!/bin/sh\n", *NO_OUTPUT, "-l", "nodes=2:ppn=1")
            batch.wait_for_job(job_id, "COMPLETED")
