"""Run the job scheduler process for one leader term, and apply its output.

In each *round*, the master sends one `Input` and the child answers with one `Output`. The master
makes the output's registry writes durable before it acts on the output's calls and replies. The
child can therefore be killed at any time.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final

from master.api.stream_handler import StreamHandler
from master.core import service_addresses
from master.core.state.registry import JOBS
from master.core.tasks.kills import grace_limits
from master.flags import MasterFlags
from master.history.reader import HistoryReader
from master.jobs import contact, credentials, names, rewind, signals
from master.jobs.child import Child
from master.jobs.requests import Requests
from master.jobs.size_bounds import size_bounds
from master.jobs.streams import OwnerStreams
from mesos_py.base.cluster_ids import is_drill
from mesos_py.base.full_disk import has_room
from mesos_py.election.base import Backoff
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, Unauthenticated, Unavailable
from mesos_py.model.job_credentials import PROBE_PATH
from mesos_py.model.job_requests import PREFIX, content_of, json_response, make_request
from mesos_py.model.queued_jobs import QueuedJob
from mesos_py.model.result_tasks import task_number
from mesos_py.model.results import DELETED_PATH
from mesos_py.model.run_tasks import TASKS_PATH
from mesos_py.model.service_addresses import PROXY
from mesos_py.model.time_limits import encode_limits
from mesos_py.model.work_names import NUMBER, RESOLVE_PATH
from mesos_py.security.authorization.acl_file import dump_acls
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.caller import UNRESTRICTED, Caller, Login
from mesos_py.security.guard import Guard, Realm
from mesos_py.telemetry import logs
from mesos_py.v1.jobs_pb2 import Input, Output, Request, Response
from mesos_py.v1.types_pb2 import Task

log = logs.get("master.jobs")

# Matches a request with a job definition, or with a Marathon app that has GPUs.
_MAY_NEED_A_SIZE: Final = re.compile(rb'"job"|"gpus"(?!:0[,}])')

_FIRST_RESTART_S: Final = 0.1
_MAX_RESTART_S: Final = 10.0
# The restart backoff is reset once a job scheduler process has run for this long.
_STABLE_S: Final = 60.0
_ENDED: Final = "the leadership has ended; the outcome is unknown"
_LIST_JOBS: Final = make_request("GET", "/jobs")
_PROBE: Final = make_request("GET", PROBE_PATH)
_NO_JOBS: Final[dict[str, object]] = {"jobs": [], "orphans": []}
# Fixed replies for requests that dashboards and scrapers poll. On a cluster without jobs, such
# polling must not start the job scheduler.
_EMPTY_LISTINGS: Final[tuple[tuple[Request, object], ...]] = (
    (_LIST_JOBS, _NO_JOBS),
    (make_request("GET", "/endpoints", {"format": "prometheus"}), []),
)
# The Marathon API's replies for a cluster without jobs, by path.
_EMPTY_MARATHON_LISTINGS: Final[dict[str, object]] = {
    "/v2/apps": {"apps": []},
    "/v2/deployments": [],
    "/v2/queue": {"queue": []},
    "/v2/tasks": {"tasks": []},
}


def realm_for(guard: Guard, method: str) -> Realm:
    """Return the authentication realm for a jobs API request.

    Changing a job launches tasks, so it requires authentication whenever frameworks do.
    """
    if method == "GET":
        return Realm.READ
    launching = (Realm.FRAMEWORKS, Realm.HTTP_FRAMEWORKS)
    return next((each for each in launching if each in guard.realms), Realm.OPERATOR)


def _may_repeat(request: Request) -> bool:
    """Return whether a request may run a job again whose uploads the master no longer keeps."""
    return request.method == "POST" and request.path.endswith(("requeue", "start", "rerun"))


class JobHost:
    """The supervisor of the job scheduler process. Use only from the event loop thread.

    Each leader term has its own `JobHost`.

    Attributes:
        enabled: False with `--jobs off`.
        is_up: Whether the process is running and has loaded its records.
        restarts: The number of times that the process has failed in this term.
        list_uploads: A function that returns the names of the master's uploads, if it stores any.
    """

    def __init__(
        self,
        flags: MasterFlags,
        handler: StreamHandler,
        guard: Guard,
        spawn: Callable[[], Child] = Child,
        notifications: str = "",
        history: HistoryReader | None = None,
    ) -> None:
        self.enabled = flags.jobs == "on"
        self.is_up = False
        self.restarts = 0
        self.list_uploads: Callable[[], Awaitable[list[str]]] | None = None
        self._flags = flags
        self._guard = guard
        self._spawn = spawn
        self._notifications = notifications
        self._history = history or HistoryReader()
        self._shell = handler.shell
        self._cluster = handler.shell.core.cluster
        self._registry = self._cluster.registry
        self._sent_hold = ""
        self._wake = asyncio.Event()
        self._requests = Requests(self._wake.set)
        self._streams = OwnerStreams(handler, guard.policy, self._wake.set)
        self._sent_acls: Authorizer | None = None
        self._task: asyncio.Task[None] | None = None
        self._ended = False

    @property
    def is_started(self) -> bool:
        """Whether the job scheduler, which starts on demand, was started in this leader term."""
        return self._task is not None

    def resume(self) -> None:
        """Start the scheduler if jobs are stored."""
        if any(self._registry.keys(JOBS)):
            if self.enabled:
                self._start()
            else:
                log.warning("--jobs off: stored jobs keep their tasks, but launch no more")

    def login_for(self, token: str) -> Login:
        """Authenticate a job token. Raises MesosPyError."""
        return credentials.login_for(self._cluster, token)

    async def request(
        self,
        caller: Caller,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Any:
        """Return the decoded reply for a path below /jobs/v1. Raises MesosPyError."""
        return content_of(await self.forward(caller, make_request(method, path, query, body)))

    async def queue(self) -> list[QueuedJob]:
        """List all active jobs, without starting the job scheduler. Raises MesosPyError."""
        if not self.is_started:
            return []
        reply = await self.request(UNRESTRICTED, "GET", "/queue")
        return list(map(QueuedJob._make, reply["jobs"]))

    async def forget_results(self, task: Task) -> None:
        """Report that a task's sandbox was deleted, so that its run no longer offers the files."""
        name = task_number(task.framework_id.value, task.task_id.value, task.labels)
        if name is not None and self.is_started and (match := NUMBER.fullmatch(name)):
            body = {"number": int(match[1]), "task": task.task_id.value}
            # The files are gone whether or not the job scheduler takes note.
            with contextlib.suppress(MesosPyError):
                await self._ask_scheduler(
                    UNRESTRICTED, make_request("POST", DELETED_PATH, None, body)
                )

    async def forward(self, caller: Caller, request: Request) -> Response:
        """Forward a request to the job scheduler. Raises MesosPyError if it is not forwarded."""
        needs_login = realm_for(self._guard, request.method) in self._guard.realms
        if needs_login and request.method != "GET" and caller.principal is None:
            error = Unauthenticated("changing jobs requires a login on this cluster")
            self._guard.reject(caller.peer, error.message)
            raise error
        credentials.check_path(caller, request)
        if request == _PROBE:
            await self._confirm_lease()
            return json_response({"number": caller.login.scope})
        if names.covers_tasks(caller, request):
            await self._confirm_lease()
            ask = partial(self._ask_scheduler, caller, request) if self.enabled else None
            return await names.answer(self._cluster, self._history, caller, request, ask)
        return await self._ask_scheduler(caller, request)

    async def _ask_scheduler(self, caller: Caller, request: Request) -> Response:
        if not self.enabled:
            raise Conflict("jobs are disabled on this master (--jobs off)")
        if not self.is_started:
            # Confirm the leadership first. A deposed leader could wrongly report that there are no
            # jobs.
            await self._confirm_lease()
        if self._ended:
            raise Unavailable(_ENDED)
        rewind.check_request(self._cluster, request)
        if not self.is_started:
            if (content := self._empty_listing(request)) is not None:
                return json_response(content)
            self._start()
        response = await self._requests.submit(caller, request)
        if signals.is_granted(request, response):
            await self._confirm_lease()
            return signals.send(self._cluster, response)
        return response

    def _empty_listing(self, request: Request) -> object:
        """Return the reply for a cluster without jobs, or None if the scheduler must answer."""
        if request == _LIST_JOBS and (reason := rewind.hold_reason(self._cluster)):
            return {**_NO_JOBS, "warning": reason}
        if (request.method, request.path) == ("GET", PREFIX + RESOLVE_PATH):
            return {"work": None}
        if (request.method, request.path) == ("GET", PREFIX + TASKS_PATH):
            return {"run_states": {}} if "ids" in request.query else {"tasks": [], "queued": {}}
        for listing, content in _EMPTY_LISTINGS:
            if request == listing:
                return content
        is_json_read = request.method == "GET" and "text/plain" not in request.accept
        return _EMPTY_MARATHON_LISTINGS.get(request.path) if is_json_read else None

    def acls_changed(self) -> None:
        """Send the new ACLs to the scheduler."""
        self._wake.set()

    def identity_changed(self) -> None:
        """Wake the job scheduler when an outdated registry is detected, restored or accepted.

        If the job scheduler is not running, start it once agents report tasks of jobs that the
        registry has lost.
        """
        c = self._cluster
        if self.is_started:
            if c.identity.reported or rewind.hold_reason(c) != self._sent_hold:
                self._wake.set()
        elif self.enabled and not self._ended and any(rewind.reported_tasks(c)):
            self._start()
        else:
            c.identity.reported.clear()

    def end(self) -> None:
        """Fail the open requests and stop the scheduler. Idempotent."""
        if not self._ended:
            self._ended = True
            self._requests.fail_all(Unavailable(_ENDED))
            if self._task is not None:
                self._task.cancel()

    async def wait_ended(self) -> None:
        """Wait, after `end`, until the child has exited."""
        if self._task is not None:
            await asyncio.wait([self._task])

    # --- Supervision -----------------------------------------------------------------------------

    def _start(self) -> None:
        self._cluster.contact.on_change = self._wake.set
        self._task = asyncio.create_task(self._supervise(), name="jobs")

    async def _supervise(self) -> None:
        backoff = Backoff(_FIRST_RESTART_S, _MAX_RESTART_S, random.random)
        while await self._shell.lease.wait():
            started_s = time.monotonic()
            error, status = await self._run_child()
            if not await self._shell.lease.wait():
                return
            log.error("restarting the job scheduler", why=error.message, status=status)
            self.restarts += 1
            self._streams.close_all()
            self._requests.fail_all(error)
            if time.monotonic() - started_s > _STABLE_S:
                backoff.reset()
            await asyncio.sleep(backoff.next())

    async def _run_child(self) -> tuple[MesosPyError, int | None]:
        """Run a job scheduler until it fails. Return the error for clients and the exit status."""
        child = None
        error: MesosPyError
        try:
            # Wait until the previous job scheduler process's registry writes are durable.
            await self._store(())
            child = self._spawn()
            log.info("job scheduler started", pid=child.pid)
            error = Conflict(f"the job scheduler cannot start: {await self._serve(child)}")
        except Exception as cause:
            if not isinstance(cause, MesosPyError | OSError):
                log.exception("hosting the job scheduler failed")
            error = Unavailable(f"the job scheduler failed: {cause}")
        finally:
            self.is_up = False
            status = None if child is None else child.close()
            if self._ended:
                self._streams.close_all()
        return error, status

    # --- Rounds ----------------------------------------------------------------------------------

    async def _serve(self, child: Child) -> str:
        """Exchange messages with the job scheduler until an exception occurs.

        If the job scheduler cannot load its records, return its error message instead.
        """
        self._sent_acls = None
        while True:
            await self._confirm_lease()
            message = self._next_input()
            if self.list_uploads and any(_may_repeat(each.request) for each in message.requests):
                message.uploads.CopyFrom(Input.Uploads(names=await self.list_uploads()))
            output = await child.exchange(message)
            if output.fatal:
                return output.fatal
            self.is_up = True
            await self._carry_out(output)
            await child.idle(self._wake, output.wake_s if output.HasField("wake_s") else None)

    def _next_input(self) -> Input:
        self._wake.clear()
        policies = self._cluster.policies
        limited = (role for role, policy in policies.items() if policy.limits_time)
        message = Input(time_limits=encode_limits(policies, limited))
        message.only_proxies = self._cluster.service_table.modes == {PROXY}
        if not self.is_up:
            start = message.start
            start.records.update(self._registry.encoded(JOBS))
            start.durable = self._shell.core.cluster.options.durable
            limits = grace_limits(self._shell.core.cluster)
            start.max_kill_grace_seconds = limits.max_seconds
            start.revocation_kill_grace_seconds = limits.revocation_seconds
            if not is_drill(self._cluster.identity.record.id):
                start.notifications = self._notifications
            else:
                start.copy_id = self._cluster.identity.record.id
                if self._notifications:
                    log.warning("a cluster from `restore --new-cluster` sends no notifications")
            start.log_level, start.log_format = self._flags.log_level, self._flags.log_format
        if (acls := self._guard.policy.authorizer) is not self._sent_acls:
            self._sent_acls, message.acls = acls, dump_acls(acls)
            for name, groups in acls.admission.accounts.items():
                message.accounts.add(name=name, groups=groups)
        rewind.fill(self._cluster, message)
        contact.fill(self._cluster, message)
        self._sent_hold = message.hold
        self._streams.fill(message)
        self._requests.fill(message)
        if any(_MAY_NEED_A_SIZE.search(each.request.body) for each in message.requests):
            for bound in size_bounds(self._cluster):
                message.gpu_bounds.add(**bound._asdict())
        if any(each.request.method != "GET" for each in message.requests):
            message.disk_full = self._is_disk_full()
        return message

    def _is_disk_full(self) -> bool:
        directory = self._flags.work_dir
        return self._flags.zk is None and directory is not None and not has_room(directory)

    async def _carry_out(self, output: Output) -> None:
        await self._confirm_lease()
        if (audit := self._guard.policy.audit) is not None:
            for record in output.audit:
                audit(json.loads(record))
        if output.writes:
            await self._store(output.writes)
        if output.HasField("services"):
            service_addresses.publish(self._cluster, output.services, self._shell.now())
        for reply in output.replies:
            self._requests.answer(reply)
        for each in output.opens:
            self._streams.open(each.stream, each.principal if each.HasField("principal") else None)
        for batch in output.calls:
            self._streams.call(batch.stream, batch.calls)
            # Yield between batches, so that the master can serve other schedulers and agents.
            await asyncio.sleep(0)
            await self._confirm_lease()
        for stream in output.closes:
            self._streams.close(stream)

    async def _store(self, writes: Iterable[Output.Write]) -> None:
        """Apply the writes, and wait until they and all earlier ones are durable."""
        now, durable = self._shell.now(), asyncio.Event()
        for write in writes:
            changes: dict[str, bytes | None] = {**write.put, **dict.fromkeys(write.delete)}
            for key in changes:
                if not key.startswith(JOBS):
                    raise InvalidValue("registry key", key, f"must start with {JOBS}")
            self._registry.write(changes, lambda _: None, now)
        self._registry.write({}, lambda _: durable.set(), now)
        await durable.wait()
        await self._confirm_lease()

    async def _confirm_lease(self) -> None:
        if not await self._shell.lease.wait():
            raise Unavailable(_ENDED)
