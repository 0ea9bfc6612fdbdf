"""A busy cluster from the latest release's `setup` is upgraded, and its backup is restored."""

import contextlib
import os
import signal

import pytest

from mesos_py.errors import MesosPyError
from mesos_py.version import VERSION
from tests.compat.setup_cluster import AGENT_UNIT, MASTER_UNIT, PROGRAMS, WAIT, SetupCluster
from tests.kit.local import MESOS_PY
from tests.kit.machines.stand_in import StandInHost
from tests.kit.waiting import gone, until

pytestmark = pytest.mark.extended


def agent_versions(cluster):
    with contextlib.suppress(MesosPyError):  # The master may still be starting.
        return cluster.agent_versions()
    return []


def restart(cluster, host, unit, mesos_py):
    host.mesos_py = mesos_py
    host.restart(unit)
    until(lambda: agent_versions(cluster))


@pytest.fixture
def cluster(tmp_path, release):
    """Return a cluster that the release has set up and runs. The command line stays old."""
    release.run_module("tests.compat.setup_cluster", str(tmp_path))
    with SetupCluster(tmp_path, (release.python, "-m", "mesos_py.cli")) as made:
        made.master.mesos_py = made.mesos_py
        made.master.restart(MASTER_UNIT)
        restart(made, made.agent, AGENT_UNIT, made.mesos_py)
        assert made.agent_versions()[0].startswith(release.version)
        yield made


def test_cpu_loan_submissions_template_sidecar_and_backup_survive_an_upgrade(cluster):
    directory = cluster.directory
    cluster.start_work()
    cluster.cli("registry", "backup", "old.backup")
    definition = cluster.cli("job", "export", "web")
    pids = {name: cluster.pids(name) for name in PROGRAMS}

    restart(cluster, cluster.master, MASTER_UNIT, MESOS_PY)
    until(cluster.is_busy)
    restart(cluster, cluster.agent, AGENT_UNIT, MESOS_PY)
    until(lambda: cluster.agent_versions() == [VERSION])
    until(cluster.is_busy)

    # The task that lends its CPUs ends, and the submission that waits for it gets its upload.
    for name in ("short", "long"):
        (directory / f"{name}.go").touch()
    until(lambda: [state for state, _ in cluster.records()] == ["failed", *["succeeded"] * 3])
    assert {name: cluster.pids(name) for name in PROGRAMS} == pids

    # The new agent renders the old task's template, and the old supervisor restarts the sidecar.
    cluster.cli("job", "scale", "db", "2")
    until(lambda: (directory / "sandbox/count").read_text() == "2")
    os.kill(pids["sidecar"][0], signal.SIGKILL)
    until(lambda: len(cluster.pids("sidecar")) == 2)

    # The old backup replaces a lost registry, without restarting the service.
    cluster.mesos_py = MESOS_PY
    cluster.master.stop(MASTER_UNIT)
    work_dir = cluster.master.data / "master"
    for path in work_dir.glob("registry.sqlite*"):
        path.unlink()
    cluster.cli("registry", "restore", "--work-dir", str(work_dir), "old.backup")
    restart(cluster, cluster.master, MASTER_UNIT, MESOS_PY)
    assert cluster.cli("job", "export", "web") == definition
    with cluster.jobs() as jobs:
        until(lambda: jobs.status("web").ready == 1)
        assert jobs.submissions().submissions[0].records[0].exit_code == 42
    assert cluster.pids("web") == pids["web"]
    assert not gone(pids["web"][0])
    assert (directory / "copy").read_text() == "uploaded\n"


def test_current_setup_changes_a_released_host_and_accepts_a_released_token(cluster):
    restart(cluster, cluster.master, MASTER_UNIT, MESOS_PY)
    cluster.agent.mesos_py = MESOS_PY
    cluster.agent.setup("agent", "--set=attributes=rack:a", WAIT)
    other = StandInHost(cluster.directory / "other")
    try:
        cluster.join(other, "127.63.0.3")
        until(lambda: cluster.agent_versions() == [VERSION] * 2)
    finally:
        other.stop(AGENT_UNIT, signal.SIGUSR1)
    assert "rack" in cluster.cli("agents", "--json")
