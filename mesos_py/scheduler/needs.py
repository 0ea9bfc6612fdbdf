"""Types for declaring resource needs and interpreting revocation requests."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue
from mesos_py.model.task_units import check_priority
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import InverseOffer, Request, TaskInfo

# The master's limits for one REQUEST, counting needs and waiting work together.
MAX_NEEDS: Final = 1000
MAX_BYTES: Final = 1024 * 1024
# The shortest time limit that commands accept for a task.
MIN_TIME_LIMIT_S: Final = 0.001


@dataclass(frozen=True, slots=True)
class Need:
    """One part of a framework's demand, for `request_resources` and `state_waiting`.

    Attributes:
        name: Description of what the resources are for.
        resources: Size of one task, which must fit on a single agent.
        count: Number of tasks.
        role: One of the framework's roles. Defaults to its first role.
        agent_id: Required agent, or empty for any agent.
        mandatory: Whether the framework cannot run with less. It gets no offers until all of its
            mandatory needs can be met.
        hosts: Host names on which the tasks can run, or empty for all.
        attributes: Attributes that an agent must have, by name.
        avoid: Host names and agent ids on which the tasks cannot run.
        gang: Whether the tasks that are not running yet can only start together. Nothing is
            revoked for a part of a gang.
        per_agent: Maximum number of gang members on one agent, or 0 for no limit.
        max_task_s: The time limit of each task. It lets the tasks backfill resources that the
            master has booked for later, through offers with a `max_task_duration` or through
            transactions with a `max_completion_time`.
        priority: The rank among the user's own work in the role, highest first. Give the tasks the
            same priority with `UnitLabels`.
        service: Whether the tasks are instances of a service, which come before the user's batch
            work of equal priority.
        preemptible: Whether the tasks will have a low `revocation_cost`. Such tasks share resources
            with the user's other frameworks, instead of being served oldest first.
        surge: Whether the tasks replace service instances that still run or have just ended. Within
            the user's fair share, such tasks may take free resources that other work has booked.
        same: An attribute, such as "rack", for which all agents of a gang must have one value.
        same_is_preferred: Whether the gang starts on any agents rather than wait to satisfy `same`.
        gpu_model: The model that the tasks require on an agent with several GPU models.
        interactive: Whether the tasks start before the user's waiting batch work of equal priority.
        queued_s: The Unix time that orders the tasks among the user's own waiting work of equal
            priority, earliest first. Defaults to the time at which the master first sees them wait.
        submitted_s: The Unix time at which the tasks were submitted. Among users who hold equally
            much, the earliest goes first, also after a restart of the master or the scheduler.
        example: One of the tasks, without IDs or resources. The master refuses the needs if it
            would refuse this task, so that nothing is preempted in vain.
    """

    name: str
    resources: Resources
    count: int = 1
    role: str = ""
    agent_id: str = ""
    mandatory: bool = False
    hosts: Collection[str] = ()
    attributes: Mapping[str, str] = field(default_factory=dict, hash=False)
    avoid: Collection[str] = ()
    gang: bool = False
    per_agent: int = 0
    max_task_s: float | None = None
    priority: int = 0
    service: bool = False
    preemptible: bool = False
    surge: bool = False
    same: str = ""
    same_is_preferred: bool = False
    interactive: bool = False
    queued_s: float | None = None
    example: TaskInfo | None = field(default=None, compare=False, repr=False)
    submitted_s: float | None = None
    gpu_model: str = ""


def _unpickle(need: Need, state: list[Any]) -> None:
    """Unpickle a `Need`, with defaults for the fields that a stored pickle lacks."""
    Need.__init__(need, *state)


# Assign the method here, because `dataclass` would overwrite a `__setstate__` in the class body.
Need.__setstate__ = _unpickle  # type: ignore[attr-defined]

# The tuple form is (name, resources, count).
type NeedLike = Need | tuple[str, Resources, int]


def requests_of(needs: Iterable[NeedLike], *, waiting: bool = False) -> list[Request]:
    """Validate needs and convert them to protobuf. `waiting` marks them as diagnostic only."""
    requests = []
    for item in needs:
        need = item if isinstance(item, Need) else Need(*item)
        if type(need.count) is not int or not 0 < need.count < 2**32:
            raise InvalidValue("count", need.count, "must be a positive integer")
        if not waiting and not need.resources:
            raise InvalidValue("resources", "", f"need {need.name!r} must not be empty")
        request = Request(name=need.name, resources=need.resources.to_proto(), count=need.count)
        if need.role:
            request.role = need.role
        if need.agent_id:
            request.agent_id.value = check_id("agent_id", need.agent_id)
        if need.mandatory:
            request.mandatory = True
        if waiting:
            request.waiting = True
        if need.example is not None:
            request.example.CopyFrom(need.example)
        _add_class(request, need)
        _add_placement(request, need)
        _add_topology(request, need)
        requests.append(request)
    if len(requests) > MAX_NEEDS:
        raise InvalidValue("needs", len(requests), f"must be at most {MAX_NEEDS}")
    return requests


def _add_class(request: Request, need: Need) -> None:
    if check_priority("priority", need.priority):
        request.priority = need.priority
    if need.service:
        request.service = True
    if need.preemptible:
        request.preemptible = True
    if need.gpu_model:
        request.gpu_model = need.gpu_model
    if need.interactive:
        request.interactive = True
    if need.queued_s is not None:
        request.queued_at = _finite("queued_s", need.queued_s)
    if need.submitted_s is not None:
        request.submitted_at = _finite("submitted_s", need.submitted_s)
    if need.surge:
        if not need.service:
            raise InvalidValue("surge", need.surge, "applies only to a service")
        request.surge = True


def _is_name(value: object) -> bool:
    return isinstance(value, str) and bool(value)


def _add_placement(request: Request, need: Need) -> None:
    for name, given, names in (
        ("hosts", need.hosts, request.hosts),
        ("avoid", need.avoid, request.avoid),
    ):
        if isinstance(given, str) or not all(map(_is_name, given)):
            raise InvalidValue(name, given, "must be a list of non-empty names")
        names.extend(sorted(given))
    for key, value in need.attributes.items():
        if not _is_name(key) or not isinstance(value, str):
            raise InvalidValue(f"attributes.{key}", value, "must have a name and a text value")
        request.attributes[key] = value
    if type(need.per_agent) is not int or not 0 <= need.per_agent < 2**32:
        raise InvalidValue("per_agent", need.per_agent, "must be an integer of 0 or more")
    if need.per_agent and not need.gang:
        raise InvalidValue("per_agent", need.per_agent, "applies only to a gang")
    if need.gang:
        request.gang = True
    if need.per_agent:
        request.per_agent = need.per_agent
    if need.max_task_s is not None:
        if not 1e-9 <= need.max_task_s < 2**63 / 1e9:
            raise InvalidValue("max_task_s", need.max_task_s, "must be positive and finite")
        request.max_task_duration.nanoseconds = int(need.max_task_s * 1e9)


def _add_topology(request: Request, need: Need) -> None:
    if need.same != "" and not (_is_name(need.same) and need.gang):
        raise InvalidValue("same", need.same, "must name an attribute, and applies only to a gang")
    if need.same_is_preferred and not need.same:
        raise InvalidValue("same_is_preferred", need.same_is_preferred, "requires `same`")
    if need.same:
        request.same = need.same
    if need.same_is_preferred:
        request.same_is_preferred = True


@dataclass(frozen=True, slots=True)
class AskedBack:
    """A revocation request, decoded from an inverse offer by `asked_back`.

    Before the deadline, the framework may free the resources by ending any of its tasks in the role
    on that agent.

    Attributes:
        offer_id: Id of the inverse offer.
        agent_id: Agent on which resources must be freed.
        resources: Resources to free.
        task_ids: Tasks that are killed after the deadline, as far as still necessary.
        deadline_s: Deadline as a Unix timestamp.
        reason: Human-readable reason for the revocation.
        role: Role of the resources. Empty for a single-role framework.
    """

    offer_id: str
    agent_id: str
    resources: Resources
    task_ids: tuple[str, ...]
    deadline_s: float
    reason: str
    role: str = ""


def asked_back(offer: InverseOffer) -> AskedBack | None:
    """Return the revocation request in an inverse offer, or None if it concerns maintenance."""
    if not offer.HasField("revocation"):
        return None
    return AskedBack(
        offer.id.value,
        offer.agent_id.value,
        Resources.from_proto("inverse_offer.resources", offer.resources),
        tuple(item.value for item in offer.revocation.task_ids),
        offer.revocation.deadline.nanoseconds / 1e9,
        offer.revocation.reason,
        next((each.allocation_info.role for each in offer.resources), ""),
    )


__all__ = ["MAX_NEEDS", "AskedBack", "Need", "NeedLike", "asked_back", "requests_of"]


def _finite(name: str, value: float) -> float:
    if type(value) not in (int, float) or not math.isfinite(value):
        raise InvalidValue(name, value, "must be a finite number")
    return value
