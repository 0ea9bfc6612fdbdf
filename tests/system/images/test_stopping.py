"""Stopping the tasks of jobs that run on runc."""

import pytest

from tests.kit.images import FLAGS, NEEDS
from tests.kit.registry import Registry
from tests.kit.stopping import STOPPED, StoppingContract, stopping_host
from tests.kit.templates import SidecarTemplateContract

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
    pass
