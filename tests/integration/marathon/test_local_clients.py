"""Unmodified Marathon clients against `mesos-py local`."""

import pytest

from tests.kit.cluster import LOOPBACK
from tests.kit.local import Local
from tests.kit.marathon import clients
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("busybox")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    # The apps listen only on the address that health checks use.
    with Local(
        tmp_path_factory.mktemp("marathon"), "--agent-flag", f"hostname={LOOPBACK}"
    ) as local:
        made = clients.Site([int((local.work_dir / "master.http-port").read_text())])
        made.deploy("scraped", "text")
        yield made


def test_python_client_creates_scales_and_deletes_an_app(site, lacking):
    clients.run_python_client(site, "life_cycle", lacking)


@pytest.mark.needs("prometheus")
def test_prometheus_scrapes_every_task(site, tmp_path):
    with clients.prometheus(site, tmp_path) as server:
        until(lambda: len(server.query('up{app="/scraped"} == 1')) == 2)


@clients.needs_traefik
def test_traefik_fails_no_request_during_a_rolling_update(site, tmp_path):
    with clients.traefik(site, tmp_path) as proxy:
        clients.assert_update_fails_no_request(site, proxy, "web")
    site.call("DELETE", "/v2/apps/web")
