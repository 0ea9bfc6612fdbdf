"""Delay scheduling in virtual time: the share of maps that run on a host with their input.

The cluster has 40 hosts of 2 slots, with each block on 3 hosts. Many small jobs run at once, the
case that strict fair ordering harms most (Zaharia et al., EuroSys 2010).
"""

from __future__ import annotations

import heapq
import random

import pytest

from frameworks.mapreduce.core.state.journal import Launched
from tests.kit.mapreduce.core import Shell, options, spec, splits

HOSTS = 40
JOBS = 25
MAPS = 16
TASK_S = 4.0


def locality(wait_s: float) -> tuple[float, float, float]:
    """Return the host-local share, the host- or rack-local share, and the makespan in seconds."""
    rng = random.Random(7)
    shell = Shell(options())
    names = [f"h{n}" for n in range(HOSTS)]
    for n, name in enumerate(names):
        shell.agent(name, rack=f"r{n % 5}")
    for number in range(1, JOBS + 1):
        places = [tuple(rng.sample(names, 3)) for _ in range(MAPS)]
        made = spec(
            number,
            0,
            mesos__locality__wait__host=str(wait_s),
            mesos__locality__wait__rack=str(wait_s),
        )
        shell.submit(made, splits(MAPS, places))
    _run(shell, rng)
    levels = [record.level for record in shell.records() if isinstance(record, Launched)]
    near = sum(level != "any" for level in levels)
    return levels.count("host") / len(levels), near / len(levels), shell.now_s - 1000.0


def _run(shell: Shell, rng: random.Random) -> None:
    """Finish attempts after their duration, and offer free resources every 0.1 s."""
    ends: list[tuple[float, str]] = []
    known = 0
    while known < JOBS * MAPS or ends:
        shell.offer()
        for attempt in shell.launched[known:]:
            heapq.heappush(ends, (shell.now_s + TASK_S * rng.uniform(0.8, 1.2), attempt))
        known = len(shell.launched)
        shell.tick(0.1)
        while ends and ends[0][0] <= shell.now_s:
            shell.finish(heapq.heappop(ends)[1])
        shell.commit()
        shell.complete()
        assert shell.now_s < 2000.0


@pytest.mark.long
@pytest.mark.extended
def test_short_locality_wait_makes_nearly_all_maps_data_local():
    without, near_without, took_without_s = locality(0.0)
    second, near_second, took_second_s = locality(1.0)
    five, near_five, _took_s = locality(5.0)
    assert without < 0.5
    assert second > 0.9
    assert five > 0.95
    assert near_without < near_second <= near_five
    # The wait adds negligible run time.
    assert took_second_s < 1.05 * took_without_s


@pytest.mark.parametrize("name", ["h0.example", "h0"])
def test_split_location_matches_a_hostname_or_an_agent_id(name):
    shell = Shell(options())
    shell.agent("h0")
    shell.submit(spec(reduces=0), splits(2, [("elsewhere",), (name,)]))
    shell.offer()
    assert shell.launched == ["attempt_1_0001_m_000001_0"]
    assert shell.core.tasks("job_1_0001")[1].attempts[0].locality == "host"


def test_job_waits_for_a_local_host_then_the_rack_then_runs_anywhere():
    shell = Shell(options())
    shell.agent("far", rack="r2", cpus=1.1)
    shell.agent("near", rack="r1", cpus=1.1)
    shell.agent("here", rack="r1", cpus=1.1)
    made = spec(reduces=0, mesos__locality__wait__host="1", mesos__locality__wait__rack="2")
    shell.submit(made, splits(4, [("here",)] * 4))
    shell.offer()
    # One map starts on the host with its input; the others wait for that host.
    assert set(shell.agent_of.values()) == {"here"}
    assert "a host that has the input" in shell.core.view("job_1_0001").waiting_for
    assert shell.agents["far"].refused_until_s == pytest.approx(shell.now_s + 1)
    shell.sleep(1)
    shell.offer()
    assert shell.agent_of["attempt_1_0001_m_000001_0"] == "near"
    # From now on, only the two-second rack wait applies.
    shell.offer_all()
    shell.sleep(1.9)
    shell.offer_all()
    assert len(shell.launched) == 2
    shell.sleep(0.2)
    shell.offer_all()
    assert shell.agent_of["attempt_1_0001_m_000002_0"] == "far"
    view = shell.core.view("job_1_0001").maps
    assert (view.on_host, view.on_rack, view.elsewhere) == (1, 1, 1)


def test_splits_without_locations_launch_without_a_locality_wait():
    shell = Shell(options())
    shell.agent("h0")
    shell.submit(spec(reduces=0), splits(2))
    shell.offer()
    assert len(shell.launched) == 2
    view = shell.core.view("job_1_0001").maps
    assert (view.on_host, view.on_rack, view.elsewhere) == (0, 0, 0)
    assert shell.core.tasks("job_1_0001")[0].attempts[0].locality == ""
