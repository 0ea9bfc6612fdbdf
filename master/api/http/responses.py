"""Convert operator responses to the Mesos format and encode them without blocking the loop."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Final

from google.protobuf.message import Message

from mesos_py.base.descriptors import is_repeated
from mesos_py.base.time_slicing import SLICE_S, sliced
from mesos_py.http.fields import OURS
from mesos_py.http.json_models import agent_pid, http_port
from mesos_py.http.jsontext import text_of
from mesos_py.http.media import Media
from mesos_py.resources.reservation_keys import put_both_forms
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import MESOS_VERSION

Response: Final = op.Response

# Responses that contain potentially long lists.
_LARGE_RESPONSES: Final = frozenset(
    {
        Response.GET_STATE,
        Response.GET_AGENTS,
        Response.GET_FRAMEWORKS,
        Response.GET_EXECUTORS,
        Response.GET_TASKS,
    }
)
# Agent states that Mesos omits from its agent list.
_UNLISTED_STATES: Final = frozenset({"unreachable", "gone", "expected"})
# Framework fields that appear in listings but not in events.
_OMITTED_FROM_EVENTS: Final = (
    "offers",
    "inverse_offers",
    "allocated_resources",
    "offered_resources",
)


async def as_mesos(response: op.Response, slice_s: float = SLICE_S) -> None:
    """Rewrite a response in place to the form that Mesos clients expect."""
    match response.type:
        case Response.GET_STATE:
            state = response.get_state
            await _tasks_as_mesos(state.get_tasks, slice_s)
            await _frameworks_as_mesos(state.get_frameworks, slice_s)
            await _agents_as_mesos(state.get_agents, slice_s)
        case Response.GET_TASKS:
            await _tasks_as_mesos(response.get_tasks, slice_s)
        case Response.GET_FRAMEWORKS:
            await _frameworks_as_mesos(response.get_frameworks, slice_s)
        case Response.GET_AGENTS:
            await _agents_as_mesos(response.get_agents, slice_s)
        case Response.GET_VERSION:
            response.get_version.version_info.version = MESOS_VERSION
        case Response.GET_WEIGHTS:
            if not response.get_weights.weight_infos:
                response.ClearField("get_weights")


def event_as_mesos(event: op.Event) -> None:
    """Rewrite an event in place to the form that Mesos clients expect. Idempotent."""
    match event.type:
        case op.Event.TASK_ADDED:
            _task_as_mesos(event.task_added.task)
        case op.Event.AGENT_ADDED:
            _agent_as_mesos(event.agent_added.agent)
        case op.Event.FRAMEWORK_ADDED:
            _framework_event_as_mesos(event.framework_added.framework)
        case op.Event.FRAMEWORK_UPDATED:
            _framework_event_as_mesos(event.framework_updated.framework)


async def _tasks_as_mesos(found: op.Response.GetTasks, slice_s: float) -> None:
    for tasks in (found.tasks, found.unreachable_tasks, found.completed_tasks):
        await sliced(_task_as_mesos, tasks, slice_s)


def _task_as_mesos(task: pb.Task) -> None:
    for resource in task.resources:
        resource.allocation_info.role = task.allocation_role


async def _frameworks_as_mesos(found: op.Response.GetFrameworks, slice_s: float) -> None:
    for frameworks in (found.frameworks, found.completed_frameworks):
        await sliced(_framework_as_mesos, frameworks, slice_s)
        for each in frameworks:
            each.offer_constraints.SetInParent()


def _framework_as_mesos(framework: op.Response.GetFrameworks.Framework) -> None:
    """Add the fields that Mesos includes in framework listings."""
    if not framework.HasField("reregistered_time"):
        framework.reregistered_time.CopyFrom(framework.registered_time)
    _add_legacy_roles(framework.allocated_resources)
    _add_legacy_roles(framework.offered_resources)


def _framework_event_as_mesos(framework: op.Response.GetFrameworks.Framework) -> None:
    """Convert a framework for an event: all timestamps, but no offers or resources."""
    _framework_as_mesos(framework)
    framework.unregistered_time.SetInParent()
    for name in _OMITTED_FROM_EVENTS:
        framework.ClearField(name)


async def _agents_as_mesos(found: op.Response.GetAgents, slice_s: float) -> None:
    """Drop unreachable and gone agents, and move expected ones to `recovered_agents`."""
    agents = found.agents
    await sliced(_agent_as_mesos, agents, slice_s)
    away = [at for at, agent in enumerate(agents) if agent.state in _UNLISTED_STATES]
    expected = [agents[at].agent_info for at in away if agents[at].state == "expected"]
    found.recovered_agents.extend(expected)
    for at in reversed(away):
        del agents[at]


def _agent_as_mesos(agent: op.Response.GetAgents.Agent) -> None:
    """Set the agent's HTTP port, PID and reservation fields as Mesos reports them."""
    info = agent.agent_info
    info.port = http_port(info)
    agent.pid = agent_pid(info)
    _add_legacy_roles(agent.total_resources)
    _add_legacy_roles(agent.allocated_resources)
    _add_legacy_roles(agent.offered_resources)


def _add_legacy_roles(resources: Iterable[pb.Resource]) -> None:
    """Fill in both the legacy and the refined reservation format."""
    for resource in resources:
        put_both_forms(resource)


async def encode_body(response: op.Response, media: Media, slice_s: float = SLICE_S) -> bytes:
    """Encode a response. The caller must not modify it until this returns."""
    extensions = response.type >= OURS
    if response.type not in _LARGE_RESPONSES:
        return media.dumps(response, ours=extensions)
    if media is not Media.JSON:
        return await asyncio.to_thread(media.dumps, response)
    members = [f'"type":"{Response.Type.Name(response.type)}"']
    members += await _members(response, slice_s)
    return ("{" + ",".join(members) + "}").encode()


async def state_object(state: op.Response.GetState, slice_s: float = SLICE_S) -> str:
    """Encode the cluster state as a JSON object."""
    return "{" + ",".join(await _members(state, slice_s)) + "}"


async def _members(message: Message, slice_s: float) -> list[str]:
    """Encode the message-typed fields of `message` as JSON members, in time slices.

    As in Mesos, empty lists are included at this level but omitted within list entries.
    """
    found = []
    for field in message.DESCRIPTOR.fields:
        if field.message_type is None or field.number >= OURS:
            continue
        if is_repeated(field):
            entries = await sliced(text_of, getattr(message, field.name), slice_s)
            found.append(f'"{field.name}":[{",".join(entries)}]')
        elif message.HasField(field.name):
            inner = ",".join(await _members(getattr(message, field.name), slice_s))
            found.append(f'"{field.name}":{{{inner}}}')
    return found
