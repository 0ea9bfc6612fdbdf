"""CPU loans on a real agent without cgroups."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.kit.agent.fake_master import Event
from tests.kit.agent.loans import LendingHost, LoanContract, lending_host


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[LendingHost]:
    async with lending_host(tmp_path) as made:
        yield made


class TestSignals(LoanContract):
    pass


async def test_agent_outlasts_an_old_master_that_refuses_it_while_its_cpus_are_lent(host):
    await host.start_busy()
    await host.lend()
    master = host.master
    master.refusal = Event.Refused(code="conflict", message="overdrawn", final=True)
    master.hang_up()
    await master.registered(3)
    assert host.agent.process.poll() is None
