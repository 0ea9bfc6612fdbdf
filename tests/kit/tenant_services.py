"""A `JobCluster` that also serves /v2, uploads, the task history and the operator API."""

import json

from master.api.operator.service import OperatorService, TermInfo
from master.api.runtime.shell import Shell
from master.history.reader import HistoryReader
from master.history.service import TaskHistory
from master.history.store import Limits
from master.uploads.flags import UploadFlags
from master.uploads.service import UploadService
from master.uploads.store import UploadStore
from mesos_py.errors import Unavailable
from mesos_py.model.job_requests import raw_request
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from mesos_py.v1.jobs_pb2 import Input
from tests.kit.tenant_jobs import JobCluster
from tests.kit.tenants import ADMIN, TENANTS, Oracle

# A principal that owns nothing, and has a changing part of both tenants' rights.
DEPUTY = "deputy"
# A load balancer, which may list every service but read no definition.
MONITOR = "monitor"
ROLE_ACTIONS = (Action.REGISTER_FRAMEWORKS, Action.WATCH_CELL_STATE)
USER_ACTIONS = (
    Action.RUN_TASKS,
    Action.VIEW_FRAMEWORKS,
    Action.VIEW_TASKS,
    Action.ACCESS_SANDBOXES,
)


class RightsOracle(Oracle):
    """Answers who may do what from its own tables, without the authorizer."""

    def __init__(self):
        super().__init__()
        # The deputy's objects by action.
        self.delegated = {}

    def acls(self):
        acls = json.loads(super().acls())
        grants.add_grants(acls, MONITOR, grants.METRICS)
        grants.add_grants(acls, DEPUTY, {a: sorted(v) for a, v in self.delegated.items() if v})
        return json.dumps(acls)

    def may(self, principal, action, target):
        if principal == DEPUTY:
            return target in self.delegated.get(action, ())
        if principal not in TENANTS:
            return principal == ADMIN
        if action is Action.TEARDOWN_FRAMEWORKS:
            return target == principal
        return target in (self.roles if action in ROLE_ACTIONS else self.users)[principal]

    def sees(self, principal, user):
        return all(
            self.may(principal, a, user) for a in (Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS)
        )

    def launches_as(self, principal, user, role):
        has_role = all(self.may(principal, action, role) for action in ROLE_ACTIONS)
        return has_role and self.may(principal, Action.RUN_TASKS, user)


class _ManualShell(Shell):
    def rearm(self):
        """Set no timer, because the test advances the clock."""


class _Relay:
    """Stands in for the agents, and returns what the master would ask them for."""

    async def list_files(self, _, sandbox, request):
        return sandbox.task.name, list(request.only_users)


class ServiceCluster(JobCluster):
    """Create it on an event loop, and close it with `aclose`."""

    def __init__(self, directory):
        super().__init__(RightsOracle())
        self.uploads = UploadService(UploadStore(None, UploadFlags()))
        self._history = TaskHistory(directory, Limits(1 << 40, 1e9), _no_agent_history)
        self._begin_term()

    def _begin_term(self):
        world = self.world
        self.recorder = self._history.record(world.cluster, world.clock)
        shell, reader = _ManualShell(world.core, world.clock), HistoryReader(self.recorder)
        self.operator = OperatorService(shell, _Relay(), None, {}, TermInfo(0, 0, 0), reader)

    def fail_over(self):
        self.recorder.stop()
        super().fail_over()
        self._begin_term()

    def send(self, principal, method, path, body=None, **query):
        """Return the status and the text of the job scheduler's reply."""
        data = b"" if body is None else json.dumps(body).encode()
        forwarded = {"request": raw_request(method, path, query, data), "principal": principal}
        response = self._round(Input(requests=[forwarded])).replies[0].response
        return response.status, response.body.decode()

    async def aclose(self):
        self.uploads.close()
        await self._history.close()


async def _no_agent_history(agent, query):
    raise Unavailable("the model agents keep no history")
