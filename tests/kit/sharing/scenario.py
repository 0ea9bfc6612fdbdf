"""The description of a cluster, its policies, its workload and the events that disturb it."""

import math
from dataclasses import dataclass, fields, is_dataclass

from tests.kit.sharing.sizes import NOTHING, UNLIMITED

HOUR_S = 3600


@dataclass(frozen=True)
class Role:
    """A role's policy. Under a plan, `weight` is its ratio and `guarantee` is what it owns.

    Attributes:
        hosts: The numbers of the agents that it owns under a plan, instead of a quantity.
    """

    name: str
    weight: int = 1
    guarantee: tuple = NOTHING
    limit: tuple = UNLIMITED
    lend: bool = False
    borrow: bool = False
    hosts: tuple = ()


@dataclass(frozen=True)
class Plan:
    """The settings of a resource plan, apart from those of its consumers."""

    delay_s: int = 5
    grace_s: int = 30
    slots: bool = False


@dataclass(frozen=True)
class Job:
    """A number of equal tasks that one user submits, and that may all run at once.

    Attributes:
        run_s: The run times, which the tasks take in turn. All members of a gang take the first.
        scheduler: "offers", "transactions", "no-needs" (offers, without declared needs) or "jobs",
            the real job scheduler. With the first three, each job is a framework.
        repeats: Whether a finished task is replaced, so that the demand stays constant.
        min_ready: If positive, the job is a service that must keep this many instances.
        hosts: The numbers of the agents that the job is pinned to.
        same: "require" or "prefer", if the members of a gang should run in one rack.
        surplus: Whether a model scheduler asks for the surplus of GPU agents, as jobs always do.
    """

    user: str
    count: int
    size: tuple = (1, 2, 0)
    role: str = "a"
    start_s: float = 0
    run_s: tuple = (math.inf,)
    limit_s: float = math.inf
    scheduler: str = "offers"
    repeats: bool = False
    gang: bool = False
    min_ready: int = 0
    priority: int = 0
    preemptible: bool = False
    hosts: tuple = ()
    pausable: bool = False
    same: str = ""
    surplus: bool = False
    interactive: bool = False

    @property
    def is_finite(self):
        return not self.repeats and max(self.run_s) < math.inf


@dataclass(frozen=True)
class Fault:
    """The loss of the agent with the number `host`, or else a master failover.

    Attributes:
        user: The user whose schedulers restart, and so come back after all others.
        spares_master: Whether only those schedulers restart.
    """

    at_s: float
    host: int | None = None
    user: str = ""
    spares_master: bool = False


@dataclass(frozen=True)
class Window:
    """An advance reservation for `role`, or else scheduled maintenance.

    Attributes:
        announced_s: When the operator books it.
        size: What is reserved on each of the hosts, or None for all of it.
        lead_s: For how long before a reservation tasks without a time limit are kept away.
    """

    hosts: tuple
    start_s: float
    end_s: float
    role: str = ""
    announced_s: float = 0
    size: tuple | None = None
    lead_s: float = 7 * 24 * HOUR_S

    def admits(self, role):
        return bool(self.role) and f"{role}/".startswith(f"{self.role}/")


@dataclass(frozen=True)
class Scenario:
    """The input of one run.

    Attributes:
        agents: The size of each agent. Their host names are h0, h1 and so on.
        length_s: The shortest duration. The run continues while finite jobs make progress.
        steady: Whether all tasks have one size and the demand is constant, so that the average
            usage must equal the shares.
        racks: The rack of each agent, or "" for one without.
        half_life_s: The master's `--usage-half-life`, or 0.
        fair_share_wait_s: The master's `--fair-share-wait`.
    """

    agents: tuple
    jobs: tuple
    roles: tuple = ()
    faults: tuple = ()
    plan: Plan | None = None
    length_s: float = 72 * HOUR_S
    steady: bool = False
    windows: tuple = ()
    racks: tuple = ()
    half_life_s: float = 0
    fair_share_wait_s: float = math.inf


def describe(item):
    """Format a scenario as Python source, without the fields that have their default values."""
    words = []
    for each in fields(item):
        value = getattr(item, each.name)
        if value == each.default:
            continue
        if isinstance(value, tuple) and value and is_dataclass(value[0]):
            text = "(\n" + "".join(f"        {describe(part)},\n" for part in value) + "    )"
        else:
            text = describe(value) if is_dataclass(value) else repr(value)
        words.append(f"{each.name}={text}")
    if isinstance(item, Scenario):
        return "Scenario(\n" + "".join(f"    {word},\n" for word in words) + ")"
    return f"{type(item).__name__}({', '.join(words)})"
