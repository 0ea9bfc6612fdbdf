"""Stopping the tasks of jobs that run on Docker."""

import pytest

from tests.kit import networks
from tests.kit.agent.dockerd import IMAGE, NEEDS
from tests.kit.service_names import NameContract, serve, start_client
from tests.kit.stopping import STOPPED, StoppingContract, stopping_host
from tests.kit.templates import TemplateContract
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture
def host(tmp_path, dockerd):
    names = (each.removeprefix("--") for each in dockerd.flags[::2])
    flags = dict(zip(names, dockerd.flags[1::2], strict=True))
    with stopping_host(tmp_path, {"image": IMAGE}, flags) as made:
        yield made
        made.delete_jobs()
        until(lambda: not dockerd.client.containers(all=True))


class TestDocker(StoppingContract):
    def test_stopsignal_of_the_image_applies_unless_the_job_chooses_a_signal(self, host, dockerd):
        container = dockerd.client.create_container(IMAGE, "true")
        dockerd.client.commit(container, "usr2", "1", conf={"StopSignal": "SIGUSR2"})
        dockerd.client.remove_container(container)
        for name, handled, chosen in (("default", "USR2", None), ("chosen", "HUP", "HUP")):
            task = host.start(name, handled, image="usr2:1", kill_signal=chosen)
            host.cli("job", "stop", name)
            assert host.output_at_end(task) == STOPPED


@pytest.mark.extended
class TestTemplateSignals(TemplateContract):
    pass


@pytest.mark.extended
class TestServiceNames(NameContract):
    @pytest.fixture(autouse=True)
    def on_the_network_of_dockerd(self, dockerd):
        with dockerd.network() as namespace, networks.entered(namespace):
            yield

    def test_container_reaches_a_bridged_service(self, host):
        host.fields |= {"network": "bridge"}
        serve(host, "web", "hello")
        host.fields |= {"network": "host"}

        task = start_client(host, "client", "web")

        until(lambda: "hello" in host.output(task))
