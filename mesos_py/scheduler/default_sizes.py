"""Ask the master for the default size of a task, before anything is launched."""

from __future__ import annotations

from mesos_py.base.backoff import ELECTION_TIMEOUT_S
from mesos_py.constraints import bounds_of
from mesos_py.errors import InvalidValue, shortened
from mesos_py.operator import OperatorClient
from mesos_py.policy import policy_from_proto
from mesos_py.resources import Resources, gpus
from mesos_py.resources.default_size import LEAST_MEM_MB, default_size, role_bounds
from mesos_py.security.identity import Identity
from mesos_py.v1.operator_pb2 import Call


def checked_size(
    client: OperatorClient,
    role: str,
    cpus: float | None,
    value: object = 0,
    *,
    field: str = "gpus",
    least_mb: int = LEAST_MEM_MB,
) -> dict[str, int]:
    """Return `default_size` for a task whose request for GPUs is `value`, such as "a100:2".

    Raises InvalidValue if the cluster has GPUs, but none of the requested kind.
    """
    request, call = gpus.parse_gpus(field, value), Call(type=Call.GET_AGENTS)
    call.agent_filter.sample = 1
    call.agent_filter.sample_by.append(gpus.MODEL_ATTRIBUTE)
    reply = client.execute(call).get_agents
    bounds = [bound for info in reply.recovered_agents for bound in bounds_of(info)]
    for agent in reply.agents:
        if agent.state != "gone":
            total = Resources.from_proto("total_resources", agent.total_resources)
            bounds += bounds_of(agent.agent_info, total)
    kinds = {
        gpus.profile_of(name) or model or "GPUs of unknown model"
        for each in bounds
        for name in filter(gpus.is_gpu, each.scalars)
        for model in each.model.split("+")
    }
    if kinds and not any(each.serves(request) for each in bounds):
        reason = (
            f"no agent has such GPUs; the cluster has {shortened(', '.join(sorted(kinds)), 300)}"
        )
        raise InvalidValue(field, value, reason)
    for known in client.roles():
        bounds += role_bounds(known.name, policy_from_proto("policy", known.policy))
    return default_size(bounds, role, cpus, request, least_mb)


def default_mem(
    master: str,
    role: str,
    cpus: float | None,
    value: object = 0,
    *,
    least_mb: int = LEAST_MEM_MB,
    identity: Identity | None = None,
) -> int:
    """Connect to the master, waiting out an election, and return the memory of `checked_size`."""
    with OperatorClient(master, election_timeout_s=ELECTION_TIMEOUT_S, identity=identity) as client:
        return checked_size(client, role, cpus, value, least_mb=least_mb)["mem"]
