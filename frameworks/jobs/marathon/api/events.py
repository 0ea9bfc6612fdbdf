"""Generate Marathon events from changes to job records."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control.compat_env import timestamp
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.store import Part
from frameworks.jobs.marathon.api import definitions, deployments, tasks
from frameworks.jobs.marathon.api.calls import Call, Json, is_app
from frameworks.jobs.marathon.api.deployments import Deployment
from frameworks.jobs.marathon.api.event_log import Event, EventLog, frame
from mesos_py.model.task_states import TERMINAL
from mesos_py.v1.types_pb2 import TaskState

_ENDINGS: Final[dict[int | None, str]] = {v: k for k, v in TaskState.items() if v in TERMINAL}


class Events:
    """A source of Marathon events, which compares changed jobs with their last reported state."""

    def __init__(self, s: State) -> None:
        self.log = EventLog(s.new_id())
        self._s = s
        self._changed: dict[Job, dict[Attempt, None]] = {}
        apps = list(filter(is_app, s.jobs.values()))
        self._deployments = {job: deployments.latest(job) for job in apps}
        self._tasks = {a: (tasks.state_of(a), a.healthy) for j in apps for a in j.attempts.values()}

    def note(self, job: Job, part: Part | None) -> None:
        """Mark a job or attempt as changed, so that the next `publish` reports the change."""
        if is_app(job):
            changed = self._changed.setdefault(job, {})
            if isinstance(part, Attempt):
                changed[part] = None

    def attach(self, call: Call) -> Json:
        """Return the initial events for a new event stream, and the cursor for its next poll."""
        first = {"event_stream_attached": {"remoteAddress": call.caller.peer}}
        # Send one task status event on connect. Traefik reloads only on events, so it would
        # otherwise keep stale routes after reconnecting.
        live = ((job, a) for job in call.apps(deleted=True) for a in job.attempts.values())
        if found := next(live, None):
            first["status_update_event"] = _status(*found, tasks.state_of(found[1]))
        wanted, now_s = call.values("event_type") or first, self._s.now.wall_s
        frames = (frame(kind, now_s, content) for kind, content in first.items() if kind in wanted)
        return {"revision": self.log.revision, "frames": "".join(frames)}

    def publish(self, call: Call | None = None) -> None:
        """Add events for all changed records. `call` is the request that changed them, if any."""
        changed, self._changed = self._changed, {}
        current = {job: deployments.latest(job) for job in changed}
        # Register all apps of a deployment first. Otherwise one finished app could make the whole
        # deployment look complete.
        for job, deployment in current.items():
            self._begin(job, deployment, call)
        for job, deployment in current.items():
            for attempt in changed[job]:
                self._report_task(job, attempt)
            if self._s.jobs.get(job.name) is job:
                self._advance(job, deployment)
            else:
                self._advance(job, deployment._replace(phase="succeeded"))
                del self._deployments[job]
        for user, kind, content in call.events if call else ():
            text = frame(kind, self._s.now.wall_s, content)
            self.log.add(Event(kind, user, text, text))

    def _begin(self, job: Job, new: Deployment, call: Call | None) -> None:
        old = self._deployments.get(job)
        if old is not None and old.id != new.id and old.phase == "running":
            ended = old.action == deployments.STOP
            self._advance(job, old._replace(phase="succeeded" if ended else "abandoned"))
        is_changed = old is None or (old.id, old.time_s) != (new.id, new.time_s)
        if is_changed and not job.deleting:
            source = {
                "clientIp": call.caller.peer if call else "",
                "uri": call.path if call else f"/v2/apps{new.app}",
            }
            whole, public = (
                {"appDefinition": definitions.describe(job, job.current, whole=each)}
                for each in (True, False)
            )
            self._add(job, "api_post_event", source | public, private=whole)
        if old is None or old.id != new.id:
            self._deployments[job] = new._replace(phase="running")
            self._add(job, "deployment_info", _step(new))

    def _advance(self, job: Job, new: Deployment) -> None:
        old, self._deployments[job] = self._deployments[job], new
        if new.phase in (old.phase, "running"):
            return
        outcome = {"id": new.id, "plan": _plan(new)}
        if new.phase == "succeeded":
            if new.action == deployments.STOP:
                self._add(job, "app_terminated_event", {"appId": new.app})
            self._add(job, "deployment_step_success", _step(new))
            if all(e.phase == "succeeded" for e in self._deployments.values() if e.id == new.id):
                self._add(job, "deployment_success", outcome)
        elif old.phase == "running":
            assert job.update is not None
            reason = job.update.message if new.phase == "failing" else "cancelled or superseded"
            self._add(job, "deployment_failed", outcome, private={"reason": reason})

    def _report_task(self, job: Job, attempt: Attempt) -> None:
        # Send no event until the task has a status, because the master may still reject the launch.
        if attempt.reported is None and attempt not in self._tasks:
            return
        was_state, was_healthy = self._tasks.pop(attempt, ("", None))
        if is_live := attempt.task_id in job.attempts:
            state, _ = self._tasks[attempt] = tasks.state_of(attempt), attempt.healthy
        else:
            state = _ENDINGS.get(attempt.reported, "TASK_LOST")
        status = _status(job, attempt, state)
        if state != was_state:
            self._add(job, "status_update_event", status, private={"message": attempt.message})
        if is_live and attempt.healthy != was_healthy and job.version_of(attempt).spec.task.health:
            health = {key: status[key] for key in ("appId", "taskId", "version")}
            health |= {"instanceId": attempt.task_id, "alive": attempt.healthy}
            self._add(job, "health_status_changed_event", health)

    def _add(self, job: Job, kind: str, content: Json, private: Json | None = None) -> None:
        now_s, whole = self._s.now.wall_s, content | (private or {})
        public = frame(kind, now_s, content)
        text = public if whole == content else frame(kind, now_s, whole)
        self.log.add(Event(kind, job.current.user, text, public))


def _status(job: Job, attempt: Attempt, state: str) -> Json:
    # An ended task's version may have been pruned. The task's start time is then reported instead.
    times = {each.revision: each.time_s for each in job.versions.values()}
    return {
        "appId": f"/{job.name}",
        "taskId": attempt.task_id,
        "taskStatus": state,
        "message": "",
        "slaveId": attempt.agent_id,
        "host": attempt.host,
        "ipAddresses": tasks.addresses(attempt.host),
        "ports": attempt.ports,
        "version": timestamp(times.get(attempt.revision, attempt.start_s)),
    }


def _plan(deployment: Deployment) -> Json:
    return deployments.plan(deployment.id, deployment.time_s, [deployment])


def _step(deployment: Deployment) -> Json:
    plan = _plan(deployment)
    return {"plan": plan, "currentStep": plan["steps"][-1]}
