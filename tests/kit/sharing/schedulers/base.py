"""The behaviour of all model schedulers: subscribing, declaring needs and replacing tasks."""

import functools
import itertools
import math

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.sharing import sizes
from tests.kit.sharing.books import Task, Work, matches

# Events of the same instant are handled together.
_REACTION_S = 0.001


@functools.cache
def _resources(unreserved, reserved=sizes.NOTHING, role=""):
    parts = sizes.text(unreserved), sizes.text(reserved, role)
    return Resources.parse_reserved(";".join(filter(None, parts))).to_proto()


def record_notices(books, tasks, event):
    """Record which of the tasks an event's inverse offers revoke."""
    for revocation in (each.revocation for each in event.inverse_offers.inverse_offers):
        for task_id in revocation.task_ids:
            # A reduced revocation repeats the notice, perhaps for a task that has ended.
            task = tasks.get(task_id.value)
            if task is not None and task.deadline != revocation.deadline.nanoseconds:
                task.deadline = revocation.deadline.nanoseconds
                books.noticed(task, revocation.reason)


class ModelScheduler:
    """An honest scheduler. Subclasses implement `schedule` and handle their own events."""

    declares_needs = True

    def __init__(self, cluster, framework):
        self.cluster, self.books, self.framework = cluster, cluster.books, framework
        self.link = None
        self.works = [
            Work(f"{framework.name}.{number}", framework, job, self.declares_needs)
            for number, job in enumerate(framework.jobs)
        ]
        # The tasks that were sent to the master and have not ended, by ID.
        self.tasks = {}
        self._numbers = itertools.count()
        self._declared = []
        # Rigid gangs that lost a task and wait for their others to exit.
        self._collapsing = set()
        self._awake = False
        self._info = pb.FrameworkInfo(
            name=framework.name, user="nobody", role=framework.role, failover_timeout=1e6
        )
        if framework.gpu_capable:
            self._info.capabilities.add(type=pb.FrameworkInfo.Capability.GPU_RESOURCES)

    def schedule(self):
        """Try to launch the tasks that wait."""
        raise NotImplementedError

    def subscribed(self):
        """Reset state after the master accepts the subscription."""

    def send(self, kind, **fields):
        self.cluster.framework_call(self.link, Call(type=kind, **fields))

    def subscribe(self):
        """Subscribe with offers suppressed."""
        self.link, self._declared = self.cluster.connect(self), []
        role = self.framework.role
        subscribe = Call.Subscribe(framework_info=self._info, suppressed_roles=[role])
        if self.framework.rack:
            group = subscribe.offer_constraints.role_constraints[role].groups.add()
            constraint = group.attribute_constraints.add()
            constraint.selector.attribute_name = "rack"
            constraint.predicate.text_equals.value = self.framework.rack
        known = self._info.id if self._info.HasField("id") else None
        self.send(Call.SUBSCRIBE, subscribe=subscribe, framework_id=known)

    def set_wanted(self, work, count):
        self.books.set_wanted(work, count)
        self.wake()

    def leave(self):
        for work in self.works:
            self.books.set_wanted(work, 0)
        self.books.changed(f"{self.framework.name} leaves")
        del self.cluster.schedulers[self.framework.name]
        link, self.link = self.link, None
        self.cluster.framework_call(link, Call(type=Call.TEARDOWN))

    def wake(self):
        """Declare needs and schedule, after the other events of this instant."""
        if not self._awake:
            self._awake = True
            self.cluster.after(_REACTION_S, self._act)

    def _act(self):
        self._awake = False
        if self.link is not None:
            self._declare()
            self.schedule()
            self._declare()

    def receive(self, event):
        if self.link is None:
            return
        assert event.type != Event.ERROR, event
        if event.type == Event.SUBSCRIBED:
            self._info.id.CopyFrom(event.subscribed.framework_id)
            self.books.framework_ids[self.framework.name] = self._info.id.value
            self.subscribed()
            self.wake()
        elif event.type == Event.UPDATE:
            self._ended(event.update.status)
        elif event.type == Event.INVERSE_OFFERS:
            record_notices(self.books, self.tasks, event)
        elif event.type == Event.REFUSED:
            raise AssertionError(f"the master refused a call: {event.refused}")
        else:
            self.handle(event)

    def handle(self, event):
        """Handle an event that the base class does not know."""

    def _ended(self, status):
        assert status.state in (pb.TASK_FINISHED, pb.TASK_KILLED), status
        ids = {"agent_id": status.agent_id, "task_id": status.task_id, "uuid": status.uuid}
        self.send(Call.ACKNOWLEDGE, acknowledge=Call.Acknowledge(**ids))
        work = self.tasks.pop(status.task_id.value).work
        others = [task for task in self.tasks.values() if task.work is work]
        if status.state == pb.TASK_FINISHED and not work.job.repeats:
            self.books.set_wanted(work, max(0, work.wanted - 1))
        elif status.state == pb.TASK_KILLED and work.job.rigid and work not in self._collapsing:
            self._collapsing.add(work)
            for task in others:
                self.send(Call.KILL, kill=Call.Kill(task_id=pb.TaskID(value=task.task_id)))
        if not others:
            self._collapsing.discard(work)
        self.wake()

    def waiting(self, work):
        """Return how many tasks of the work should be launched now."""
        if work in self._collapsing:
            return 0
        return max(0, work.wanted - sum(task.work is work for task in self.tasks.values()))

    def _declare(self):
        if not self.declares_needs:
            return
        running = [(work, work.running, False) for work in self.works]
        waiting = [
            (work, work.waiting, work.job.gang)
            for work in self.works
            if work not in self._collapsing
        ]
        needs = running + waiting
        if len(needs) == 2 and waiting and not self.framework.split_needs:
            needs = [(work, work.wanted, work.job.gang) for work in self.works]
        elif len(needs) == 2 and waiting and self.works[0].job.per_agent:
            # Only a single need tells the master that running tasks count towards `per_agent`.
            needs = [(self.works[0], self.works[0].wanted, True)]
        needs = [need for need in needs if need[1]]
        if needs != self._declared:
            self._declared = needs
            requests = [self._request(*need) for need in needs]
            self.send(Call.REQUEST, request=Call.Request(requests=requests))

    def _request(self, work, count, gang):
        job = work.job
        request = pb.Request(name=work.name, resources=_resources(job.size), count=count)
        request.hosts.extend(job.hosts)
        request.avoid.extend(job.avoid)
        if job.rack:
            request.attributes["rack"] = job.rack
        if job.agent:
            request.agent_id.value = self.cluster.agents[job.agent].id
        if gang:
            request.gang = True
        if gang and job.per_agent:
            request.per_agent = job.per_agent
        if job.limit_s < math.inf:
            request.max_task_duration.nanoseconds = int(job.limit_s * 1e9)
        return request

    def place(self, work, rooms):
        """Return (room, TaskInfo) for the waiting tasks that fit, and deduct them from the rooms.

        A gang gets all or nothing.
        """
        job, left, chosen = work.job, self.waiting(work), []
        seats = {room.host: self.books.seats(work, room.host) for room in rooms}
        for room in rooms:
            agent = self.books.agents[room.host]
            if job.limit_s <= room.max_s and matches(self.framework, job, agent):
                fitting = sizes.fitting(sizes.plus(room.unreserved, room.reserved), job.size)
                count = min(left, fitting, seats[room.host], room.max_tasks)
                chosen += [room] * count
                left -= count
                seats[room.host] -= count
        if job.gang and left:
            return []
        return [(room, self._new_task(work, room)) for room in chosen]

    def _new_task(self, work, room):
        job, number = work.job, next(self._numbers)
        reserved = sizes.least(job.size, room.reserved)
        unreserved = sizes.minus(job.size, reserved)
        room.reserved = sizes.minus(room.reserved, reserved)
        room.unreserved = sizes.minus(room.unreserved, unreserved)
        task_id, run_s = f"{work.name}-{number}", job.run_s[number % len(job.run_s)]
        task = Task(task_id, work, run_s, short=room.max_s < math.inf)
        self.tasks[task_id] = self.cluster.launching[task_id] = task
        role = self.books.agents[room.host].reserved_for
        info = pb.TaskInfo(name=work.name, resources=_resources(unreserved, reserved, role))
        info.task_id.value, info.command.value = task_id, "true"
        info.agent_id.value = self.cluster.agents[room.host].id
        if job.limit_s < math.inf:
            info.max_completion_time.nanoseconds = int(job.limit_s * 1e9)
        return info


class Room:
    """Resources on one host that a scheduler may use, for tasks with a limit up to `max_s`."""

    def __init__(self, host, resources, max_s=math.inf, max_tasks=math.inf):
        self.host, self.max_s, self.max_tasks = host, max_s, max_tasks
        self.unreserved, self.reserved = sizes.split(resources)
