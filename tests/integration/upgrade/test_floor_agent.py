"""An agent refuses to take over the tasks of a release below the version floor."""

import sys

import psutil
import pytest

from tests.compat import live, samples
from tests.compat.upgrading import start_current, wait_for_file
from tests.kit.agent.host import clean_up
from tests.kit.cluster import Cluster
from tests.kit.waiting import gone, until

pytestmark = pytest.mark.parametrize("version", ["0.4.0"])


@pytest.fixture
def cluster(tmp_path, release):
    """Return a cluster of the release, whose master accepts agents of both releases."""
    made = Cluster(tmp_path)
    live.use_python(made.master, release.python)
    with made:
        agent = made.agent("a", samples.AGENT_RESOURCES, tasks_on_exit="keep")
        live.use_python(agent, release.python).start()
        yield made


def stored_files(work_dir):
    files = (each for each in work_dir.rglob("*") if each.is_file() and each.name != "lock")
    return {each: (each.stat().st_ino, each.stat().st_mtime_ns) for each in files}


def test_agent_refuses_an_old_warden_until_its_task_has_ended(cluster, release, tmp_path):
    (agent,) = cluster.agents
    with live.remote_scheduler(cluster, release.python) as scheduler:
        pid = scheduler.launch("kept", "a", f"{wait_for_file(tmp_path / 'go')}; echo done")["pid"]
        warden, agent_id = psutil.Process(pid).ppid(), cluster.agent_id("a")
        assert agent.stop() == 0
        before = stored_files(agent.work_dir)

        assert live.use_python(agent, sys.executable).launch().wait() == 2
        assert f"has tasks under a warden (process {warden})" in agent.log
        assert "Start the previous release" in agent.log
        assert stored_files(agent.work_dir) == before
        assert psutil.Process(pid).ppid() == warden

        live.use_python(agent, release.python).start()
        (tmp_path / "go").touch()
        scheduler.wait("kept", "TASK_FINISHED")

        assert agent.stop() == 0
        start_current(agent)
        assert gone(warden)
        assert cluster.agent_id("a") == agent_id


@pytest.mark.extended
def test_cleanup_ends_the_tasks_of_an_old_warden(cluster, release):
    (agent,) = cluster.agents
    with live.remote_scheduler(cluster, release.python) as scheduler:
        pid = scheduler.launch("doomed", "a", "exec sleep 600")["pid"]
        warden = psutil.Process(pid).ppid()
        assert agent.stop() == 0
        cleaned = clean_up(agent.work_dir, "cleanup", "--isolation", "posix")
        assert cleaned.returncode == 0, cleaned.stderr
        until(lambda: gone(pid) and gone(warden))
        start_current(agent)
