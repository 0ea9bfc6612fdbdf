"""A `TenantCluster` that also runs the job scheduler, in rounds as the master does."""

import itertools

from frameworks.jobs.service.shell import Shell
from master.core.state.registry import JOBS
from mesos_py.model.job_requests import content_of, make_request
from mesos_py.security.authorization.acl_file import dump_acls
from mesos_py.security.caller import JOB_LOGIN, Caller, Login
from mesos_py.v1.jobs_pb2 import Input
from mesos_py.v1.scheduler_pb2 import Calls, Events
from tests.kit.tenants import TenantCluster

SECRET = "hunter2"


class JobCluster(TenantCluster):
    """A cluster in which each job's name starts with the principal that created it."""

    def __init__(self, oracle=None):
        self._shell = self._acls = None
        self._links, self._ids = {}, itertools.count(1)
        super().__init__(oracle=oracle)

    def request(self, principal, method, path, body=None):
        forwarded = {"request": make_request(method, path, body=body), "principal": principal}
        output = self._round(Input(requests=[forwarded]))
        assert SECRET not in f"{output.replies}{output.audit}"
        return content_of(output.replies[0].response)

    def restart_scheduler(self):
        for stream in list(self._links):
            self._close(stream)
        self._shell = self._acls = None

    def fail_over(self):
        self.restart_scheduler()
        super().fail_over()

    def settle(self, *, store=True):
        super().settle(store=store)
        while self._round(Input()).calls:
            super().settle(store=store)

    def _round(self, message):
        world, policy = self.world, self.keeper.guard.policy
        if policy.authorizer is not self._acls:
            self._acls, message.acls = policy.authorizer, dump_acls(policy.authorizer)
        if self._shell is None:
            message.start.records.update(world.cluster.registry.encoded(JOBS))
            self._shell = Shell(message, world.clock, lambda: f"{next(self._ids):08x}")
        for stream, link in list(self._links.items()):
            events = Events(events=world.outbox.take(link)).SerializeToString()
            message.streams.add(id=stream, events=events, closed=world.outbox.closed.get(link))
            if link in world.outbox.closed:
                self._close(stream)
        output = self._shell.run_round(message)
        for write in output.writes:
            changes = {**write.put, **dict.fromkeys(write.delete)}
            world.cluster.registry.write(changes, lambda _: None, world.clock.now())
            world.stored()
        for each in output.opens:
            link = self._links[each.stream] = world.link()
            world.core.link_opened(link, Caller(policy, Login(each.principal, JOB_LOGIN)))
        for batch in output.calls:
            for call in Calls.FromString(batch.calls).calls:
                self._call(self._links[batch.stream], call)
        for stream in output.closes:
            self._close(stream)
        return output

    def _call(self, link, call):
        """Give frameworks and tasks the names that the oracle knows, and pass the call on."""
        c = self.world.cluster
        principal, framework_id = c.caller(link).principal, c.framework_of_link.get(link)
        if call.HasField("subscribe"):
            call.subscribe.framework_info.name = f"{principal}-jobs"
        if call.HasField("kill"):
            self.oracle.allow_end(principal, framework_id, call.kill.task_id.value)
        for claim in call.commit.claims:
            task = claim.task
            assert task.name.startswith(f"{principal}-"), f"{task.name} runs for {principal}"
            task.name = self.oracle.launch(principal, framework_id, task.task_id.value)
        self.world.core.framework_call(link, call, self.world.clock.now())

    def _close(self, stream):
        if stream in self._links:
            self.world.core.framework_disconnected(self._links.pop(stream), self.world.clock.now())
