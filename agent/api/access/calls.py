"""The permissions that each operator call needs, over HTTP and gRPC."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final

from agent.api.access.logins import ExecutorCaller, MasterCaller
from agent.containers.nested.manager import NestedContainers
from agent.core.state.agent_state import AgentState
from agent.core.state.records import Executor
from agent.core.tasks.nested import container_path, format_path
from mesos_py.base.enums import name_of
from mesos_py.errors import NotFound
from mesos_py.security.authorization import actions
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, concealed
from mesos_py.v1.agent_operator_pb2 import Call

# Calls that any authenticated caller may make. The handler of each call filters its response,
# checks permissions itself, or does nothing.
_LOGIN_ONLY: Final = frozenset(
    {
        *(Call.GET_HEALTH, Call.GET_VERSION, Call.GET_LOGGING_LEVEL, Call.GET_AGENT),
        *(Call.GET_STATE, Call.GET_FRAMEWORKS, Call.GET_EXECUTORS, Call.GET_TASKS),
        *(Call.GET_CONTAINERS, Call.GET_OPERATIONS, Call.LIST_FILES, Call.READ_FILE),
        *(Call.UNKNOWN, Call.PRUNE_IMAGES, Call.GET_RESOURCE_PROVIDERS),
        *(Call.ADD_RESOURCE_PROVIDER_CONFIG, Call.UPDATE_RESOURCE_PROVIDER_CONFIG),
        *(Call.REMOVE_RESOURCE_PROVIDER_CONFIG, Call.MARK_RESOURCE_PROVIDER_GONE),
    }
)
_FIXED: Final[dict[int, tuple[Action, str | None]]] = {
    Call.GET_FLAGS: (Action.VIEW_FLAGS, None),
    Call.GET_METRICS: (Action.GET_ENDPOINTS, actions.METRICS),
    Call.SET_LOGGING_LEVEL: (Action.SET_LOG_LEVEL, None),
}
# Actions on the user of the container, or of its parent for a launch.
_ON_CONTAINER: Final[dict[int, Action]] = {
    Call.LAUNCH_NESTED_CONTAINER: Action.LAUNCH_NESTED_CONTAINERS_UNDER_PARENT_WITH_USER,
    Call.LAUNCH_CONTAINER: Action.LAUNCH_NESTED_CONTAINERS_UNDER_PARENT_WITH_USER,
    Call.LAUNCH_NESTED_CONTAINER_SESSION: (
        Action.LAUNCH_NESTED_CONTAINER_SESSIONS_UNDER_PARENT_WITH_USER
    ),
    Call.WAIT_NESTED_CONTAINER: Action.WAIT_NESTED_CONTAINERS,
    Call.WAIT_CONTAINER: Action.WAIT_NESTED_CONTAINERS,
    Call.KILL_NESTED_CONTAINER: Action.KILL_NESTED_CONTAINERS,
    Call.KILL_CONTAINER: Action.KILL_NESTED_CONTAINERS,
    Call.REMOVE_NESTED_CONTAINER: Action.REMOVE_NESTED_CONTAINERS,
    Call.REMOVE_CONTAINER: Action.REMOVE_NESTED_CONTAINERS,
    Call.ATTACH_CONTAINER_INPUT: Action.ATTACH_CONTAINERS_INPUT,
    Call.ATTACH_CONTAINER_OUTPUT: Action.ATTACH_CONTAINERS_OUTPUT,
}
# Actions on the user that a new container runs as.
_AS_USER: Final[dict[int, Action]] = {
    Call.LAUNCH_NESTED_CONTAINER: Action.LAUNCH_NESTED_CONTAINERS_AS_USER,
    Call.LAUNCH_CONTAINER: Action.LAUNCH_NESTED_CONTAINERS_AS_USER,
    Call.LAUNCH_NESTED_CONTAINER_SESSION: Action.LAUNCH_NESTED_CONTAINER_SESSIONS_AS_USER,
}
TERMINAL_ACTIONS: Final = (Action.ATTACH_CONTAINERS_INPUT, Action.ATTACH_CONTAINERS_OUTPUT)
# A caller who may run commands in a task could connect to its ports from there.
PORT_ACTIONS: Final = (Action.LAUNCH_NESTED_CONTAINER_SESSIONS_UNDER_PARENT_WITH_USER,)
_UNAUDITED: Final = frozenset({Call.WAIT_NESTED_CONTAINER, Call.WAIT_CONTAINER})


def authorize(caller: Caller, call: Call, nested: NestedContainers) -> None:
    """Raise Forbidden unless the caller may make the call, and audit those that make changes.

    Execute the call without yielding to the event loop first, because container IDs are reusable.
    """
    name = name_of(Call.Type, call.type).lower()
    if isinstance(caller, MasterCaller) and call.type != Call.GET_CONTAINERS:
        raise caller.denied(name, None, "the master's token")
    if call.type in _ON_CONTAINER:
        _authorize_container(caller, call, name, nested)
    elif isinstance(caller, ExecutorCaller):
        raise caller.denied(name, None, "own nested containers only")
    elif call.type in _FIXED:
        caller.require(*_FIXED[call.type])
        if call.type == Call.SET_LOGGING_LEVEL:
            caller.record(name, level=call.set_logging_level.level)
    elif call.type not in _LOGIN_ONLY and call.type in Call.Type.values():
        raise caller.denied(name, None, "no permission is defined")


def _authorize_container(caller: Caller, call: Call, name: str, nested: NestedContainers) -> None:
    payload = getattr(call, name)
    if call.type == Call.ATTACH_CONTAINER_INPUT and not payload.HasField("container_id"):
        return  # The handler rejects it.
    names = container_path("container_id", payload.container_id)
    launches = call.type in _AS_USER
    user = nested.user_of(names[:-1] if launches else names)
    needed = {_ON_CONTAINER[call.type]: user}
    unknown = NotFound("container", format_path(names), "cannot be found")
    # A caller who may act on a container can also learn that it exists.
    is_visible = caller.may(Action.VIEW_CONTAINERS, user) or caller.may(
        _ON_CONTAINER[call.type], user
    )
    if launches:
        user = needed[_AS_USER[call.type]] = payload.command.user or user
    if isinstance(caller, ExecutorCaller):
        own = caller.executor
        if names[0] != own.container_id or len(names) == 1 or set(needed.values()) != {own.user}:
            raise caller.denied(name, format_path(names), "own nested containers only")
    elif None not in needed.values():
        with concealed(is_visible, unknown):
            for action, target in needed.items():
                caller.require(action, target)
                caller.hold(action, target)
    elif not caller.may_all(*needed):
        raise unknown
    if call.type not in _UNAUDITED:
        # Arguments are left out, because they may contain secrets.
        caller.record(name, container=format_path(names), user=user)


def authorize_stream(
    caller: Caller, state: AgentState, container_id: str, needed: Sequence[Action]
) -> Executor:
    """Return the container to which the caller may open a stream. Raises NotFound or Forbidden."""
    unknown = NotFound("container", container_id, "cannot be found")
    if (executor := state.containers.get(container_id)) is None:
        raise unknown
    # The tasks of a group share one container, and may run as different users.
    users = {executor.user, *(task.user for task in executor.tasks.values())}
    with concealed(caller.may(Action.VIEW_CONTAINERS, executor.user), unknown):
        for action, user in itertools.product(needed, sorted(users)):
            caller.require(action, user)
            caller.hold(action, user)
    return executor
