"""Division of one machine's resources among the agents of `mesos-py local`."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.errors import InvalidValue
from mesos_py.host.capacity import capacity, own_cgroups
from mesos_py.http import jsonpb
from mesos_py.resources import Resources, agent_flag
from mesos_py.resources import ranges as rng
from mesos_py.resources.ranges import Ranges
from mesos_py.resources.reservation_keys import plain_name

# Lets each agent run tasks in parallel. Overcommitting is safe because the kernel shares cores.
MIN_CPUS: Final = 2
# Below the kernel's ephemeral port range, 32768-60999.
FIRST_PORT: Final = 20_000
LAST_PORT: Final = 31_999
MAX_PORTS_EACH: Final = 1_000
MIN_MEM_MB: Final = 64
MIN_DISK_MB: Final = 64


class Machine(NamedTuple):
    """The capacity of a machine that is available to tasks."""

    cpus: int
    mem_mb: int
    disk_mb: int


def this_machine(work_dir: Path) -> Machine:
    """Detect this machine's capacity, leaving some memory and disk for the system."""
    usable = capacity(own_cgroups())
    return Machine(
        cpus=max(int(usable.cpus), 1),
        mem_mb=_usable_memory(usable.mem_bytes >> 20),
        disk_mb=shutil.disk_usage(work_dir).free >> 21,
    )


def _usable_memory(mem_mb: int) -> int:
    # As in Mesos, leave 1 GB for the system, or half the memory of a small machine.
    return mem_mb - 1024 if mem_mb > 2048 else mem_mb // 2


def shares(machine: Machine, agents: int, text: str = "") -> list[str]:
    """Return the --resources value for each agent.

    Resources named in `text` apply to every agent, and an amount of 0 disables a resource. Other
    resources are split equally from `machine`, with at least MIN_CPUS cpus per agent. Ports are
    always split because the agents share one host. As on any agent, a reservation such as
    "cpus(web):1" turns off the default for that resource.

    Raises InvalidValue if `text` is invalid or there are fewer ports than agents.
    """
    absent, named = agent_flag.parse(text)
    specified = {*absent, *map(plain_name, named.names())}
    found = _equal_share(machine, agents)
    scalars = {name: amount for name, amount in found.scalars.items() if name not in specified}
    if "ports" not in specified:
        ranges = {**named.ranges, "ports": _default_ports(agents)}
    else:
        ranges = dict(named.ranges)
    each = Resources({**scalars, **named.scalars}, ranges, dict(named.sets))
    parts = with_own_ports(each, agents)
    if text.lstrip().startswith("["):
        # The text form cannot express everything that JSON can, such as refined reservations.
        return [_to_json(part, absent) for part in parts]
    zeros = [item.strip() for item in text.split(";") if agent_flag.parse(item)[0]]
    return [";".join([str(part), *zeros]) for part in parts]


def _to_json(resources: Resources, absent: set[str]) -> str:
    items = [jsonpb.as_object(each) for each in resources.to_proto()]
    items += [{"name": name, "type": "SCALAR", "scalar": {"value": 0}} for name in sorted(absent)]
    return json.dumps(items)


def _equal_share(machine: Machine, agents: int) -> Resources:
    count = max(agents, 1)
    return Resources.of(
        cpus=max(MIN_CPUS, machine.cpus // count),
        mem=max(MIN_MEM_MB, machine.mem_mb // count),
        disk=max(MIN_DISK_MB, machine.disk_mb // count),
    )


def _default_ports(agents: int) -> Ranges:
    return ((FIRST_PORT, min(LAST_PORT, FIRST_PORT + MAX_PORTS_EACH * max(agents, 1) - 1)),)


def with_own_ports(each: Resources, agents: int) -> list[Resources]:
    """Return one copy of `each` per agent, with the ports split into disjoint ranges.

    Each reservation's ports are split separately. Raises InvalidValue if there are fewer ports than
    agents.
    """
    ports = {key: spans for key, spans in each.ranges.items() if plain_name(key) == "ports"}
    divided = {key: _split_ranges(key, spans, agents) for key, spans in ports.items()}
    return [
        Resources(
            dict(each.scalars),
            {**each.ranges, **{key: parts[number] for key, parts in divided.items()}},
            dict(each.sets),
        )
        for number in range(agents)
    ]


def _split_ranges(key: str, spans: Ranges, agents: int) -> list[Ranges]:
    count = rng.count(spans) // max(agents, 1)
    if agents and not count:
        raise InvalidValue(
            "agents", agents, f"only {rng.count(spans)} {key} are available to split among them"
        )
    numbers = rng.numbers(spans)
    return [
        rng.normalised([(n, n) for n in (next(numbers) for _ in range(count))])
        for _ in range(agents)
    ]
