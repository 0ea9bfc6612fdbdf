"""A model of an agent's side of its stream, which records its tasks in the books."""

import math

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Call, Event
from tests.kit.sharing import sizes

_PREEMPTED = pb.TaskStatus.REASON_CONTAINER_PREEMPTED


class ModelAgent:
    """An agent whose tasks run for the time that their scheduler planned."""

    def __init__(self, cluster, agent):
        self.cluster, self.books, self.host = cluster, cluster.books, agent.host
        self.link = None
        self.draining = False
        parts = sizes.text(agent.size), sizes.text(agent.reserved, agent.reserved_for)
        resources = Resources.parse_reserved(";".join(filter(None, parts)))
        self._info = pb.AgentInfo(hostname=agent.host, port=5051, resources=resources.to_proto())
        self._info.attributes.add(name="rack", type=pb.Value.TEXT).text.value = agent.rack
        # The TaskInfo and FrameworkInfo of each task that runs.
        self._running = {}

    @property
    def id(self):
        return self._info.id.value

    def register(self):
        self.link = self.cluster.connect(self)
        frameworks = {info.id.value: info for _, info in self._running.values()}
        register = Call.Register(
            agent_info=self._info,
            protocol_version=1,
            tasks=[self._report(task) for task in self._running],
            frameworks=frameworks.values(),
            draining=self.draining,
        )
        register.capabilities.add(type=pb.AgentInfo.Capability.AGENT_DRAINING)
        self.cluster.agent_call(self.link, Call(type=Call.REGISTER, register=register))

    def _report(self, task):
        info, framework = self._running[task]
        report = pb.Task(
            name=info.name,
            task_id=info.task_id,
            framework_id=framework.id,
            agent_id=info.agent_id,
            state=pb.TASK_RUNNING,
            resources=info.resources,
            allocation_role=task.work.framework.role,
            launched_time=self.cluster.now().wall_s - (self.books.now_s - task.started_s),
        )
        if info.HasField("max_completion_time"):
            report.max_completion_time.CopyFrom(info.max_completion_time)
        return report

    def receive(self, event):
        if event.type == Event.REGISTERED:
            self._info.id.CopyFrom(event.registered.agent_id)
        elif event.type == Event.RUN_TASKS:
            for info in event.run_tasks.tasks:
                self._run(info, event.run_tasks.framework_info)
        elif event.type == Event.KILL_TASK:
            kill = event.kill_task
            for task in [each for each in self._running if each.task_id == kill.task_id.value]:
                if kill.reason == _PREEMPTED and not task.dying:
                    self.books.revoked(task, kill.message)
                self._kill(task, kill.reason or None)
        elif event.type == Event.DRAIN:
            self.draining = True
            for task in self._running:
                self._kill(task, pb.TaskStatus.REASON_AGENT_DRAINING)
        elif event.type == Event.SHUTDOWN_FRAMEWORK:
            for task, (_, framework) in list(self._running.items()):
                if framework.id == event.shutdown_framework.framework_id:
                    self.end(task, pb.TASK_KILLED)
        else:
            assert event.type not in (Event.REFUSED, Event.SHUTDOWN), event

    def _run(self, info, framework):
        task = self.cluster.launching.pop(info.task_id.value)
        self._running[task] = info, framework
        shared, _ = sizes.split(Resources.from_proto("resources", info.resources))
        self.books.launched(task, self.host, shared)
        if task.work.framework.kind == "jobs":
            # The model schedulers need only terminal updates.
            self._update(info, framework, pb.TASK_RUNNING)
        if task.run_s < math.inf:
            self.cluster.after(task.run_s, lambda: self.end(task, pb.TASK_FINISHED))

    def _kill(self, task, reason):
        task.dying = True
        self.cluster.after(
            self.books.scenario.exit_s, lambda: self.end(task, pb.TASK_KILLED, reason)
        )

    def end(self, task, state, reason=None):
        """End a task and report it, as soon as the agent is connected."""
        if task not in self._running:
            return
        if self.link is None:
            self.cluster.after(0.5, lambda: self.end(task, state, reason))
            return
        info, framework = self._running.pop(task)
        self.books.ended(task)
        self._update(info, framework, state, reason)

    def _update(self, info, framework, state, reason=None):
        status = pb.TaskStatus(
            task_id=info.task_id,
            agent_id=info.agent_id,
            state=state,
            reason=reason,
            uuid=self.cluster.uuid(),
        )
        update = Call.Update(framework_id=framework.id, status=status, latest_state=state)
        self.cluster.agent_call(self.link, Call(type=Call.UPDATE, update=update))
