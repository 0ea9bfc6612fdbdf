"""Operator calls do linear work. Work is counted in executed lines, not timed."""

import sys

import pytest

from master.api.metrics.role_metrics import share_families
from master.api.v0.pages import Pages
from mesos_py.resources.reservation_keys import Reservation
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.operator_service import Scene
from tests.kit.master.operators import machine, window
from tests.kit.master.reserving import amount, volume
from tests.unit.master.api.v0.test_pages import ABOUT, AS_JSON


class LineCounter:
    def __init__(self):
        self.counts = {}

    async def run(self, name, work):
        self.counts[name] = 0

        def trace(*_):
            self.counts[name] += 1
            return trace

        previous = sys.gettrace()
        sys.settrace(trace)
        try:
            await work
        finally:
            sys.settrace(previous)


def calls(size, agent_id, framework_id):
    """Yield (type, arguments) of calls that each name `size` things, then of the listings."""
    numbers = range(size)
    weights = [{"role": f"r{n}", "weight": n + 1} for n in numbers]
    limits = [{"role": f"r{n}", "limits": {"cpus": pb.Value.Scalar(value=2)}} for n in numbers]
    owners = [{"role": f"own{n}", "policy": {"agents": [f"h{n}"]}} for n in numbers]
    # Before the rules: a simulated cycle checks every excluded framework on every free agent.
    yield "EXPLAIN", {"framework_id": {"value": framework_id}}
    yield "UPDATE_WEIGHTS", {"weight_infos": weights}
    yield "UPDATE_QUOTA", {"quota_configs": limits}
    yield "UPDATE_ROLES", {"changes": owners}
    stacks = [(Reservation(f"r{n}", "dynamic"),) for n in numbers]
    disks = [amount(stack, disk=1).to_proto()[0] for stack in stacks]
    volumes = [volume(stack, 1, f"v{n}").to_proto()[0] for n, stack in enumerate(stacks)]
    where = {"agent_id": {"value": agent_id}}
    yield "RESERVE_RESOURCES", {**where, "resources": disks}
    yield "CREATE_VOLUMES", {**where, "volumes": volumes}
    machines = [machine(f"h{n}") for n in numbers]
    yield "UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {"windows": list(map(window, machines))}}
    for listing in ("ROLES", "WEIGHTS", "QUOTA", "STATE", "METRICS", "MAINTENANCE_STATUS"):
        yield f"GET_{listing}", None
    yield "DESTROY_VOLUMES", {**where, "volumes": volumes}
    yield "UNRESERVE_RESOURCES", {**where, "resources": disks}
    later = [window(each, start_s=3e9) for each in machines]
    yield "UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {"windows": later}}
    yield "START_MAINTENANCE", {"machines": machines}
    yield "STOP_MAINTENANCE", {"machines": machines}


async def measure(size):
    """Count the work of each call with `size` agents, frameworks, roles and offers."""
    scene, counter = Scene(), LineCounter()
    world = scene.world
    frameworks = [world.framework(role=f"r{n}") for n in range(size)]
    for n in range(size):
        world.agent(f"h{n}", "cpus:4;mem:4096")
    for framework in frameworks:
        framework.start("t")
    large = world.agent("large", "cpus:1;disk:10000")
    pages = Pages(lambda: world.cluster, lambda: ABOUT, AS_JSON)

    async def metrics():
        share_families(world.cluster)

    for name, arguments in calls(size, large.id, frameworks[0].id):
        if name == "START_MAINTENANCE":
            # The protocol tells every framework about every lost agent.
            for framework in frameworks[1:]:
                world.core.teardown(framework.id, world.clock.now())
        world.settle()
        fields = {name.lower(): arguments} if arguments else {}
        await counter.run(name, scene.ask(name, **fields))
        if name == "GET_STATE":
            for page in (pages.state, pages.state_summary, pages.slaves, pages.roles, metrics):
                await counter.run(page.__name__, page())
    scene.shell.stop()
    return counter.counts


@pytest.mark.long
@pytest.mark.extended
async def test_operator_call_cost_grows_linearly_with_cluster_size():
    small, large = await measure(40), await measure(160)
    ratios = {name: round(large[name] / small[name], 1) for name in small}
    assert {name: ratio for name, ratio in ratios.items() if ratio > 5} == {}
