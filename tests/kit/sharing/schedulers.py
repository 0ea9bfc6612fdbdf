"""The schedulers that run a scenario's jobs: three models and the real job scheduler."""

import itertools
import math

from mesos_py.cell.view import Replica
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.security.caller import UNRESTRICTED, Policy
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import Claim, Commit, CommitResult, Rejection, Watch
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.job_world.shell import Observer, Shell
from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import Check

_FOREVER_S = 1e7


class ModelScheduler(Check):
    """A framework that runs one job, as `mesos-py run` does.

    A real scheduler tries again every few seconds, which would make a day of virtual time slow.
    A model waits instead until something changes in the cluster, so it observes the state.
    """

    def __init__(self, cluster, work):
        self.cluster, self.state, self.work, self.job = cluster, cluster.state, work, work.job
        self.link = None
        # The IDs of the tasks that were sent to the master and have not ended.
        self.task_ids = set()
        self._numbers = itertools.count()
        self._declared = 0
        self._awake = False
        self._info = pb.FrameworkInfo(
            name=work.name, user=self.job.user, role=self.job.role, failover_timeout=_FOREVER_S
        )
        if work.size[2]:
            self._info.capabilities.add(type=pb.FrameworkInfo.Capability.GPU_RESOURCES)
        if work.uses_surplus:
            self._info.uses_gpu_surplus = True

    def submit(self, work):
        self.state.observers.append(self)
        self.subscribe()

    def owns(self, framework, work):
        return framework.info.name == work.name

    def send(self, kind, **fields):
        self.cluster.framework_call(self.link, Call(type=kind, **fields))

    def subscribe(self):
        self.link, self._declared = self.cluster.connect(self), 0
        subscribe = Call.Subscribe(framework_info=self._info, suppressed_roles=[self.job.role])
        known = self._info.id if self._info.HasField("id") else None
        self.send(Call.SUBSCRIBE, subscribe=subscribe, framework_id=known)

    def stop(self):
        link, self.link = self.link, None
        if link is not None:
            self.cluster.disconnect_framework(link)

    def receive(self, event):
        assert event.type not in (Event.ERROR, Event.REFUSED), event
        if self.link is None:
            return
        if event.type == Event.SUBSCRIBED:
            self._info.id.CopyFrom(event.subscribed.framework_id)
            self.subscribed()
            self.wake()
        elif event.type == Event.UPDATE:
            self._update(event.update.status)
        else:
            self.handle(event)

    def _update(self, status):
        assert status.state != pb.TASK_ERROR, status
        if status.uuid:
            ids = {"agent_id": status.agent_id, "task_id": status.task_id, "uuid": status.uuid}
            self.send(Call.ACKNOWLEDGE, acknowledge=Call.Acknowledge(**ids))
        if status.state == pb.TASK_RUNNING:
            return
        self.task_ids.discard(status.task_id.value)
        if self.job.gang and status.state != pb.TASK_FINISHED:
            for task_id in sorted(self.task_ids):
                self.send(Call.KILL, kill=Call.Kill(task_id=pb.TaskID(value=task_id)))
        self.wake()

    def wake(self):
        """Declare needs and schedule, after the other events of this instant."""
        if not self._awake:
            self._awake = True
            self.cluster.after(0, self._act)

    def _act(self):
        self._awake = False
        if self.link is None:
            return
        if self.work.declares_needs and self._declared != self.work.wanted:
            self._declared = self.work.wanted
            requests = [self._request()] if self._declared else []
            self.send(Call.REQUEST, request=Call.Request(requests=requests))
        self.schedule()

    @property
    def waiting(self):
        """The number of tasks to launch now."""
        if self.job.gang and self.task_ids:
            return 0
        return max(0, self.work.wanted - len(self.task_ids))

    def _request(self):
        job = self.job
        request = pb.Request(
            name=self.work.name,
            resources=sizes.to_proto(job.size),
            count=self.work.wanted,
            hosts=[f"h{host}" for host in job.hosts],
            gang=job.gang,
            priority=job.priority,
            service=job.min_ready > 0,
            preemptible=job.preemptible,
            interactive=job.interactive,
            submitted_at=self.cluster.start_wall_s + self.work.submitted_s,
        )
        if job.same:
            request.same, request.same_is_preferred = "rack", job.same == "prefer"
        if job.limit_s < math.inf:
            request.max_task_duration.nanoseconds = int(job.limit_s * 1e9)
        return request

    def place(self, seats):
        """Return (key, TaskInfo) for the waiting tasks that fit in seats of (key, host, count)."""
        state = self.state
        # The master has to keep the tasks out of windows, owned hosts and what GPUs keep.
        usable = state.hosts(self.work) if self.job.hosts else set(state.agents)
        chosen = [(key, host) for key, host, count in seats if host in usable for _ in range(count)]
        if self.job.same:
            racks = [[x for x in chosen if state.rack(x[1]) == rack] for rack in state.racks()]
            anywhere = chosen if self.job.same == "prefer" else []
            chosen = next((each for each in racks if len(each) >= self.waiting), anywhere)
        if self.job.gang and len(chosen) < self.waiting:
            return []
        gang = f"attempt{next(self._numbers)}" if self.job.gang else ""
        return [(key, self._new_task(host, gang)) for key, host in chosen[: self.waiting]]

    def _new_task(self, host, gang):
        job, name = self.job, self.work.name
        info = pb.TaskInfo(name=name, resources=sizes.to_proto(job.size))
        info.task_id.value, info.command.value = f"{name}-{next(self._numbers)}", "true"
        info.agent_id.CopyFrom(self.cluster.agents[host].info.id)
        if job.limit_s < math.inf:
            info.max_completion_time.nanoseconds = int(job.limit_s * 1e9)
        if job.preemptible:
            info.revocation_cost = 0
        if self.work.declares_needs:
            service = name if job.min_ready else ""
            UnitLabels(name, gang, service, job.min_ready, job.priority, job.pausable).add_to(info)
        self.task_ids.add(info.task_id.value)
        return info


class OfferScheduler(ModelScheduler):
    """A scheduler that launches on offers, and declines at once what it cannot use."""

    def subscribed(self):
        self._offers = {}
        self._suppressed, self._filtered, self._stale = True, False, False

    def on_change(self):
        if self.link is not None and self._filtered:
            self._stale = True
            self.wake()

    def handle(self, event):
        if event.type == Event.OFFERS:
            self._offers.update((each.id.value, each) for each in event.offers.offers)
            self.wake()
        elif event.type == Event.RESCIND:
            self._offers.pop(event.rescind.offer_id.value, None)

    def schedule(self):
        groups, self._offers = self._group(self._offers.values()), {}
        launches = {key: [] for key in groups}
        for key, task in self.place((key, key[0], self._seats(groups[key])) for key in groups):
            launches[key].append(task)
        # Launches go first, so that no decline can make the master take back a gang's offers.
        for key in sorted(groups, key=lambda key: not launches[key]):
            self._answer(groups[key], launches[key])
        if not self.waiting and not self._suppressed:
            self._suppressed, self._filtered = True, False
            self.send(Call.SUPPRESS)
        elif self.waiting and (self._suppressed or self._stale):
            self._suppressed = self._filtered = False
            self.send(Call.REVIVE)
        self._stale = False

    def _group(self, offers):
        """Combine the offers of each agent, except those for tasks of a limited duration."""
        groups = {}
        for offer in offers:
            alone = offer.id.value if offer.HasField("max_task_duration") else ""
            groups.setdefault((int(offer.hostname[1:]), alone), []).append(offer)
        return groups

    def _seats(self, offers):
        max_ns = offers[0].max_task_duration.nanoseconds
        if max_ns and self.job.limit_s > max_ns / 1e9 + 1e-6:
            return 0
        amounts = (sizes.of(Resources.from_proto("offer", each.resources)) for each in offers)
        return sizes.fitting(sizes.total(amounts), self.job.size)

    def _answer(self, offers, tasks):
        self._filtered = True
        ids, filters = [each.id for each in offers], pb.Filters(refuse_seconds=_FOREVER_S)
        if tasks:
            accept = Call.Accept(offer_ids=ids, filters=filters)
            accept.operations.add(type=pb.Offer.Operation.LAUNCH).launch.task_infos.extend(tasks)
            self.send(Call.ACCEPT, accept=accept)
        else:
            self.send(Call.DECLINE, decline=Call.Decline(offer_ids=ids, filters=filters))


class TransactionScheduler(ModelScheduler):
    """A scheduler that claims what is booked for it, and tries any other free resources too."""

    def subscribed(self):
        self._replica = Replica()
        # The host of each task ID in the unfinished transaction.
        self._pending = {}
        # The most tasks to claim on each host that has refused some since the last update.
        self._accepted = {}
        self.task_ids = {task.task_id for task in self.work.tasks}
        self.send(Call.WATCH_CELL, watch_cell=Watch())

    def handle(self, event):
        if event.type == Event.CELL:
            self._replica.apply(event.cell)
            self.send(Call.ACKNOWLEDGE_CELL)
            self._accepted.clear()
            self.wake()
        elif event.type == Event.COMMIT_RESULT:
            self._replica.apply_rows(event.commit_result.rows)
            if event.commit_result.outcome != CommitResult.PENDING:
                self._finished(event.commit_result)

    def _finished(self, result):
        hosts, self._pending = self._pending, {}
        reasons = [result.reason, *(each.reason for each in result.rejections)]
        assert Rejection.INVALID not in reasons, result
        self.task_ids -= set(hosts) if result.reason else {x.task_id for x in result.rejections}
        if result.reason:
            self.cluster.after(1, self.wake)
            return
        blamed = [hosts[x.task_id] for x in result.rejections if x.reason != Rejection.GANG]
        for host in set(blamed):
            allowed = list(hosts.values()).count(host) - blamed.count(host)
            self._accepted[host] = allowed if self.job.gang else 0
        self.wake()

    def schedule(self):
        view = self._replica.view()
        if view is None or self._pending or not self.waiting:
            return
        ready, booked, free = view.outlook.ready.get(self.work.name, {}), [], []
        for agent in (each for each in view if each.roles and not each.inactive):
            host = int(agent.hostname[1:])
            count = sizes.fitting(sizes.of(agent.free), self.job.size)
            count = min(count, self._accepted.get(host, count))
            booked.append((host, host, min(count, ready.get(agent.id, 0))))
            free.append((host, host, count))
        if placed := self.place(booked) or self.place(free):
            self._pending = {task.task_id.value: host for host, task in placed}
            commit = Commit(
                transaction_id=placed[0][1].task_id.value,
                epoch=view.epoch,
                claims=[Claim(task=task) for _, task in placed],
                gang=self.job.gang,
            )
            self.send(Call.COMMIT, commit=commit)


class RealJobScheduler(Observer):
    """The master's own job scheduler, which runs the jobs of all users."""

    def __init__(self, cluster):
        self._shell = Shell(cluster, Policy(), self)
        self._shell.start()

    def stop(self):
        self._shell.stop()

    def subscribe(self):
        self._shell.stop()
        self._shell.start()

    def submit(self, work):
        self._shell.request(UNRESTRICTED, "POST", "/jobs", body={"job": _definition(work)})

    def owns(self, framework, work):
        return any(each.name.split()[0] == work.name for each in framework.requests)

    def on_event(self, event):
        assert event.type not in (Event.ERROR, Event.REFUSED), event
        reasons = [each.reason for each in event.commit_result.rejections]
        assert Rejection.INVALID not in reasons, event


def _definition(work):
    job = work.job
    definition = {
        "name": work.name,
        "command": "true",
        "role": job.role,
        "user": job.user,
        "instances": job.count,
        "cpus": job.size[0],
        "mem": f"{job.size[1]}GB",
        "gpus": job.size[2],
        "priority": job.priority,
        "kill_grace": "0s",
        "require": {"hostname": "|".join(f"h{host}" for host in job.hosts)} if job.hosts else {},
    }
    if job.min_ready:
        update = {"unavailable": job.count - job.min_ready}
        return definition | {"type": "service", "update": update}
    definition |= {"type": "batch", "retries": 1000, "preemptible": job.preemptible}
    definition |= {"pausable": job.pausable, "interactive": job.interactive}
    if job.gang:
        racks = {"require": {"same": "rack"}, "prefer": {"prefer_same": "rack"}}
        definition["gang"] = racks.get(job.same, True)
    if job.repeats:
        definition |= {"instances": 10_000, "parallel": job.count}
    if job.limit_s < math.inf:
        definition["timeout"] = f"{job.limit_s}s"
    return definition


_MODELS = {
    "offers": OfferScheduler,
    "no-needs": OfferScheduler,
    "transactions": TransactionScheduler,
}


def submit(cluster, work):
    """Hand a job to a scheduler of the kind that it names."""
    if work.job.scheduler in _MODELS:
        scheduler = _MODELS[work.job.scheduler](cluster, work)
    else:
        running = (x for x in cluster.schedulers.values() if isinstance(x, RealJobScheduler))
        scheduler = next(running, None) or RealJobScheduler(cluster)
    cluster.schedulers[work] = scheduler
    cluster.state.arrive(work)
    scheduler.submit(work)
