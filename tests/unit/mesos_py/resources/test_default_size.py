"""The default memory of a task, which must not keep any task from starting."""

import random

import pytest

from mesos_py.resources import Resources
from mesos_py.resources.default_size import Bound, agent_bounds, default_size


def mem_of(cpus, *agents, role="*", bounds=(), **options):
    found = [each for text in agents for each in agent_bounds(Resources.parse_reserved(text), "")]
    return default_size([*found, *bounds], role, cpus, **options)["mem"]


@pytest.mark.parametrize(
    ("cpus", "agents", "mem"),
    [
        (4, ["cpus:16;mem:65536"], 8192),
        (2, ["cpus:8;mem:1000000"], 8192),
        (0.01, ["cpus:16;mem:65536"], 128),
        (1, ["cpus:16;mem:65536", "cpus:2;mem:2048"], 512),
        (4, ["cpus:16;mem:65536", "cpus:2;mem:2048"], 8192),
        (1, ["cpus:64;mem:1024"], 128),
        (1, ["cpus:1;mem:100"], 100),
        (1, ["cpus:4;mem:2048;mem(db):60000"], 256),
        (1, [], 128),
    ],
)
def test_memory_follows_the_cpus_and_the_smallest_agent_that_fits(cpus, agents, mem):
    assert mem_of(cpus, *agents) == mem


@pytest.mark.parametrize("is_guarantee", [False, True])
@pytest.mark.parametrize(("amounts", "mem"), [("cpus:8;mem:4096", 512), ("mem:4096", 256)])
def test_memory_stays_within_the_own_roles_policy(amounts, mem, is_guarantee):
    bounds = [Bound(Resources.parse(amounts).scalars, role="lab", is_guarantee=is_guarantee)]
    sizes = [mem_of(1, "cpus:16;mem:65536", role=r, bounds=bounds) for r in ("lab/a", "other")]
    assert sizes == [mem, 2048]


def test_higher_minimum_yields_to_a_small_agent():
    agents = "cpus:8;mem:4096", "cpus:2;mem:512"
    assert [mem_of(1, each, least_mb=1024) for each in agents] == [1024, 512]


def test_every_agent_runs_as_many_tasks_as_with_128_mb_even_if_all_cpus_are_lent():
    dice = random.Random(1)
    for _ in range(300):
        agents = [(dice.randint(1, 64), int(2 ** dice.uniform(6, 19))) for _ in range(3)]
        cpus = dice.choice([0.1, 0.5, 1, 2, 7])
        mem = mem_of(cpus, *(f"cpus:{n};mem:{mb}" for n, mb in agents))
        for n, mb in agents:
            if n >= cpus:
                assert mb // mem >= max(1, min(2 * int(n / cpus), mb // 128))
