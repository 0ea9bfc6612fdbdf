"""Stopping the tasks of jobs that run on runc."""

import pytest

from tests.kit.images import FLAGS, NEEDS
from tests.kit.registry import Registry
from tests.kit.stopping import STOPPED, StoppingContract, stopping_host
from tests.kit.templates import FIXED_PORT, SidecarTemplateContract, apply, deploy
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture
def registry():
    with Registry() as made:
        yield made


@pytest.fixture
def host(tmp_path, registry):
    with stopping_host(tmp_path, {"image": registry.push("base")}, FLAGS) as made:
        yield made


class TestRunc(StoppingContract):
    def test_stopsignal_of_the_image_applies_unless_the_job_chooses_a_signal(self, host, registry):
        image = registry.push("usr2", config={"StopSignal": "SIGUSR2"})
        for name, handled, chosen in (("default", "USR2", None), ("chosen", "HUP", "HUP")):
            task = host.start(name, handled, image=image, kill_signal=chosen)
            host.cli("job", "stop", name)
            assert host.output_at_end(task) == STOPPED


class TestTemplateSignals(SidecarTemplateContract):
    def test_successor_needs_no_registry_once_the_old_instance_stops(self, host):
        deploy(host, **FIXED_PORT | {"drain": "3s"})
        with Registry() as other:
            main, side = (other.push(n, config={"Env": [f"N={n}"]}) for n in ("main", "side"))
            sidecars = [{"name": "side", "image": side, "command": "exec sleep 1000"}]
            update = {"stable_for": "0s", "failures": 1}
            apply(host, "app", image=main, sidecars=sidecars, update=update, **FIXED_PORT)
            until(lambda: host.status("app")["ended"] or not host.status("app")["ready"])

        until(lambda: host.status("app")["update"]["state"] == "complete")
