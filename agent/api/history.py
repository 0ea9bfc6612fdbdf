"""The gRPC service from which a master reads the agent's task history and task details."""

from __future__ import annotations

from agent.api.access.logins import Context, ExecutorCaller, Logins
from agent.checkpoint.history.store import AgentHistory
from agent.core.state.agent_state import AgentState
from agent.core.state.task_details import fill_details
from mesos_py.errors import MesosPyError
from mesos_py.security.authorization.actions import Action
from mesos_py.transport import rpc
from mesos_py.v1 import history_pb2
from mesos_py.v1.agent_pb2_grpc import AgentHistoryServicer


class HistoryService(AgentHistoryServicer):
    """Serves the task history without filtering, so callers need permission to view all of it."""

    def __init__(self, history: AgentHistory, state: AgentState, logins: Logins) -> None:
        self._state = state
        self._history = history
        self._logins = logins

    async def ReadHistory(
        self, request: history_pb2.AgentQuery, context: Context
    ) -> history_pb2.AgentPage:
        needed = [Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS, Action.VIEW_EXECUTORS]
        if wants_details := request.HasField("details_of"):
            needed += Action.VIEW_CONTAINERS, Action.ACCESS_SANDBOXES
        try:
            with self._logins.grpc(context) as caller:
                for action in needed:
                    if isinstance(caller, ExecutorCaller) or not caller.may_all(action):
                        raise caller.denied(action, None, "the history covers every user")
                if wants_details:
                    return await self._details(request.details_of)
                return await self._history.read(request)
        except MesosPyError as error:
            await rpc.abort(context, error)

    async def _details(self, launch: history_pb2.Launch) -> history_pb2.AgentPage:
        task = self._state.tasks.get((launch.framework_id, launch.task_id))
        if task is None or task.launched.wall_s != launch.launched_time:
            return history_pb2.AgentPage(details=await self._history.details(launch))
        page = history_pb2.AgentPage()
        fill_details(page.details, task)
        return page
