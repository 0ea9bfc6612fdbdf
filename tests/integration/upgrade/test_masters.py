"""Masters of two releases share a registry, and a master refuses an agent below the floor."""

import json

import pytest

from master.registry.base import FORMAT
from master.registry.migrate import BACKUP
from tests.compat import live
from tests.compat.upgrading import output_of, upgrade
from tests.kit.cluster import Cluster
from tests.kit.masters import Masters
from tests.kit.waiting import gone, until


class ReleasedMasters(Masters):
    def __init__(self, directory, release):
        super().__init__(directory)
        self._release = release

    def _master(self, name):
        return live.use_python(super()._master(name), self._release.python)


def start_task(cluster, python):
    """Submit a long task with a release's client, and return a file that lists its processes."""
    pids, script = (
        cluster.directory / "pids",
        f"echo $$ >> {cluster.directory}/pids; exec sleep 600",
    )
    live.run_python(cluster, python, "-m", "mesos_py.cli", "run", "-d", "--name=kept", script)
    until(lambda: pids.exists() and pids.read_text())
    return pids


@pytest.mark.needs("java")
def test_old_standby_never_writes_a_migrated_registry_and_leads_again_after_a_rollback(
    tmp_path, release
):
    with ReleasedMasters(tmp_path, release) as masters:
        live.use_python(masters.agent("a", registration_backoff="100ms"), release.python).start()
        pids = start_task(masters, release.python)
        leader = masters.leader()
        new, old = (each for each in masters.masters if each is not leader)

        # Masters are elected in the order of their starts, so `old` comes after `new`.
        upgrade(new)
        assert old.stop() == 0
        old.start()
        assert masters.leader() is leader
        assert not (new.work_dir / BACKUP).exists()
        assert leader.stop() == 0

        assert masters.wait_for_leader(other_than=old) is new
        assert old.wait() != 0
        assert f"has format {FORMAT}" in old.log
        masters.wait_for_agent("a", "connected")
        output_of(masters, "run", "-d", "--name=later", "--cpus=0.1", "--hold", "true")
        epoch = masters.epoch()

        # Even as the only candidate, the old release does not claim the registry.
        assert new.stop() == 0
        assert old.launch().wait() != 0
        place = ("--zk", masters.url, "--work-dir", str(new.work_dir))
        output_of(masters, "registry", "backup", "now.backup", *place)
        stored = json.loads(live.cli(masters, f"registry inspect --json {tmp_path}/now.backup"))
        assert (stored["epoch"], stored["registry_format"], stored["jobs"]) == (epoch, FORMAT, 2)

        output_of(masters, "registry", "restore", "--force", str(new.work_dir / BACKUP), *place)
        old.start()
        assert masters.leader() is old
        masters.wait_for_agent("a", "connected")
        until(lambda: "running" in live.cli(masters, "job status kept", release.python))
        assert "later" not in live.cli(masters, "job status", release.python)
        assert not gone(int(pids.read_text()))
        masters.masters = [old]


@pytest.mark.parametrize("version", ["0.4.0"])
def test_master_refuses_an_old_agent_and_neither_kills_nor_repeats_its_task(tmp_path, release):
    cluster = Cluster(tmp_path)
    live.use_python(cluster.master, release.python)
    with cluster:
        agent = live.use_python(cluster.agent("a", registration_backoff="100ms"), release.python)
        agent.start()
        pids = start_task(cluster, release.python)

        upgrade(cluster.master)
        cluster.start_agent("b")

        until(lambda: agent.log.count("upgrade it when they have ended") > 1)
        assert output_of(cluster, "run", "echo", "served") == "served\n"
        assert "is refused: the agent runs release 0.4" in cluster.cli("doctor").out.decode()
        assert agent.alive
        assert not gone(int(pids.read_text()))
