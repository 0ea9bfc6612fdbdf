"""Network usage reports in clusters that mix 0.1.0 with the current code."""

import pytest

from mesos_py import FrameworkInfo, Scheduler, SchedulerDriver
from tests.compat import live
from tests.kit.cluster import Cluster
from tests.kit.waiting import until

# Later releases have network reports.
pytestmark = [pytest.mark.extended, pytest.mark.parametrize("version", ["0.1.0"])]


def test_new_agent_sends_no_network_reports_to_an_old_master(tmp_path, release):
    cluster = Cluster(tmp_path)
    live.use_python(cluster.master, release.python)
    with cluster:
        agent = cluster.start_agent(network_sample_interval="10ms")
        until(lambda: "measuring network usage" in agent.log)
        assert agent.stop() == 0
        assert "agent-call-unknown" not in cluster.master.log
        assert "not connected to a master" not in agent.log


def test_old_agent_shows_no_network_usage_in_the_cell_view(tmp_path, release):
    with Cluster(tmp_path) as cluster:
        live.use_python(cluster.agent("old"), release.python).start()
        cluster.start_agent("new", network_sample_interval="10ms")
        driver = SchedulerDriver(Scheduler(), FrameworkInfo(name="watcher"), cluster.address)
        driver.watch_cell()

        def usage():
            return {agent.hostname: agent.network for agent in driver.cell() or ()}

        driver.start()
        try:
            until(lambda: usage().get("new"))
            assert usage()["old"] is None
        finally:
            driver.stop()
            driver.join()
