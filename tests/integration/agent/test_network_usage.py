"""Traffic on an agent's host shows up in a scheduler's view of the cell."""

import socket

from mesos_py import FrameworkInfo, Scheduler, SchedulerDriver
from tests.kit.cluster import Cluster
from tests.kit.waiting import until


def test_agent_network_traffic_appears_in_the_schedulers_cell_view(tmp_path):
    with Cluster(tmp_path) as cluster, socket.socket(type=socket.SOCK_DGRAM) as sink:
        sink.bind(("127.0.0.1", 0))
        cluster.start_agent(
            "on", network_interface="lo", network_sample_interval="100ms", network_speed="100"
        )
        cluster.start_agent("off", network_sample_interval="0")
        driver = SchedulerDriver(Scheduler(), FrameworkInfo(name="watcher"), cluster.address)
        driver.set_needs_offers(False)
        driver.watch_cell()

        def usage():
            return {agent.hostname: agent.network for agent in driver.cell() or ()}

        def traffic_is_reported():
            for _ in range(50):
                sink.sendto(bytes(60_000), sink.getsockname())
            found = usage().get("on")
            return (
                found and min(found.received_mbps, found.sent_mbps) > 20 and found.speed_mbps == 100
            )

        driver.start()
        try:
            until(lambda: usage().get("on"))
            until(traffic_is_reported)
            assert usage()["off"] is None
        finally:
            driver.stop()
            driver.join()
