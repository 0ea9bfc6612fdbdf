"""CPU loans on a real agent without cgroups."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.kit.agent.loans import LendingHost, LoanContract, lending_host


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[LendingHost]:
    async with lending_host(tmp_path) as made:
        yield made


class TestSignals(LoanContract):
    pass
