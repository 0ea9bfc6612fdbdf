"""Temporary holds on an agent for a job whose tasks are larger than the freed resources."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.kit.mapreduce.core import Shell, job_id, options, spec, splits

pytestmark = pytest.mark.long

SMALL, LARGE, OTHER = 1, 2, 3


class Beside:
    """A job of many one-second maps, each a quarter of an agent, and a job of one large map."""

    def __init__(self, agents: int = 2, large_mb: int = 1000, **changes: object) -> None:
        self.shell = Shell(options(**changes))
        for n in range(agents):
            self.shell.agent(f"a{n}")
        self.shell.submit(spec(SMALL, 0, **needs(250)), splits(2000))
        self.shell.offer()
        self.large(LARGE, large_mb)

    def large(self, number: int, mem_mb: int, **conf: str) -> None:
        self.shell.submit(spec(number, 0, **needs(mem_mb), **conf), splits(1))

    def go_on(self, seconds: int, until: Callable[[], object] = lambda: False) -> int | None:
        """Finish the oldest small map each second, and return the seconds until `until` holds."""
        shell = self.shell
        for second in range(1, seconds + 1):
            small = [name for name in shell.running() if f"_{SMALL:04}_" in name]
            shell.finish(*small[:1])
            shell.commit()
            shell.tick(1)
            shell.offer()
            if until():
                return second
        return None

    def runs(self, number: int = LARGE) -> bool:
        return any(f"_{number:04}_" in name for name in self.shell.running())

    def idle_mb(self) -> float:
        free = [agent.free.scalars.get("mem", 0) for agent in self.shell.agents.values()]
        return sum(free) / 1000


def needs(mem_mb: int) -> dict[str, str]:
    return {"mapreduce__map__memory__mb": str(mem_mb), "mapreduce__map__cpu__vcores": "0.1"}


def test_large_task_starved_by_small_ones_starts_once_an_agent_is_set_aside_for_it():
    made = Beside(hold_after_s=30.0)
    after_s = made.go_on(200, made.runs)
    # The hold delay, then at most four small maps on each agent in turn.
    assert after_s is not None
    assert 30 < after_s <= 40
    # The hold is over: the rest of the agent, and whatever is freed later, is open to all jobs.
    made.shell.finish(*[name for name in made.shell.running() if "_0002_" in name])
    made.shell.commit()
    made.shell.offer()
    assert made.idle_mb() == 48


def test_large_task_starves_behind_small_ones_if_no_agent_is_set_aside_for_it():
    made = Beside(hold_after_s=1e9)
    assert made.go_on(200, made.runs) is None


def test_only_one_agent_at_a_time_is_set_aside_for_large_tasks():
    made = Beside(agents=4)
    made.large(OTHER, 1000)
    idle = []

    def look() -> bool:
        idle.append(made.idle_mb())
        return made.runs()

    made.go_on(200, look)
    # On each other agent, only the remainder beside four small maps and a worker is idle.
    assert max(idle[:-1]) < 1024 + 3 * 24
    assert not made.runs(OTHER)
    made.shell.finish(*[name for name in made.shell.running() if "_0002_" in name])
    made.shell.commit()
    assert made.go_on(100, lambda: made.runs(OTHER)) is not None


def test_no_agent_is_set_aside_for_a_task_that_fits_no_agent():
    made = Beside(large_mb=2000)
    idle = []
    made.go_on(200, lambda: idle.append(made.idle_mb()))
    assert max(idle) == 48


def test_agent_set_aside_for_a_large_task_is_released_after_a_timeout():
    made = Beside(agents=1, hold_after_s=30.0, hold_s=20.0)
    shell = made.shell
    oldest = shell.running()[0]
    idle = []
    for _ in range(80):
        small = [name for name in shell.running() if name != oldest and "_0001_" in name]
        shell.finish(*small[:1])
        shell.commit()
        shell.tick(1)
        shell.offer()
        idle.append(made.idle_mb() > 500)
        assert not made.runs()
    # One small map never ends. The agent is held from 31 s to 51 s, and again from 82 s.
    assert idle.index(True) in range(31, 36)
    assert not any(idle[51:80])


def test_no_agent_is_set_aside_for_a_job_that_only_waits_for_locality():
    made = Beside(large_mb=2000)
    choosy = spec(OTHER, 0, mesos__locality__wait__host="3600", **needs(250))
    made.shell.submit(choosy, splits(1, [("elsewhere",)]))
    idle = []
    made.go_on(100, lambda: idle.append(made.idle_mb()))
    assert max(idle) == 48


def test_killing_a_job_releases_the_agent_set_aside_for_its_tasks():
    made = Beside(agents=1)
    made.go_on(33)
    assert made.idle_mb() > 500
    made.shell.core.kill(job_id(LARGE), "not wanted", made.shell.now_s)
    made.shell.drain()
    made.go_on(2)
    assert made.idle_mb() == 24


def test_lost_agent_that_was_set_aside_for_a_large_task_is_replaced_by_another():
    made = Beside()
    made.go_on(32)
    why = made.shell.core.view(job_id(LARGE)).waiting_for
    assert why.endswith(", which is held for this job")
    kept = next(name for name in made.shell.agents if f"resources on {name}." in why)
    made.shell.lose_agent(kept)
    assert made.go_on(20, made.runs) is not None


def test_priority_order_sets_no_agent_aside_for_a_later_job_of_equal_priority():
    made = Beside(order="priority")
    made.large(OTHER, 1000, mapreduce__job__priority="high")
    after_s = made.go_on(200, lambda: made.runs(OTHER))
    assert after_s is not None
    assert after_s <= 45
    # The other large job has the small job's priority and was submitted after it.
    made.shell.finish(*[name for name in made.shell.running() if "_0003_" in name])
    made.shell.commit()
    assert made.go_on(200, made.runs) is None


def test_large_task_is_not_starved_when_all_small_tasks_end_together():
    made = Beside(agents=1)
    shell = made.shell
    for _ in range(40):
        if made.runs():
            break
        shell.finish(*shell.running())
        shell.commit()
        shell.tick(1)
        shell.offer_all()
    assert made.runs()
