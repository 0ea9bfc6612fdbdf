"""The real job scheduler, which runs each job of a scenario as a service or a batch job."""

import itertools
import math

from mesos_py.security.caller import UNRESTRICTED, Policy
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import Rejection
from mesos_py.v1.scheduler_pb2 import Event
from tests.kit.job_world.shell import Observer, Shell
from tests.kit.sharing.books import Task, Work
from tests.kit.sharing.schedulers.base import record_notices


class RealJobScheduler(Observer):
    """A `JobScheduler` with the interface of a model scheduler."""

    def __init__(self, cluster, framework):
        self.cluster, self.books, self.framework = cluster, cluster.books, framework
        self.works = [
            Work(f"{framework.name}.{number}", framework, job, True)
            for number, job in enumerate(framework.jobs)
        ]
        self.link = None
        self._shell = Shell(cluster, Policy(), self, seed=framework.name)
        self._tasks, self._applied = {}, {}
        self._numbers = itertools.count()

    def subscribe(self):
        self.link = self._shell
        self._shell.stop()
        self._shell.start()

    def set_wanted(self, work, count):
        self.books.set_wanted(work, count)
        if count:
            self._applied[work.name] = work
            self._shell.request(UNRESTRICTED, "POST", "/jobs", body={"job": _definition(work)})
        elif work.name in self._applied:
            self._shell.request(UNRESTRICTED, "POST", f"/jobs/{work.name}:stop", body={})

    def leave(self):
        for work in self.works:
            self.set_wanted(work, 0)
        del self.cluster.schedulers[self.framework.name]
        self.link = None

    def on_call(self, call):
        for claim in call.commit.claims:
            variables = {each.name: each.value for each in claim.task.command.environment.variables}
            work, task_id = self._applied[variables["MESOS_PY_JOB"]], claim.task.task_id.value
            run_s = work.job.run_s[next(self._numbers) % len(work.job.run_s)]
            self._tasks[task_id] = self.cluster.launching[task_id] = Task(task_id, work, run_s)

    def on_event(self, event):
        assert event.type not in (Event.ERROR, Event.REFUSED), event
        record_notices(self.books, self._tasks, event)
        for rejection in event.commit_result.rejections:
            assert rejection.reason != Rejection.INVALID, rejection
            self.books.log(f"{self.framework.name} is rejected: {rejection.message}")
        status = event.update.status
        if event.type == Event.SUBSCRIBED:
            self.books.framework_ids[self.framework.name] = event.subscribed.framework_id.value
        elif status.uuid and status.state in (pb.TASK_FINISHED, pb.TASK_KILLED):
            work = self._tasks.pop(status.task_id.value).work
            if status.state == pb.TASK_FINISHED and not work.job.repeats:
                self.books.set_wanted(work, max(0, work.wanted - 1))


def _definition(work):
    job = work.job
    cpus, mem, gpus = job.size
    require = {
        "hostname": job.agent or "|".join(job.hosts),
        "rack": job.rack or work.framework.rack,
    }
    definition = {
        "name": work.name,
        "type": "service",
        "command": "true",
        "role": work.framework.role,
        "instances": job.count,
        "cpus": cpus,
        "mem": f"{mem}GB",
        "gpus": gpus,
        "kill_grace": "0s",
        "require": {key: pattern for key, pattern in require.items() if pattern},
        "avoid": {"hostname": "|".join(job.avoid)} if job.avoid else {},
    }
    if min(job.run_s) < math.inf:
        definition |= {"type": "batch", "retries": 1000}
    if job.repeats:
        definition |= {"instances": 10_000, "parallel": job.count}
    if job.limit_s < math.inf:
        definition["timeout"] = f"{job.limit_s}s"
    return definition
