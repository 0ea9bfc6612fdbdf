"""Fetching of URIs for task group members, using the agent's fetcher without its cache."""

from __future__ import annotations

from agent.core.state.effects import ContainerSpec
from agent.default_executor import description
from agent.fetcher.fetcher import Fetcher, Limits
from agent.os_level.users import Users
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import types_pb2 as pb


class TaskFetcher:
    """Fetches URIs for the tasks of the executor whose sandbox is `directory`."""

    def __init__(self, directory: str, limits: Limits) -> None:
        self._fetcher = Fetcher(directory, limits, Metrics())

    async def fetch(self, task: pb.TaskInfo, user: str, users: Users) -> None:
        """Fetch the task's URIs into its sandbox. Raises MesosPyError."""
        spec = ContainerSpec(
            container_id=task.task_id.value,
            framework_id="",
            executor_id="",
            agent_id="",
            user=user,
            executable="",
            argv=[],
            environment={},
            command_environment={},
            sandbox=description.sandbox_of(task),
            command=task.command,
            holders=[],
        )
        await self._fetcher.run(spec, users.find)
