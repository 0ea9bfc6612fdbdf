"""The samples behind the overview's charts."""

from master.console import history
from master.console.cache import Pacer
from master.core.state.records import Device
from tests.kit.master.core import World


def test_console_chart_history_is_bounded_and_averaged_over_longer_time_ranges():
    recorded = history.History()
    for number in range(1000):
        recorded.add(dict.fromkeys(history.SERIES, number) | {"cpus_used": None})
    assert recorded.series("15m")["tasks"] == list(range(820, 1000))
    hour = recorded.series("1h")
    assert (len(hour["tasks"]), hour["tasks"][-2:]) == (240, [995, 998])
    assert set(hour["cpus_used"]) == {None}


async def test_console_history_does_not_count_offers_as_allocated():
    world = World()
    world.agent()
    framework = world.framework()
    framework.launch(framework.offers()[0], world.task("t"))
    assert framework.offers()
    sample = await history.measure(world.cluster, 0.0, Pacer())
    assert [sample[f"cpus_{kind}"] for kind in ("total", "allocated", "used")] == [4, 1, None]


async def test_console_history_counts_gpus_by_their_utilization_only_if_it_is_known():
    world = World()
    agent = world.cluster.agents[world.agent(resources="cpus:4;mem:1024;gpus:3").id]
    for readings, used in (([None] * 3, None), ([100, 50, None], 1.5)):
        agent.devices = [Device("gpus", "", "", True, False, utilization=n) for n in readings]
        sample = await history.measure(world.cluster, 0.0, Pacer())
        assert (sample["gpus_total"], sample["gpus_used"]) == (3, used)
