"""The cores of `mesos-py run`, driven without a master."""

from mesos_py import CommitResult
from mesos_py.cli.commands.tasks.run import command, settings_of
from mesos_py.cli.running.gang_job import GangJob
from mesos_py.cli.running.job import Job
from mesos_py.cli.running.shared import offer_of
from mesos_py.cli.running.spec_options import spec_of
from mesos_py.v1 import types_pb2 as pb
from tests.kit.sdk.cell import agent, view

NOW_S = 1_800_000_000
RUNNING = {"state": pb.TASK_RUNNING}
FINISHED = {"state": pb.TASK_FINISHED}
FAILED = {"state": pb.TASK_FAILED, "exit_status": {"exit_code": 9}}
KILLED = {"state": pb.TASK_KILLED, "exit_status": {"signal": 15}}
PREEMPTED = KILLED | {"reason": "REASON_CONTAINER_PREEMPTED"}
LOST = {"state": pb.TASK_LOST, "source": "SOURCE_MASTER"}
NOT_STARTED = LOST | {"reason": "REASON_RECONCILIATION", "not_on_agent": True}


def node(name, resources="cpus:2;ports:[1-9]", **options):
    return agent(name, resources, total=resources, **options)


def due(cell_agent, in_s, duration_s=None):
    """Return the agent with maintenance that starts `in_s` after NOW_S."""
    window = pb.Unavailability(start={"nanoseconds": (NOW_S + in_s) * 10**9})
    if duration_s is not None:
        window.duration.nanoseconds = duration_s * 10**9
    return cell_agent._replace(unavailability=window)


class Run:
    """A job and its placement, built from a command line."""

    def __init__(self, arguments, *agents):
        with command.make_context("run", [*arguments.split(), "--mem", "0", "true"]) as ctx:
            spec = spec_of(ctx.params)
            self.job = GangJob(spec) if spec.together else Job(spec)
            settings = self.settings = settings_of("h:1", self.job, ctx.params)
        self.job.wall_s = lambda: NOW_S
        self.placement = settings.shared and settings.placement(self.job, settings.shared)
        self.view = view(*agents or (node("a"), node("b")), max_claims=1000)

    def place(self):
        """Open a transaction and return its agents in rank order, or "" if there is none."""
        if (transaction := self.placement.decide(self.view)) is None:
            return ""
        self.tasks = [claim.task for claim in transaction.message.claims]
        return "".join(task.agent_id.value for task in self.tasks)

    def offer(self):
        """Offer all agents in one batch, and return the agents of the launched tasks."""
        offers = [offer_of(each, each.free) for each in self.view]
        for offer, each in zip(offers, self.view, strict=True):
            offer.gpu_surplus = self.view.is_surplus(each)
        self.tasks = [task for answer in self.job.on_offers(offers) for task in answer.tasks]
        return "".join(task.agent_id.value for task in self.tasks)

    def start(self):
        if agents := self.place():
            result = CommitResult(outcome=CommitResult.COMMITTED, launched=len(self.tasks))
            self.placement.on_result(result, 0, 0)
        return agents

    def reject(self, *reasons):
        result = CommitResult(outcome=CommitResult.REJECTED)
        for task, reason in zip(self.tasks, reasons, strict=True):
            ids = {"task_id": task.task_id.value, "agent_id": task.agent_id.value}
            result.rejections.add(reason=reason, **ids)
        self.placement.on_result(result, 0, 0)

    def update(self, rank, fields):
        return self.job.on_status(pb.TaskStatus(task_id=self.tasks[rank].task_id, **fields))

    def values(self, name):
        environments = (task.command.environment.variables for task in self.tasks)
        return [next((v.value for v in each if v.name == name), None) for each in environments]
