"""Construction of the ExecutorInfo for workers and the TaskInfo for attempts."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from frameworks.mapreduce.core.state.effects import Launch
from frameworks.mapreduce.model.codec import encode
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.state.store import Store, WorkerConfig
from frameworks.runtime.sandbox_access import CA_VARIABLE, TOKEN_VARIABLE, authorities_of
from mesos_py import ExecutorInfo, Resources, TaskInfo, custom_executor, executor_task
from mesos_py.pools.task_secrets import add_secrets, is_secure
from mesos_py.resources.usable import take_any

MODULE: Final = "frameworks.mapreduce.worker"
# Grace period for a worker to kill its attempts and report them.
SHUTDOWN_S: Final = 5.0

_ID = re.compile(r"worker-(\d+)-\d+")


def prefix(epoch: int) -> str:
    """Return the prefix of the ids of workers started in an epoch."""
    return f"worker-{epoch}"


def epoch_of(worker_id: str) -> int | None:
    found = _ID.fullmatch(worker_id)
    return None if found is None else int(found[1])


def worker_config(options: TrackerOptions) -> WorkerConfig:
    env = dict(options.worker_env)
    if is_secure(options.identity):
        # This is stored, and tells successors that these workers also have the token.
        env[CA_VARIABLE] = authorities_of(options.identity)
    return WorkerConfig(
        command=(options.worker_python, "-P", "-m", MODULE),
        env=env,
        cpus=options.worker_needs.scalar("cpus"),
        mem_mb=options.worker_needs.scalar("mem"),
        user=options.user,
    )


class Workers:
    """A builder of TaskInfo messages, with a cache of each worker's ExecutorInfo.

    `token` is the shuffle token of a secure cluster.
    """

    def __init__(self, start: WorkerConfig, epoch: int, store: Store, token: str = "") -> None:
        self._token = token
        self._start = start
        self._epoch = epoch
        self._store = store
        self._known: dict[str, ExecutorInfo] = {}
        # The resources of the workers that use reserved resources, by worker id.
        self._reserved = store.worker_resources()

    def tasks(self, launch: Launch) -> list[TaskInfo]:
        """Build a TaskInfo for each attempt in a launch. Raises InvalidValue or TooLarge."""
        left = launch.offered
        executor = self._executor(launch.worker_id, left)
        if launch.starts_worker:
            own = Resources.from_proto("executor.resources", executor.resources)
            # Subtract the worker's own resources if the offer has them. If not, the worker is
            # probably running already, from an earlier launch that is not confirmed yet.
            left = left - own if left.contains(own) else left
        tasks = []
        for start in launch.starts:
            resources = take_any(left, start.resources)
            assert resources is not None, "the core placed more than was offered"
            left -= resources
            data = encode(start.work)
            name = start.attempt
            # Preemption is cheap, because a preempted attempt is retried and does not count as
            # failed.
            tasks.append(
                executor_task(
                    name,
                    name,
                    launch.agent_id,
                    executor,
                    data=data,
                    resources=resources,
                    revocation_cost=0,
                )
            )
        return tasks

    def gone(self, worker_id: str) -> None:
        self._known.pop(worker_id, None)
        if self._reserved.pop(worker_id, None) is not None:
            self._store.remove_worker_resources(worker_id)

    def keep_only(self, worker_ids: Collection[str]) -> None:
        """Forget the stored resources of the workers that are not in `worker_ids`."""
        for worker_id in [each for each in self._reserved if each not in worker_ids]:
            self.gone(worker_id)

    def _executor(self, worker_id: str, offered: Resources) -> ExecutorInfo:
        if (found := self._known.get(worker_id)) is not None:
            return found
        epoch = epoch_of(worker_id)
        is_new = epoch is None or epoch == self._epoch
        record = None if epoch is None or is_new else self._store.tracker(epoch)
        start = self._start if record is None else record.worker
        amounts = {"cpus": start.cpus, "mem": start.mem_mb}
        size = Resources.of(None, **{name: n for name, n in amounts.items() if n})
        if is_new and (taken := take_any(offered, size)) is not None and taken.has_reserved:
            self._store.put_worker_resources(worker_id, taken)
            self._reserved[worker_id] = taken
        executor = _executor(worker_id, start, self._reserved.get(worker_id, size))
        if CA_VARIABLE in start.env:
            add_secrets(executor.command, {TOKEN_VARIABLE: self._token})
        self._known[worker_id] = executor
        return executor


def _executor(worker_id: str, start: WorkerConfig, resources: Resources) -> ExecutorInfo:
    return custom_executor(
        worker_id,
        list(start.command),
        cpus=None,
        mem=None,
        resources=resources,
        env=start.env,
        user=start.user or None,
        shutdown_grace_s=SHUTDOWN_S,
    )
