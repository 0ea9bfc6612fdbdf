"""The host names of services in containers that run on runc."""

import pytest

from tests.kit.images import FLAGS, NEEDS
from tests.kit.registry import Registry
from tests.kit.service_names import NameContract, serve, start_client
from tests.kit.stopping import stopping_host
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture
def host(tmp_path):
    with Registry() as registry:
        with stopping_host(tmp_path, {"image": registry.push("base")}, FLAGS) as made:
            yield made


class TestRunc(NameContract):
    def test_running_container_learns_a_new_service_also_after_an_agent_restart(self, host):
        task = start_client(host, "shop/client", "web")
        host.cluster.agents[0].kill()
        host.cluster.agents[0].start()

        serve(host, "shop/web", "hello")

        until(lambda: "hello" in host.output(task))
        assert host.status("shop/client")["ended"] == []
