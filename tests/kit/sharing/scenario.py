"""The description of a cluster, its policies, its workload and the events that disturb it."""

import math
from dataclasses import dataclass, field, fields

from tests.kit.sharing import sizes
from tests.kit.sharing.sizes import NOTHING, UNLIMITED


@dataclass(frozen=True)
class Agent:
    """An agent with `size` unreserved, and `reserved` in addition for the role `reserved_for`."""

    host: str
    size: tuple
    rack: str
    reserved: tuple = NOTHING
    reserved_for: str = ""


@dataclass(frozen=True)
class Policy:
    """A role's settings. Under a plan, `weight` is its ratio and `guarantee` what it owns."""

    role: str
    weight: int = 1
    priority: int = 0
    guarantee: tuple = NOTHING
    limit: tuple = UNLIMITED
    dedicated: tuple = ()
    lend: bool = False
    borrow: bool = False


@dataclass(frozen=True)
class Plan:
    """The settings of a resource plan, apart from those of its consumers.

    Attributes:
        slot: The size of a slot, or empty to count resources.
        second_group: The hosts outside the default group.
        paced: Whether `deadband` and `max_reclaim_per_round` keep their defaults.
    """

    slot: str
    delay_s: int
    grace_s: int
    second_group: tuple = ()
    paced: bool = False
    reclaim_on: str = "hungry"


@dataclass(frozen=True)
class Job:
    """A number of equal tasks that should run at the same time.

    Attributes:
        run_s: The run times, which the tasks take in turn. A gang uses the first.
        repeats: Whether a finished task is replaced.
        rigid: Whether a gang kills its other tasks when it loses one.
        agent: The host whose agent ID the tasks are tied to.
    """

    size: tuple
    count: int
    start_s: float = 0.0
    run_s: tuple = (math.inf,)
    limit_s: float = math.inf
    repeats: bool = False
    gang: bool = False
    per_agent: int = 0
    rigid: bool = False
    hosts: tuple = ()
    avoid: tuple = ()
    rack: str = ""
    agent: str = ""


@dataclass(frozen=True)
class Framework:
    """A model scheduler and its jobs.

    Attributes:
        kind: A key of `schedulers.KINDS`.
        rack: The rack that its offer constraints require.
        split_needs: Whether running and waiting tasks are separate needs even for one job.
        suppresses: Whether it suppresses offers while all of its tasks run.
        refuse_scraps_s: Its decline filter for offers that are too small for any of its tasks.
        keep_s: How long it keeps offers that are too small for its gang. The promise covers
            only frameworks that answer within the offer timeout.
    """

    name: str
    role: str
    kind: str
    jobs: tuple = field(metadata={"nested": True})
    gpu_capable: bool = False
    rack: str = ""
    split_needs: bool = False
    suppresses: bool = True
    refuse_scraps_s: float = 5.0
    keep_s: float = 0.0
    leave_s: float = math.inf


@dataclass(frozen=True)
class Event:
    """A "drain" or "reactivate" of a host, or a "failover" of the master."""

    at_s: float
    kind: str
    host: str = ""


@dataclass(frozen=True)
class Scenario:
    """The input of one run. A killed task takes `exit_s` to exit."""

    seed: int
    allocator: str
    length_s: int
    agents: tuple = field(metadata={"nested": True})
    frameworks: tuple = field(metadata={"nested": True})
    policies: tuple = field(default=(), metadata={"nested": True})
    events: tuple = field(default=(), metadata={"nested": True})
    plan: Plan | None = None
    exit_s: float = 0.0


def describe(item, indent=""):
    """Format a scenario or a part of it, without the fields that have their default values."""
    words, lines = [], []
    for each in fields(item):
        value = getattr(item, each.name)
        if each.metadata.get("nested"):
            lines += [describe(part, indent + "  ") for part in value]
        elif isinstance(value, Plan):
            lines.append(describe(value, indent + "  "))
        elif value != each.default:
            is_amount = each.name in ("size", "reserved", "guarantee", "limit")
            words.append(f"{each.name}={sizes.text(value) if is_amount else value}")
    return "\n".join([f"{indent}{type(item).__name__} {' '.join(words)}", *lines])


def is_under(name, ancestor):
    """Return whether a role is `ancestor` or one of its descendants."""
    return name == ancestor or name.startswith(ancestor + "/")
