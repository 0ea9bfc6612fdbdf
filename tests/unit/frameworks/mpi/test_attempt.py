"""Detection of a lost agent by probing it."""

import asyncio

import pytest

from frameworks.mpi.attempt import wait_for_agent_loss
from frameworks.mpi.core.job import Host, Job


@pytest.mark.parametrize(
    ("responses", "launcher_fails_during", "lost_at"),
    [
        pytest.param("ynnnnn", 0, 1, id="launcher fails during a successful probe"),
        pytest.param("yynnnn", 0, 2, id="dying agent responds once more"),
        pytest.param("nynnnn", 1, 2, id="first probe times out"),
        pytest.param("y" + "n" * 20, None, 4, id="agent timeout"),
        pytest.param("ynnynny", None, None, id="short outages"),
        pytest.param("n" * 20, 3, None, id="never reachable"),
    ],
)
async def test_agent_is_declared_lost_only_after_enough_failed_probes(
    responses, launcher_fails_during, lost_at
):
    job = Job([Host("A", "a", "t", 1)], start_timeout_s=60, now_s=0)
    probe_now = asyncio.Event()
    second = -1

    async def probe():
        nonlocal second
        second += 1
        if second == len(responses):
            raise EOFError
        if second == launcher_fails_during:
            job.on_launcher_exit(255, second)
        probe_now.set()  # Skip the interval.
        return responses[second] == "y"

    try:
        await wait_for_agent_loss(probe, job, probe_now, lambda: second)
    except EOFError:
        assert lost_at is None
    else:
        assert second == lost_at
