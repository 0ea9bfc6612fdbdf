"""Translate between the master's messages and the job scheduler's core."""

from __future__ import annotations

import json
import os
import pwd
from collections.abc import Callable, Iterable

from frameworks.jobs.core import api
from frameworks.jobs.core.control import rights
from frameworks.jobs.core.scheduler import JobScheduler
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.marathon.api import adapter, calls
from frameworks.jobs.service.courier import Courier
from frameworks.jobs.service.pending_submissions import PendingSubmissions
from frameworks.jobs.service.polls import LongPolls, poll_key, response_for
from mesos_py.base.clock import Clock
from mesos_py.config import textfiles
from mesos_py.errors import InternalError, InvalidValue, MesosPyError, NotFound
from mesos_py.model.job_requests import AFTER, PREFIX, error_response
from mesos_py.notifications.channels import parse_channels
from mesos_py.resources.default_size import Bound
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.authorizer import with_accounts
from mesos_py.security.caller import UNRESTRICTED, Caller, Login, Policy
from mesos_py.telemetry import logs
from mesos_py.v1 import scheduler_pb2
from mesos_py.v1.jobs_pb2 import Input, Output, Request
from mesos_py.v1.types_pb2 import GraceLimits

log = logs.get("jobs")


class Shell:
    """An adapter that runs `JobScheduler` on the master's `Input` messages.

    The master stores the registry writes of each `Output` before it acts on the calls and replies.
    """

    def __init__(self, first: Input, clock: Clock, new_id: Callable[[], str]) -> None:
        """Load the records in the master's first message. Raises InvalidValue for a bad record."""
        self._audit: list[dict[str, object]] = []
        self._policy = Policy(parse_acls(first.acls, "the master"), self._audit.append)
        self._core = JobScheduler(
            dict(first.start.records),
            policy=self._policy,
            clock=clock,
            new_id=new_id,
            durable=first.start.durable,
            default_user=_own_user(),
            copy_id=first.start.copy_id,
        )
        self._core.on_error = _log_failure
        self._core.state.on_event, self._core.state.on_crash = _log_event, _log_crash
        self._core.grace_limits = GraceLimits(
            max_seconds=first.start.max_kill_grace_seconds,
            revocation_seconds=first.start.revocation_kill_grace_seconds,
        )
        if text := first.start.notifications:
            self._core.state.outbox.channels = parse_channels(text, "the master")
        self._courier = Courier(self._core.state)
        self._acl_changes = 0
        self._marathon = adapter.Adapter(self._core.state, first.start.records)
        self._polls = LongPolls(self._handle, self._changes, clock)
        self._submissions = PendingSubmissions(self._core.state)

    def _changes(self) -> int:
        return self._core.changes + self._marathon.changes + self._acl_changes

    def run_round(self, message: Input) -> Output:
        """Pass one batch of events and requests to the scheduler, and return its output."""
        output = Output(round=message.round)
        if message.acls:
            accounts = {each.name: tuple(each.groups) for each in message.accounts}
            acls = parse_acls(message.acls, "the master")
            self._policy.authorizer = with_accounts(acls, accounts)
            self._acl_changes += 1
        # Send before handling any input, while all notifications in the outbox are durable.
        self._core.read_clock()
        if not message.hold:
            self._courier.work()
        self._core.follow_registry(message)
        self._core.follow_agents(message)
        self._core.state.addresses.only_proxies = message.only_proxies
        self._core.state.is_disk_full = message.disk_full
        has_uploads = message.HasField("uploads")
        self._core.state.stored_uploads = set(message.uploads.names) if has_uploads else None
        rights.set_time_limits(self._core.state, message.time_limits)
        if message.gpu_bounds:
            self._core.state.size_bounds = [
                Bound(dict(each.scalars), each.model, each.role, each.is_guarantee)
                for each in message.gpu_bounds
            ]
        for stream in message.streams:
            if events := stream.events:
                self._core.receive(stream.id, scheduler_pb2.Events.FromString(events).events)
            if stream.HasField("closed"):
                self._core.closed(stream.id, stream.closed)
        self._polls.cancel(message.cancelled)
        self._answer(message.requests, output)
        self._step(output)
        output.replies.extend(self._submissions.finished())
        output.replies.extend(self._polls.finished())
        output.audit.extend(json.dumps(record, default=str) for record in self._audit)
        self._audit.clear()
        times = self._core.next_s(), self._polls.next_s(), self._courier.next_s()
        if due := [at for at in times if at is not None]:
            output.wake_s = max(0.0, min(due))
        return output

    def _answer(self, requests: Iterable[Input.Forwarded], output: Output) -> None:
        shared: dict[tuple[str, bytes], Output.Reply] = {}
        for forwarded in requests:
            if (key := (forwarded.principal, poll_key(forwarded))) in shared:
                shared[key].ids.append(forwarded.id)
            elif not self._polls.join(forwarded):
                result = self._handle(forwarded)
                if self._submissions.hold(forwarded, result):
                    continue
                if not self._polls.hold(forwarded, result):
                    reply = output.replies.add(ids=[forwarded.id], response=response_for(result))
                    if AFTER in forwarded.request.query:
                        shared[key] = reply

    def _step(self, output: Output) -> None:
        effects = self._core.step()
        self._marathon.publish()
        for changes in effects.writes:
            output.writes.add(
                put={key: value for key, value in changes.items() if value is not None},
                delete=[key for key, value in changes.items() if value is None],
            )
        if effects.services is not None:
            output.services.CopyFrom(effects.services)
        for stream, principal in effects.opens:
            output.opens.add(stream=stream, principal=principal)
        for stream, batch in effects.calls:
            output.calls.add(stream=stream, calls=batch.SerializeToString())
        output.closes.extend(effects.closes)

    def _handle(self, forwarded: Input.Forwarded) -> object:
        """Handle a request, and return a Response or content that is not yet encoded as JSON.

        Exceptions are converted to error responses.
        """
        request = forwarded.request
        is_marathon = f"{request.path}/".startswith(f"{adapter.PREFIX}/")
        refuse = calls.error_response if is_marathon else error_response
        try:
            return self._dispatch(self._caller(forwarded), request, is_marathon)
        except MesosPyError as error:
            return refuse(error)
        except Exception:
            log.exception("request failed", method=request.method, path=request.path)
            return refuse(
                InternalError("internal error in the job scheduler; see the master's log")
            )

    def _caller(self, forwarded: Input.Forwarded) -> Caller:
        if forwarded.unrestricted:
            return UNRESTRICTED
        principal = forwarded.principal if forwarded.HasField("principal") else None
        scope = forwarded.scope if forwarded.HasField("scope") else None
        login = Login(principal, forwarded.login_method, scope=scope)
        return Caller(self._policy, login, forwarded.peer)

    def _dispatch(self, caller: Caller, request: Request, is_marathon: bool) -> object:
        method, path, query = request.method, request.path, dict(request.query)
        body = _decode(request.body)
        if is_marathon:
            call = calls.Call(self._core, caller, method, path, query, body, request.accept)
            return self._marathon.handle(call)
        if not path.startswith(f"{PREFIX}/"):
            raise NotFound("path", path)
        path = path.removeprefix(PREFIX)
        return api.handle(self._core, caller, method, path, query, body, caller.login.scope)


def _decode(body: bytes) -> object:
    if not body:
        return None
    # Show the body's size in errors instead of its text, which may hold secrets.
    source = f"{len(body)} bytes"
    try:
        content = textfiles.parse_strict_json("body", body.decode(), source=source)
        # Reject lone surrogates, which JSON escapes allow but protobuf strings do not.
        json.dumps(content, ensure_ascii=False).encode()
    except UnicodeError:
        raise InvalidValue("body", source, "is not valid UTF-8") from None
    return content


def _own_user() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return "nobody"


def _log_event(job: Job, message: str) -> None:
    # One-off batch jobs are too many to log by default.
    write = log.info if job.type != BATCH or job.current.has_trigger else log.debug
    write("job event", job=job.name, what=message)


def _log_crash(job: Job, attempt: Attempt) -> None:
    # Log only failures 1, 2, 4, 8 and so on, so that a crash loop cannot flood the log.
    if (count := attempt.failures + 1).bit_count() == 1:
        log.warning(
            "instance failed",
            job=job.name,
            index=attempt.index,
            in_a_row=count,
            why=attempt.message,
        )


def _log_failure(job: str, error: Exception) -> None:
    try:
        raise error
    except Exception:
        log.exception("handling a job failed", job=job)
