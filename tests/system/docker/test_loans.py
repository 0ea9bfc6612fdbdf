"""CPU loans of Docker containers on a real agent."""

from collections.abc import AsyncIterator

import pytest

from tests.kit.agent.docker_tasks import container_info
from tests.kit.agent.dockerd import NEEDS
from tests.kit.agent.fake_master import eventually
from tests.kit.agent.loans import LendingHost, LoanContract, lending_host, weight_of

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture
async def host(dockerd, tmp_path) -> AsyncIterator[LendingHost]:
    async with lending_host(tmp_path, dockerd.flags, container_info()) as made:
        yield made


class TestDocker(LoanContract):
    @pytest.fixture
    def freeze(self, dockerd):
        return lambda _: dockerd.client.pause(*dockerd.ids(agent_id="A1"))


async def test_container_keeps_a_fifth_of_its_weight_until_the_loan_ends(host):
    await host.start_busy()
    before = weight_of(host.pid)
    await host.lend()
    await eventually(lambda: weight_of(host.pid) == 0.2)
    host.master.pause("t", 0)
    await eventually(lambda: weight_of(host.pid) == before)
