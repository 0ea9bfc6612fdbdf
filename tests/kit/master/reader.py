"""A client that sends every read-only request to a simulated master after each step of a history.

    with Reader(seed, is_large=False) as reader:
        for number in history:
            run.step(number)
            reader.read(run.core, run.world.clock)

The requests go to the real handlers, without sockets. A request may be refused with a reason. Any
other exception, an internal error or a request that never ends fails the test.
"""

import asyncio
import json
import math
import random
from collections import Counter
from contextlib import ExitStack
from types import SimpleNamespace
from unittest.mock import patch

from aiohttp.test_utils import make_mocked_request
from yarl import URL

from frameworks.jobs.core import api
from frameworks.jobs.core.control.compat_env import timestamp
from frameworks.jobs.marathon.api import calls as marathon
from master.allocator import engine
from master.allocator.scheduler import reach
from master.api.http import responses
from master.api.http.server import MasterHttpServer
from master.api.metrics.exporter import MasterMetrics
from master.api.operator.agent_client import AgentChannels, Containers, UsageRelay
from master.api.operator.log_proxy import LogRelay
from master.api.operator.master_info import TermInfo
from master.api.operator.service import OperatorService
from master.api.runtime.shell import Shell
from master.api.server import LeaderState
from master.console import cache, paging
from master.core.roles import plans
from master.jobs.host import JobHost
from mesos_py.base import time_slicing
from mesos_py.base.address import Address
from mesos_py.errors import InternalError, MesosPyError, Unavailable
from mesos_py.http import access
from mesos_py.http.media import Media
from mesos_py.http.server import Limits
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.caller import UNRESTRICTED, Caller, Login, Policy
from mesos_py.v1 import operator_pb2 as op
from tests.kit.master import read_requests

# A request that needs more iterations of the event loop than this hangs.
_MAX_ITERATIONS = 20_000
# The number of recent names of each kind that requests ask about.
_RECENT = 4
# A large cluster caches results and yields to the event loop while it builds a response. These
# settings make a small cluster do the same: it reuses what it may, and yields after every item.
_AS_IF_LARGE = (
    (engine, "MANY_WAITS", 0),
    (engine, "REUSE_PER_WAIT_S", math.inf),
    (reach, "_MAX_EXACT_AGENTS", 0),
    (paging, "SMALL_LIST", 0),
    (cache, "SLICE_S", 0),
    (time_slicing, "LEAST_S", 0),
)


class Reader:
    """A set of clients that poll one simulated cluster.

    With `is_large`, requests advance by one loop iteration per step, so that the cluster changes
    while their responses are being built.

    Attributes:
        rounds: The number of times that all requests were sent.
        asked: How often each request was sent.
        answered: How often each request was answered rather than refused.
    """

    def __init__(self, seed, *, is_large):
        self.rounds = 0
        self.asked, self.answered = Counter(), Counter()
        self._random = random.Random(seed)
        self._is_large = is_large
        self._loop = _SteppedLoop()
        self._term = None
        self._open = {}
        self._recent = {kind: {} for kind in ("framework", "task", "agent", "role", "job")}
        self._callers = [UNRESTRICTED, UNRESTRICTED, *_tenants()]

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        try:
            if kind is None:
                self._finish()
        finally:
            self._loop.shut_down()

    def read(self, core, clock, job_shell=None):
        """Send every request. `job_shell` is a `tests.kit.job_world.shell.Shell`, if jobs run."""
        self.rounds += 1
        self._loop.now_s = clock.now().monotonic_s
        if self._term is None or self._term.core is not core:
            self._term = self._loop.construct(_Term, core, clock)
        self._term.jobs.shell = job_shell
        subjects = self._choose_subjects(core.cluster, job_shell and job_shell.core)
        caller = self._random.choice(self._callers)
        for name, request in self._term.requests(subjects, caller):
            self.asked[name] += 1
            self._open[self._loop.create_task(request)] = name, subjects, self.rounds
        if self._is_large:
            self._iterate()
        else:
            self._finish()

    def _choose_subjects(self, c, job_scheduler):
        jobs = job_scheduler.state.jobs if job_scheduler else {}
        frameworks = c.frameworks.values()
        framework = self._choose("framework", c.frameworks)
        tasks = [(each.framework_id, task) for each in frameworks for task in each.tasks]
        owner, task = self._choose("task", tasks) or ("", "")
        job = self._choose("job", jobs) or "none"
        numbers = list(job_scheduler.state.ledger.all) if job_scheduler else []
        version = plans.latest_version(c)
        return read_requests.Subjects(
            framework=self._random.choice([framework, owner or framework]),
            task=task or "none",
            agent=self._choose("agent", c.agents),
            role=self._choose("role", [role for each in frameworks for role in each.roles]),
            job=job,
            version=str(jobs[job].current.number) if job in jobs else "1",
            version_time=timestamp(jobs[job].current.time_s if job in jobs else 0),
            submission=str(self._random.choice(numbers or [1])),
            plan_text=plans.revision(c, version).text if version else "",
        )

    def _choose(self, kind, present):
        """Return a present name, or one of the last names that have disappeared."""
        known, present = self._recent[kind], dict.fromkeys(present)
        gone = [name for name in known if name not in present][-_RECENT:]
        self._recent[kind] = dict.fromkeys(gone) | present
        names = gone if gone and self._random.random() < 0.3 else list(present)
        return self._random.choice(names) if names else ""

    def _finish(self):
        for _ in range(_MAX_ITERATIONS):
            if not self._open:
                return
            self._iterate()
        raise AssertionError(f"these requests hang: {list(self._open.values())}")

    def _iterate(self):
        with ExitStack() as settings:
            for setting in _AS_IF_LARGE if self._is_large else ():
                settings.enter_context(patch.object(*setting))
            self._loop.iterate()
        for task in [each for each in self._open if each.done()]:
            name, subjects, round_number = self._open.pop(task)
            error = task.exception()
            if error is None:
                self.answered[name] += 1
            elif isinstance(error, InternalError) or not isinstance(error, MesosPyError):
                error.add_note(f"The request was {name} in round {round_number}, for {subjects}")
                raise error


def _tenants():
    """Return a member of a lab and a guest, who both get filtered responses."""
    acls = {"permissive": False, "public_queue": True}
    grants.add_grants(acls, "member", grants.user_grants("member", ["*"], ["nobody"]))
    policy = Policy(parse_acls(json.dumps(acls), "acls"))
    return [Caller(policy, Login(name)) for name in ("member", "guest")]


class _SteppedLoop(asyncio.SelectorEventLoop):
    """An event loop in the history's time and without threads, so that a seed repeats exactly."""

    now_s = 0.0

    def time(self):
        return self.now_s

    def run_in_executor(self, executor, function, *arguments):
        async def run():
            return function(*arguments)

        return self.create_task(run())

    def construct(self, kind, *arguments):
        """Create an object that needs a running loop."""
        task = self.run_in_executor(None, kind, *arguments)
        self.iterate()
        return task.result()

    def iterate(self):
        self.call_soon(self.stop)
        self.run_forever()

    def shut_down(self):
        self.set_exception_handler(lambda *_: None)
        # Start every task first, because a coroutine that never ran causes a warning.
        self.iterate()
        while tasks := asyncio.all_tasks(self):
            for task in tasks:
                task.cancel()
            self.iterate()
        self.close()


class _Term:
    """The request handlers of one leader."""

    def __init__(self, core, clock):
        self.core, self.jobs = core, _Jobs()
        shell, channels = _PassiveShell(core, clock), _NoChannels()
        self._operator = OperatorService(
            shell, LogRelay(channels), _IdleAgents(channels), {}, TermInfo(4.0, 5.0, 3)
        )
        self._operator.queue.list_jobs = self.jobs.queue
        self._operator.queries.check_connectivity = _no_connections
        self._operator.queries.inspect_hosts = _no_inspection
        state = LeaderState()
        state.operator, state.jobs = self._operator, self.jobs
        state.own_http = Address("master", 5050)
        election = SimpleNamespace(shell=shell, registrar=None, epoch=0, elections=0, doubts=0)
        self._metrics = MasterMetrics(election)
        self._http = MasterHttpServer(state, Limits())
        self._http.add_operator_routes({}, self._collect_metrics)
        headers = {access.SCRIPT_HEADER: access.CONSOLE}
        self._template = make_mocked_request("GET", "/", headers, transport=asyncio.Transport())

    def requests(self, subjects, caller):
        """Yield the name and the coroutine of every request."""
        for call in read_requests.operator_calls(subjects):
            yield op.Call.Type.Name(call.type), self._call(call, caller)
        for path in self._http.routes.paths():
            # The pages and routes below these prefixes follow.
            if not path.endswith(("/ui/api", "/jobs/v1", "/v2")):
                yield path, self._get(path, {}, caller)
        for page in self._http.console._pages:
            path = f"/ui/api/{page}"
            yield path, self._get(path, read_requests.console_query(page, subjects), caller)
        if self.jobs.is_up:
            for route, path, query in read_requests.job_reads(subjects):
                yield f"/jobs/v1{route}", self.jobs.request(caller, "GET", path, query)
            for route, path in read_requests.marathon_reads(self.jobs.shell.marathon, subjects):
                yield f"/v2{route}", self.jobs.read_marathon(caller, path)

    async def _call(self, call, caller):
        response = await self._operator.answer(call, caller)
        await responses.as_mesos(response)
        await responses.encode_body(response, Media.JSON)

    async def _get(self, path, query, caller):
        request = self._template.clone(rel_url=URL(path).with_query(query))
        request[access._CALLER] = caller
        response = await self._http.routes.find(path)(request)
        if response.status >= 400:
            kind = InternalError if response.status == 500 else Unavailable
            raise kind(response.text)

    async def _collect_metrics(self, caller):
        await self._metrics.jobs.refresh(self.jobs)
        return b"%d families" % len(self._metrics.families(caller))


class _PassiveShell(Shell):
    """A shell that leaves the core's inputs and timers to the history."""

    def rearm(self):
        pass


class _NoChannels(AgentChannels):
    def channel_for(self, agent):
        raise Unavailable("a simulated agent has no address")


async def _no_connections():
    """Answer CHECK_CONNECTIVITY without looking up the names of simulated agents."""
    return op.Response(type=op.Response.CHECK_CONNECTIVITY, check_connectivity={})


async def _no_inspection(caller):
    """Answer INSPECT_HOSTS without calling simulated agents."""
    return op.Response(type=op.Response.INSPECT_HOSTS, inspect_hosts={})


class _IdleAgents(UsageRelay):
    async def _query(self, agent, timeout_s):
        return Containers()


class _Jobs:
    """A `JobHost` that calls the history's job scheduler directly, and runs no round."""

    enabled, restarts, shell = True, 0, None
    queue = JobHost.queue

    @property
    def is_started(self):
        return self.shell is not None

    @property
    def is_up(self):
        return self.is_started and self.shell.core is not None

    async def request(self, caller, method, path, query=None, body=None):
        reply = api.handle(self._scheduler(), caller, method, path, query or {}, body)
        reply = json.loads(json.dumps(reply, allow_nan=False))
        # The reply comes from another process, so the master may have moved on when it arrives.
        await asyncio.sleep(0)
        return reply

    async def read_marathon(self, caller, path):
        call = marathon.Call(self._scheduler(), caller, "GET", f"/v2{path}", {}, None, "")
        self.shell.marathon.handle(call)

    def _scheduler(self):
        if not self.is_up:
            raise Unavailable("the job scheduler is down")
        return self.shell.core
