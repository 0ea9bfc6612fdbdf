"""The client's view of the agents, roles and calendar."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from frameworks.jobs.client.connection import Connection
from frameworks.jobs.protocol import Json
from mesos_py.election.leader_client import MAX_FILTER_IDS
from mesos_py.errors import InvalidValue
from mesos_py.model.job_calls import JOB_LABEL


@dataclass
class Agent:
    """An agent. Resources are scalar amounts by name, with `mem` and `disk` in MB.

    Attributes:
        state: "connected", "disconnected", "unreachable", or "expected" after a failover.
        active: Whether the agent takes new tasks.
        drain: The progress of a drain, such as "draining" or "drained".
        problems: The messages of the failing health checks, by check.
        used: The resources that the tasks of all roles hold.
        system: The part of `used` that is held by the system jobs that the caller may see.
        hidden: The part of `used` that is held by roles that the caller may not see.
        kept_for_gpus: What a job without GPUs cannot use while all GPUs are free.
        withheld_gpus: For each GPU that is withheld or missing, the reason.
    """

    id: str
    host: str
    state: str
    active: bool
    drain: str | None
    problems: Mapping[str, str]
    attributes: Mapping[str, str]
    total: Mapping[str, float]
    used: Mapping[str, float]
    system: Mapping[str, float]
    hidden: Mapping[str, float]
    kept_for_gpus: Mapping[str, float] | None = None
    withheld_gpus: tuple[str, ...] = ()

    def gpu_resource(self, model: str) -> str | None:
        """Return the agent's resource that serves a model or MIG profile, or None if none does."""
        from mesos_py.resources import gpus

        if gpus.is_profile(model):
            return name if (name := gpus.slice_resource(model)) in self.total else None
        own = self.attributes.get(gpus.MODEL_ATTRIBUTE, "")
        return "gpus" if own and gpus.includes_model(own, model) else None


@dataclass
class Role:
    """A role. Its resource usage includes the usage of its descendants.

    Attributes:
        default: Whether the caller's jobs get this role if they name none.
        share: The dominant share of the cluster, divided by `weight`.
        past_usage: The recent mean of `used`, if the master has `--usage-half-life`.
        past_usage_by_user: `past_usage` for each user that the caller may see.
    """

    name: str
    default: bool
    weight: float = 1.0
    share: float = 0.0
    used: Mapping[str, float] = field(default_factory=dict)
    guarantee: Mapping[str, float] = field(default_factory=dict)
    limit: Mapping[str, float] = field(default_factory=dict)
    past_usage: Mapping[str, float] = field(default_factory=dict)
    past_usage_by_user: Mapping[str, Mapping[str, float]] = field(default_factory=dict)


@dataclass
class TimeLimits:
    """The default and the longest time limit in a role, in seconds, or None for no limit."""

    default: float | None = None
    maximum: float | None = None


@dataclass
class Reservation:
    """An advance reservation for a role and its descendants.

    Times are Unix times. `end_time` is None if the reservation lasts until it is deleted.
    """

    name: str
    role: str
    active: bool
    start_time: float
    end_time: float | None
    hosts: list[str]


class ClusterCalls(Connection):
    """The part of `JobClient` that describes where jobs can run."""

    def agents(self, *, sample: int = 0, sample_by: Iterable[str] = ()) -> list[Agent]:
        """Return the agents that are not marked as gone, ordered by host.

        With `sample`, the master may return only that many agents of each kind, which is much
        faster on a large cluster. Agents are of one kind if they have the same `total` and the same
        values of the attributes in `sample_by`.
        """
        if not 0 <= sample < 2**32:
            raise InvalidValue("sample", sample, f"must be from 0 to {2**32 - 1}")
        wanted = {"sample": sample, "sample_by": list(sample_by)} if sample else None
        with self._within(self._call_limit_s):
            listed = self._query("GET_AGENTS", "agents", agent_filter=wanted)
            found = [each for each in listed if each.get("state") != "gone"]
            ids = [each["agent_info"]["id"]["value"] for each in found]
            system = self._system_resources(ids if sample and len(ids) <= MAX_FILTER_IDS else [])
        agents = (_agent(each, system[each["agent_info"]["id"]["value"]]) for each in found)
        return sorted(agents, key=lambda each: each.host)

    def hosts_in_maintenance(self) -> list[str]:
        """Return the machines that are down for maintenance, if the caller may see them."""
        reply = self._repeat(lambda: self._calls.execute({"type": "GET_MAINTENANCE_STATUS"}))
        down = reply.get("get_maintenance_status", {}).get("status", {}).get("down_machines", ())
        return sorted(each.get("hostname") or each["ip"] for each in down)

    def roles(self) -> list[Role]:
        """Return the caller's default role, then the other roles that the caller may see.

        An issued identity sees the roles that it may use. The master knows a role only while the
        role has a policy or is in use.
        """
        default = self.identity.defaults.role or "*"
        found = {default: Role(default, default=True)}
        for each in self._query("GET_ROLES", "roles"):
            name, past, policy = each["name"], each.get("past_usage", {}), each.get("policy", {})
            found[name] = Role(
                name=name,
                default=name == default,
                weight=float(each.get("weight", 0)),
                share=float(each.get("share", 0)),
                used=_amounts(each.get("resources", ())),
                guarantee={key: _number(n) for key, n in policy.get("guarantees", {}).items()},
                limit={key: _number(n) for key, n in policy.get("limits", {}).items()},
                past_usage=_amounts(past.get("resources", ())),
                past_usage_by_user={
                    user.get("name", ""): _amounts(user.get("resources", ()))
                    for user in past.get("users", ())
                },
            )
        return list(found.values())

    def time_limits(self, role: str | None = None) -> TimeLimits:
        """Return the own or inherited time limits of a role, by default of the caller's role."""
        query = {"role": role or self.identity.defaults.role or "*"}
        return TimeLimits(**self.request("GET", "/submissions/limits", query))

    def reservations(self) -> list[Reservation]:
        """Return the advance reservations that the caller may see, ordered by start."""
        return [
            Reservation(
                name=each.name,
                role=each.role,
                active=status.active,
                start_time=each.start.nanoseconds / 1e9,
                end_time=each.end.nanoseconds / 1e9 if each.HasField("end") else None,
                hosts=sorted({place.hostname for place in each.placements} or each.hosts),
            )
            for status in self._repeat(lambda: self._operator.advance_reservations())  # noqa: PLW0108
            for each in [status.reservation]
        ]

    def expected_starts(self) -> dict[int, float]:
        """Return the start times that `mesos-py queue` expects, by submission number."""
        entries = self._repeat(self._calls.queue)["entries"]
        return {e["number"]: e["start_time"] for e in entries if e["number"] and e["start_time"]}

    def _system_resources(self, agent_ids: list[str]) -> defaultdict[str, list[Json]]:
        """Return the resources that system jobs hold, by agent ID.

        If `agent_ids` is empty, all agents are included.
        """
        held: defaultdict[str, list[Json]] = defaultdict(list)
        jobs = self.request("GET", "/jobs", {"type": "system"})["jobs"]
        if names := {job["name"] for job in jobs}:
            wanted = {"agent_ids": agent_ids, "max_completed": 0}
            for task in self._query("GET_TASKS", "tasks", get_tasks=wanted):
                labels = task.get("labels", {}).get("labels", ())
                if any(e["key"] == JOB_LABEL and e.get("value") in names for e in labels):
                    held[task["agent_id"]["value"]] += task.get("resources", ())
        return held


def _agent(agent: Json, system: Iterable[Json]) -> Agent:
    info, hidden, drain = agent["agent_info"], agent.get("allocated_to_others", ()), None
    if "drain_info" in agent:
        drain = "drained" if agent["drain_info"].get("state") == "DRAINED" else "draining"
    return Agent(
        id=info["id"]["value"],
        host=info.get("hostname", ""),
        state=agent.get("state", ""),
        active=agent.get("active", False) and not agent.get("deactivated"),
        drain=drain,
        problems={each["check"]: each.get("message", "") for each in agent.get("problems", ())},
        attributes={each["name"]: _attribute(each) for each in info.get("attributes", ())},
        total=_amounts(agent.get("total_resources", ())),
        used=_amounts([*agent.get("allocated_resources", ()), *hidden]),
        system=_amounts(system),
        hidden=_amounts(hidden),
        kept_for_gpus=_amounts(agent.get("kept_for_gpus", ())) or None,
        withheld_gpus=tuple(
            each["problem"]
            for each in agent.get("devices", ())
            if each.get("resource") == "gpus" and each.get("withheld") and each.get("problem")
        ),
    )


def _attribute(attribute: Json) -> str:
    if "scalar" in attribute:
        return f"{_number(attribute['scalar']):.15g}"
    if "ranges" in attribute:
        spans = (f"{each['begin']}-{each['end']}" for each in attribute["ranges"].get("range", ()))
        return f"[{','.join(spans)}]"
    if "set" in attribute:
        return "{" + ",".join(attribute["set"].get("item", ())) + "}"
    return str(attribute.get("text", {}).get("value", ""))


def _number(scalar: Json) -> float:
    return float(scalar.get("value", 0))


def _amounts(resources: Iterable[Json]) -> dict[str, float]:
    milli: Counter[str] = Counter()
    for each in resources:
        if "scalar" in each:
            milli[each["name"]] += round(_number(each["scalar"]) * 1000)
    return {name: amount / 1000 for name, amount in milli.items()}
