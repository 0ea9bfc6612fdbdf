"""Pages that are open while the leading master dies."""

import pytest
from playwright.sync_api import expect

from tests.kit.console_command import console_command
from tests.kit.local import MESOS_PY, environment
from tests.kit.masters import MastersWithPortFiles

pytestmark = pytest.mark.needs("chromium", "java")

ROUTE = "agents?q=gpu"
OUT_OF_DATE = "The data below may be out of date"


def wait_for_two_polls(tab):
    """Wait until the page has handled a whole poll, and has had the time to react to it."""
    for _ in range(2):
        tab.page.wait_for_event("request", lambda each: each.url.endswith("/api/session"))


def test_open_pages_are_marked_out_of_date_and_then_follow_the_new_leader(connect, tmp_path):
    with MastersWithPortFiles(tmp_path, hostname="127.0.0.1") as cluster:
        old = cluster.leader()
        cluster.start_agent("gpu1", registration_backoff="100ms")
        direct, proxied = connect(cluster.http_port(old)), connect(0)
        with console_command(MESOS_PY, environment(cluster.address)) as proxied.origin:
            for tab in (direct, proxied):
                tab.open(ROUTE).shows("gpu1")

            # Without ZooKeeper there is no election, and the standbys first name the dead leader.
            cluster.zookeeper.pause()
            old.kill()
            for tab in (direct, proxied):
                tab.shows(OUT_OF_DATE, "gpu1")
            wait_for_two_polls(direct)
            direct.shows(OUT_OF_DATE, "gpu1")
            cluster.zookeeper.cont()

            new = cluster.wait_for_leader(other_than=old)
            cluster.start_agent("gpu2")
            direct.origin = f"http://127.0.0.1:{cluster.http_port(new)}"
            for tab in (direct, proxied):
                tab.shows("gpu1", "gpu2")
                expect(tab.main).not_to_contain_text(OUT_OF_DATE)
                expect(tab.page).to_have_url(f"{tab.origin}/ui/#/{ROUTE}")

        # The masters' own addresses are no substitute for the command, which holds the login.
        proxied.shows("mesos-py console is not responding", OUT_OF_DATE, "gpu2")
        wait_for_two_polls(proxied)
        assert proxied.page.url == f"{proxied.origin}/ui/#/{ROUTE}"
