"""Start and stop a service's instances to reach a version, within the update policy's limits.

An instance is *late* if it is still on a drained agent halfway to the deadline. Waiting longer
would risk an outage, so its replacement starts regardless of `surge`, and with the version that is
known to work. A `surge` of 0 is still respected, because it can mean that two copies of an index
must never run at once.

A drain without a deadline stops a ready instance only if the instance can start elsewhere. Such a
drain may last for days, and the operator has not asked for an outage.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from typing import Final

from frameworks.jobs.core.control import attempts, evictions, rights, successors
from frameworks.jobs.core.spec.job import SERVICE
from frameworks.jobs.core.state.records import Attempt, Job, Slot, Version, Wait, Want
from frameworks.jobs.core.state.room import Room, down_s, drain_deadline_s
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.templates import inputs
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.drains import is_deadline
from mesos_py.resources.usable import usable

NO_AGENT: Final = "no agent that matches the new version is large enough for it"
# A function that returns whether an instance could be placed now if the given attempt had ended.
type HasRoom = Callable[[State, Job, Version, Slot, Attempt], bool]


class Rollout:
    """The decisions about which instances of a service to start and stop in one scheduling round.

    `indices` maps each wanted index to its agent ID for a system job, and to "" for a service.
    """

    def __init__(self, s: State, job: Job, indices: Mapping[int, str], has_room: HasRoom) -> None:
        self._s, self._job, self._indices, self._has_room = s, job, indices, has_room
        self._policy = job.spec.update
        self._live = [each for each in job.attempts.values() if each.index in indices]
        self._late = {each for each in self._live if each.is_late and self._policy.surge}
        # Attempts that are stopping still hold resources, so they count against `surge`.
        self._tasks = Counter(each.index for each in self._live if each not in self._late)
        self._extra = self._tasks.total() - len(self._tasks)
        self._room: Room | None = None

    @property
    def _min_available(self) -> int:
        return len(self._indices) - self._policy.unavailable

    def canaries(self) -> None:
        """Keep the canaries running beside the stable instances."""
        version, policy = self._job.current, self._policy
        have = {a.index for a in self._live if a.revision == version.revision and not a.stopping}
        missing = [index for index in self._indices if index not in have]
        for index in missing[: max(0, policy.canary - len(have))]:
            self._want(version, self._slot(index), policy.surge + policy.canary)

    def converge(self, version: Version, *, replace: bool) -> None:
        """Bring the service's instances in line with `version`.

        Request an instance for each empty index, and move the instances that must leave their
        agents. If `replace` is true, also replace the instances that run a different revision,
        within the limits of `surge` and `unavailable`.
        """
        job, groups = self._job, defaultdict(list)
        canary = job.current.revision if version.revision != job.current.revision else None
        for each in self._live:
            is_ending = each.stopping or (each.dying and each in self._late)
            if not is_ending and each.revision != canary:
                groups[each.index].append(each)
        limit = self._policy.surge + len({a.index for a in self._live if a.revision == canary})
        for index in self._indices:
            if index not in groups:
                self._want(version, self._prepared_slot(index, version), limit)
        outdated = replace and any(g[0].revision != version.revision for g in groups.values())
        outdated |= any(each.outdated for each in self._live)
        if not (outdated or job.vacating or any(len(group) > 1 for group in groups.values())):
            return
        # Stop no instance unless the framework is able to launch a replacement.
        self._room = self._s.watch(version, job, always=job.vacating)
        if not rights.may_launch(self._s, job, version) or self._room is None:
            return
        self._release_canaries(canary)
        known = [group for group in groups.values() if all(_is_settled(job, a) for a in group)]
        if self._late and job.stable is not None and job.stable.revision != version.revision:
            known = self._move_without_update(job.stable, known, limit)
        sole = [last for group in known if (last := self._thin(group, version)) is not None]

        def is_old(each: Attempt) -> bool:
            return each.outdated if each.revision == version.revision else replace

        old = [each for each in sole if is_old(each)]
        moving = [each for each in sole if not is_old(each)]
        moving = [each for each in moving if self._down_s(each) < math.inf]
        if reason := inputs.obstacle(self._s, job, version):
            for each in (*old, *moving):
                self._wait(each.index, reason)
            return
        # Move instances that face a drain or preemption before updating others, because those moves
        # have a deadline.
        urgent = [each for each in moving if self._down_s(each) == -math.inf]
        self._move(version, urgent, limit)
        self._update(version, old, limit)
        self._move(version, [each for each in moving if self._down_s(each) > -math.inf], limit)

    def _move_without_update(
        self, stable: Version, groups: list[list[Attempt]], limit: int
    ) -> list[list[Attempt]]:
        """Replace instances that are late to leave a drained agent, using the stable version.

        Each group holds the attempts of one index. Returns the groups that were not handled.
        """
        others = []
        for group in groups:
            ready = [each for each in group if each.ready]
            if self._late.isdisjoint(ready) or any(a.revision != stable.revision for a in ready):
                others.append(group)
            elif (last := self._thin(group, stable)) is not None and last in self._late:
                self._want(stable, Slot(last.index, leaves=last.agent_id), limit)
        return others

    def _release_canaries(self, revision: int | None) -> None:
        """Stop drained or outdated canaries whose index also has a stable instance.

        The `canaries` method starts their replacements.
        """
        covered = {a.index for a in self._live if a.revision != revision and a.counts}
        for each in self._live:
            must_go = each.outdated or self._is_drained(each)
            if each.revision == revision and each.index in covered and must_go:
                self._stop(each, self._job.current)

    def _thin(self, group: list[Attempt], version: Version) -> Attempt | None:
        """Stop the redundant attempts of one index.

        Keep the best attempt. Until that attempt is stable, also keep a ready predecessor. Return
        the best attempt if it is the only one left, or None while the handover is in progress.
        """
        if len(group) == 1:
            return group[0]

        def merit(each: Attempt) -> tuple[bool, bool, float, float, bool, bool, float]:
            fit = not each.lost_s, each.revision == version.revision
            # If all attempts have outdated templates, prefer the newest attempt. Otherwise,
            # endpoints that keep changing would cause every replacement to be discarded.
            rendered_s = each.start_s if each.outdated else math.inf
            return *fit, self._down_s(each), rendered_s, each.counts, each.ready, -each.start_s

        best = max(group, key=merit)
        serving = max(group, key=lambda each: (each.counts, each.ready, each is not best))
        if best.counts or not serving.ready or merit(serving)[:4] == merit(best)[:4]:
            serving = best
        for each in group:
            if each not in (best, serving):
                self._stop(each, version)
        return best if serving is best else None

    def _available(self, version: Version) -> int:
        """Count the indices with a ready instance. An instance of `version` must also be stable."""
        ready = (each for each in self._live if each.ready and each.confirmed)
        return len({a.index for a in ready if a.proven or a.revision != version.revision})

    def _update(self, version: Version, old: list[Attempt], limit: int) -> None:
        spare = self._available(version) - self._min_available
        is_futile = bool(old) and spare > 0 and not self._fits_an_idle_agent(version)
        for each in sorted(old, key=lambda each: (each.ready, self._down_s(each), each.index)):
            stays = self._down_s(each) > -math.inf
            if stays and successors.can_reload(self._job, each, version, self._room):
                # A reload takes no instance out of service, so one is allowed at a time even if
                # `unavailable` is 0.
                if spare + (not self._policy.unavailable) <= 0:
                    self._wait(each.index, "reloads its templates once more instances are stable")
                    continue
                spare -= 1
                if self._prepare(each, version):
                    successors.reload(self._s, self._job, each, version)
            elif each.ready and is_futile:
                self._wait(each.index, NO_AGENT)
            elif not each.ready or spare > 0:
                spare -= each.ready
                if not each.ready or self._prepare(each, version):
                    self._stop(each, version)
            elif self._extra < limit or each in self._late:
                self._want(version, self._slot(each.index), limit)
            elif not limit:
                self._wait(
                    each.index, "is updated once more instances are ready (update.unavailable)"
                )

    def _prepare(self, attempt: Attempt, version: Version) -> bool:
        """Have an instance's agent prepare `version`, and return whether that is done."""
        assert self._room is not None
        if reason := successors.prepare(self._s, self._job, attempt, version, self._room):
            self._wait(attempt.index, reason)
        return not reason

    def _fits_an_idle_agent(self, version: Version) -> bool:
        room, task = self._room, version.spec.task
        assert room is not None
        matching = (each for each in room.view if not room.exclusion(task, each))
        return any(usable(room.total(each)).contains(task.size) for each in matching)

    def _move(self, version: Version, moving: list[Attempt], limit: int) -> None:
        available = self._available(version) if moving else 0
        # Keep the last available instance until its replacement runs, if `surge` allows both to run
        # at once.
        may_stop = available > max(self._min_available, min(1, limit))
        for each in sorted(moving, key=lambda each: (each.ready, self._down_s(each))):
            if not is_movable(self._job) and not self._has_deadline(each):
                self._wait(each.index, "cannot move, so it runs until the drain gets a deadline")
                continue
            if not is_movable(self._job) and evictions.is_still_needed(self._s, self._job, each):
                self._wait(each.index, "stops for the drain once the other work has left")
                continue
            slot = Slot(each.index, up_until_s=self._down_s(each), leaves=each.agent_id)
            if (may_stop or not each.ready) and self._gains_from_stop(
                version, slot, each, available
            ):
                self._stop(each, version)
                return
            may_stop &= not each.ready
            if self._extra < limit or each in self._late:
                self._want(version, slot, limit)
            else:
                host = agent_name(each.host)
                self._wait(each.index, f"waits for its turn and for room to leave {host}")

    def _gains_from_stop(
        self, version: Version, slot: Slot, attempt: Attempt, available: int
    ) -> bool:
        """Return whether an instance that must move should stop before its replacement starts."""
        # Do not delay a drain with a deadline by waiting for capacity elsewhere. Stop the instance
        # now if other instances are available, or if it cannot move to another agent anyway.
        if self._has_deadline(attempt) and (available > 1 or not is_movable(self._job)):
            return True
        return self._has_room(self._s, self._job, version, slot, attempt)

    def _want(self, version: Version, slot: Slot, max_extra: int) -> None:
        job, index = self._job, slot.instance
        if self._tasks[index]:
            if self._extra >= max_extra:
                self._wait(index, "waits for an earlier task to end")
                return
            self._extra += 1
        self._tasks[index] += 1
        retry = job.retries.get((0, version.revision, index))
        if retry is not None and self._s.now_s < retry.due_s:
            self._s.wake(job, retry.due_s)
            # Start watching the agents' resources now, so that they are known when the backoff
            # ends.
            self._s.watch(version, job)
        elif job.wants and job.wants[-1].version is version:
            job.wants[-1].slots.append(slot)
        else:
            job.wants.append(Want(version, None, [slot]))

    def _stop(self, attempt: Attempt, version: Version) -> None:
        if attempt.revision != version.revision:
            reason = f"replaced by version {version.number}"
        elif self._is_drained(attempt):
            reason = evictions.DRAINED
        elif attempt.outdated:
            reason = "restarted because the output of a template changed"
        elif attempt.revocation is not None:
            reason = f"moved before a revocation: {attempt.revocation.reason}"
        else:
            reason = "moved for maintenance" if self._down_s(attempt) < math.inf else "redundant"
        attempts.stop(self._s, self._job, attempt, reason)

    def _wait(self, index: int, reason: str) -> None:
        self._job.waits.append(Wait(0, [(index, index)], reason))

    def _slot(self, index: int) -> Slot:
        return Slot(index, self._indices[index])

    def _prepared_slot(self, index: int, version: Version) -> Slot:
        """Tie an instance to the agent that has prepared it, while its place there is reserved."""
        s, framework = self._s, self._s.find_framework(version)
        place = framework.vacancies.get((self._job, index)) if framework else None
        if place and place.is_prepared and s.now_s < place.until_s and is_movable(self._job):
            room = s.watch(version, self._job)
            agent = room.view.agents.get(place.agent_id) if room else None
            if agent is not None and not agent.inactive and agent.unavailability is None:
                s.wake(self._job, place.until_s)
                return Slot(index, place.agent_id)
        return self._slot(index)

    def _is_drained(self, attempt: Attempt) -> bool:
        if self._room is None or self._job.type != SERVICE:
            return False
        return drain_deadline_s(self._room.view.agents.get(attempt.agent_id)) < math.inf

    def _has_deadline(self, attempt: Attempt) -> bool:
        """Return whether a drain will stop the attempt even if the attempt has nowhere to go."""
        if self._room is None or not self._is_drained(attempt):
            return False
        return is_deadline(drain_deadline_s(self._room.view.agents.get(attempt.agent_id)))

    def _down_s(self, attempt: Attempt) -> float:
        """Return when maintenance starts on the attempt's agent.

        Return -inf if a drain or revocation forces the attempt to leave, and inf if it can stay.
        """
        if self._is_drained(attempt):
            return -math.inf
        if self._room is None or not is_movable(self._job):
            return math.inf
        if attempt.revocation is not None and attempt.revocation.called_off_s == math.inf:
            return -math.inf
        return down_s(self._room.view.agents.get(attempt.agent_id))


def _is_settled(job: Job, attempt: Attempt) -> bool:
    if attempt.lost_s:
        return attempt.confirmed and job.spec.replace_after_s < math.inf
    # If the agent is already killing the task, leave the task alone. Stopping it here would hide
    # the failure.
    return attempt.confirmed and not attempt.dying


def is_movable(job: Job) -> bool:
    """Return whether the job's instances can move to other agents ahead of maintenance."""
    return job.type == SERVICE and not job.spec.task.is_pinned
