"""The client's calls for named jobs. All raise MesosPyError."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from frameworks.jobs.client.decoding import build
from frameworks.jobs.client.definitions import DefinitionCalls, JobSource, request_of
from frameworks.jobs.protocol import Json, job_path
from mesos_py.errors import InvalidValue, NotFound, Unavailable

if TYPE_CHECKING:
    from frameworks.jobs.client.job_types import Change, Endpoint, Job, Outcome

_FIRST_PAUSE_S: Final = 0.05
_MAX_PAUSE_S: Final = 0.5


class JobCalls(DefinitionCalls):
    """The part of `JobClient` that concerns services, batch jobs and schedules."""

    def apply(
        self,
        job: JobSource,
        *,
        secret_env: Mapping[str, str] | None = None,
        secret_files: Mapping[str, bytes] | None = None,
        dry_run: bool = False,
        if_version: int | None = None,
        owner: str | None = None,
        keep_instances: bool = False,
    ) -> Change:
        """Create or update a job, and send the local files and secrets that it names.

        Args:
            job: The fields of a job file, or the path of a file with one job.
            secret_env: Further secret variables.
            secret_files: The contents of further secret files, by path in the task.
            dry_run: Report the change without making it.
            if_version: Raise Conflict unless the job is at this version. 0 means a new job.
            owner: Change this principal's existing job, if several jobs have the name.
            keep_instances: Keep the instance count of an existing service, whatever `job` says.
        """
        from frameworks.jobs.cli import job_file

        request = request_of(job, secret_env, secret_files, is_submission=False)
        request.body["keep_instances"] = keep_instances
        if unread := job_file.unread_sources(request.body):
            try:
                stored = self.export(request.body["job"]["name"] + (f"@{owner}" if owner else ""))
            except NotFound:
                stored = {}
            job_file.check_sources(unread, stored)
        post = partial(self._post, "/jobs", if_version=if_version, owner=owner)
        reply = self._send(post, request, dry_run=dry_run)
        return _change_of(reply, "dry_run" if dry_run else "apply")

    def jobs(self) -> list[Job]:
        """List the jobs, sorted by name.

        Submissions without tasks may be omitted. Use `submissions` to list all submissions.
        """
        from frameworks.jobs.client.job_types import job_of

        return [job_of(row) for row in self.request("GET", "/jobs")["jobs"]]

    def status(self, name: str, *, limit: int = 1000) -> Job:
        """Return a job with up to `limit` of its tasks. Raises NotFound."""
        from frameworks.jobs.client.job_types import job_of

        return job_of(self.request("GET", job_path(name), {"limit": str(limit)}))

    def export(self, name: str, *, version: int | None = None) -> Json:
        """Return a job's definition as `apply` takes it, without the values of secrets."""
        query = {} if version is None else {"version": str(version)}
        return dict(self.request("GET", job_path(name, "export"), query)["job"])

    def endpoints(self, name: str | None = None, *, port: str | None = None) -> list[Endpoint]:
        """List the addresses of ready instances, optionally for one job or port name."""
        from frameworks.jobs.client.job_types import Endpoint

        query = {key: value for key, value in (("job", name), ("port", port)) if value is not None}
        return [build(Endpoint, e) for e in self.request("GET", "/endpoints", query)["endpoints"]]

    def scale(self, name: str, instances: int, *, if_version: int | None = None) -> Change:
        """Change the number of a service's instances."""
        return self._change(name, "scale", instances=instances, if_version=if_version)

    def restart(self, name: str, *, if_version: int | None = None) -> Change:
        """Replace all instances in a rolling update."""
        return self._change(name, "restart", if_version=if_version)

    def promote(self, name: str, *, if_version: int | None = None) -> Change:
        """Accept an update's canaries, and replace the other instances."""
        return self._change(name, "promote", if_version=if_version)

    def rollback(
        self, name: str, *, version: int | None = None, if_version: int | None = None
    ) -> Change:
        """Return to an earlier version, by default the previous stable one."""
        return self._change(name, "rollback", version=version, if_version=if_version)

    def start(
        self,
        name: str,
        *,
        env: Mapping[str, str] | None = None,
        failed: bool = False,
        repeat: int | None = None,
        scheduled_time: float | str | None = None,
        if_version: int | None = None,
    ) -> Change:
        """Start a stopped job, or a run of a batch job, with the options of `mesos-py job start`.

        With `failed`, only the unsuccessful indices of the latest run start again.
        """
        return self._change(
            name,
            "start",
            env=dict(env) if env else None,
            failed=failed or None,
            repeat=repeat,
            scheduled_time=scheduled_time,
            if_version=if_version,
        )

    def stop(
        self, name: str, *, grace_s: float | None = None, if_version: int | None = None
    ) -> Change:
        """Stop a job's tasks and schedule.

        With `grace_s`, the tasks skip the job's `drain` time and get at most `grace_s` to exit.
        """
        return self._change(name, "stop", grace=grace_s, if_version=if_version)

    def delete(self, name: str) -> Change:
        """Stop a job, and remove its versions and secrets."""
        return _change_of(self.request("DELETE", job_path(name)), "delete")

    def wait_for(self, change: Change | str, *, timeout_s: float | None = None) -> Outcome:
        """Wait for a change to finish. Given a job's name, wait for its latest update or run.

        Waiting continues through outages of the master. Raises TimeoutError, which does not affect
        the job.
        """
        from frameworks.jobs.cli import waiting
        from frameworks.jobs.client.job_types import Outcome, job_of

        until = time.monotonic() + (math.inf if timeout_s is None else timeout_s)
        endings: dict[str, waiting.Goal] = {"stop": waiting.stopped, "delete": waiting.deleted}
        if isinstance(change, str):
            name = change
            goal = waiting.current_goal(self.request("GET", job_path(name), {"limit": "0"}))
        elif change.action == "dry_run":
            raise InvalidValue("change", change.name, "is a dry run, which has changed nothing")
        else:
            name, goal = change.name, endings.get(change.action) or waiting.goal_of(vars(change))
        pause_s, prefix = _FIRST_PAUSE_S, None
        while True:
            try:
                with self._within(max(until - time.monotonic(), _MAX_PAUSE_S)):
                    job = self.request("GET", job_path(name), {"limit": "0"})
            except NotFound:
                break
            except Unavailable as error:
                text = error.message
            else:
                # A different task prefix means that the job was deleted and created again.
                if (prefix := prefix or job["task_prefix"]) != job["task_prefix"]:
                    break
                text, code = goal(job)
                if code is not None:
                    return Outcome(not code, text, job_of(job))
            if (left_s := until - time.monotonic()) <= 0:
                raise TimeoutError(f"job {name}: {text}")
            time.sleep(min(pause_s, left_s))
            pause_s = min(1.25 * pause_s, _MAX_PAUSE_S)
        return Outcome(goal in endings.values(), "deleted", None)

    def _change(self, name: str, action: str, **body: object) -> Change:
        return _change_of(self._post(job_path(name, action), **body), action)

    def _post(self, path: str, **body: object) -> Json:
        given = {key: value for key, value in body.items() if value is not None}
        return dict(self.request("POST", path, body=given))


def _change_of(reply: Json, action: str) -> Change:
    from frameworks.jobs.client.job_types import Change

    return build(Change, reply | {"action": action})
