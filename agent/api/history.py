"""The gRPC service from which a master completes its task history."""

from __future__ import annotations

from agent.api.access.logins import Context, ExecutorCaller, Logins
from agent.checkpoint.history import AgentHistory
from mesos_py.errors import MesosPyError
from mesos_py.security.authorization.actions import Action
from mesos_py.transport import rpc
from mesos_py.v1 import history_pb2
from mesos_py.v1.agent_pb2_grpc import AgentHistoryServicer


class HistoryService(AgentHistoryServicer):
    """The unfiltered history, for callers that may view everything."""

    def __init__(self, history: AgentHistory, logins: Logins) -> None:
        self._history = history
        self._logins = logins

    async def ReadHistory(
        self, request: history_pb2.AgentQuery, context: Context
    ) -> history_pb2.AgentPage:
        try:
            with self._logins.grpc(context) as caller:
                for action in (Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS, Action.VIEW_EXECUTORS):
                    if isinstance(caller, ExecutorCaller) or not caller.may_all(action):
                        raise caller.denied(action, None, "the history covers every user")
                return await self._history.read(request)
        except MesosPyError as error:
            await rpc.abort(context, error)
