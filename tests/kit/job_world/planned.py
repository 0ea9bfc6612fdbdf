"""Scenarios of drains, maintenance, revocations and scaling, as a service's clients see them."""

import contextlib
import math

from mesos_py.errors import Conflict, InvalidValue, NotFound
from tests.kit.job_world.invariants import Invariants, require
from tests.kit.job_world.scenarios import Scenario
from tests.kit.job_world.world import World, batch

# The longest `drain` of the scenarios, and the second that the scheduler adds to it.
_LEAD_S = 6.001
# How long a restarted scheduler may take to hear of a deadline.
_RECOVERY_S = 10
# The longest kill grace of the scenarios, and time for messages and restarts.
_EXIT_S = 30


class Availability(Invariants):
    """The invariants of planned actions, in addition to the general ones.

    - `withdrawn-first`: No healthy instance is signalled while discovery lists it.
    - `minimum`: Ready instances fall below `instances - unavailable` only through a failure, a
      revocation or a drain's deadline. Scaling down to one or more never stops the last of them.
    - `drain-ends`: No task outlives a drain's deadline by much more than its kill grace.

    Attributes:
        deadlines: The virtual time of each drained host's deadline.
        lengths: The length of each host's drain. Its instances use no surge in the second half.
        is_calm: Whether machines and networks work. Otherwise only the general invariants hold.
    """

    def __init__(self, world, *, is_calm=True):
        super().__init__(world)
        self.deadlines, self.lengths, self.is_calm = {}, {}, is_calm
        self._started_s = -math.inf
        self._overdue, self._late = set(), set()

    @classmethod
    def of(cls, world, **options):
        """Replace the invariants of a world that has no jobs yet."""
        world.invariants = world.shell.observer = cls(world, **options)
        return world.invariants

    def on_start(self):
        self._started_s = self._world.now_s
        super().on_start()

    def on_stored(self, writes):
        world, before, listed = self._world, self._jobs, self._listed
        for process in world.launches():
            left_s = self.deadlines.get(process.host.name, math.inf) - world.now_s
            if left_s <= self.lengths.get(process.host.name, 0) / 2:
                self._late.add(process.task_id)
            if process.alive and left_s <= _LEAD_S:
                self._overdue.add(process.task_id)
                if self.is_calm:
                    self._check(left_s > -_EXIT_S, "drain-ends", process, "still runs")
        super().on_stored(writes)
        if not self.is_calm:
            return
        for task_id in listed - self._listed:
            self._check_withdrawal(world.processes[task_id])
        for name in before.keys() & self._jobs.keys():
            self._check_minimum(before[name], self._jobs[name])

    def _is_voluntary(self, task):
        return task["task_id"] not in self._overdue and super()._is_voluntary(task)

    def _uses_surge(self, task, rules):
        is_late = rules.surge and task["task_id"] in self._late
        return not is_late and super()._uses_surge(task, rules)

    def _check_withdrawal(self, process):
        # The master does not extend a deadline for a scheduler that is down.
        has_deadline = process.task_id in self._revoked | self._overdue
        was_down = self._started_s > (process.signalled_s or math.inf) - _RECOVERY_S
        if not process.at_fault and not (was_down and has_deadline):
            self._check(not process.signals, "withdrawn-first", process, "was still listed")

    def _check_minimum(self, old, job):
        if job["type"] != "service" or job["state"] in ("stopping", "stopped", "deleting"):
            return
        ready = {task["task_id"] for task in job["tasks"] if task["ready"]}
        gone = {task["task_id"] for task in old["tasks"] if task["ready"]} - ready
        excused = self._revoked | self._overdue
        gone = {each for each in gone - excused if not self._world.processes[each].at_fault}
        if not gone or job["ready"] >= old["ready"]:
            return
        minimum = job["instances"] - self._rules_of(job).unavailable
        if gone <= {t["task_id"] for t in job["tasks"] if t["message"] == "scaled down"}:
            minimum = max(minimum, min(1, job["instances"]))
        self._check(job["ready"] >= minimum, "minimum", gone, "leave", job["ready"], "of", minimum)


class PlannedWorld(World):
    """A world that also checks `Availability`."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        Availability.of(self)

    def drain(self, host, deadline_s=900, **config):
        drain(self, host, deadline_s, **config)

    def reactivate(self, host):
        super().reactivate(host)
        self.invariants.deadlines.pop(host.name, None)


def drain(world, host, deadline_s, **config):
    """Drain a host, and tell the world's `Availability` the deadline."""
    World.drain(world, host, deadline_s, **config)
    world.invariants.deadlines[host.name] = world.now_s + deadline_s
    world.invariants.lengths[host.name] = deadline_s


class PlannedScenario(Scenario):
    """A scenario of an operator's planned actions. Every fourth seed adds the general faults."""

    def __init__(self, seed):
        super().__init__(seed)
        self._checks = Availability.of(self.world, is_calm=seed % 4 != 3)
        self._kinds["j1"] = self._service

    def _fault(self):
        world, pick = self.world, self._pick
        hosts = list(world.hosts.values())
        processes = [each for each in world.alive() if each.started_s]

        def drain_some():
            for host in self._random.sample(hosts, pick(1, 1, 1, 2, len(hosts))):
                drain(world, host, pick(20, 60, 900))
                world.after(pick(10, 45, 120), lambda host=host: self._reactivate(host))

        def revoke():
            world.set_role("crowd", guarantees={"cpus": 8 * len(hosts)})
            world.after(pick(2, 20), lambda: world.set_role("crowd"))
            fields = {"role": "crowd", "cpus": 8, "instances": pick(1, 3), "paused": True}
            world.apply(batch("crowd", "run_s=15", **fields))
            world.post("crowd", "start")

        def crash_and_scale():
            process = pick(*processes or [None])
            if process is not None:
                process.exit(1)
                world.run_for(pick(0, 0.7))
                with contextlib.suppress(InvalidValue):
                    world.post(process.job, "scale", instances=pick(1, 1, 2))

        pick(
            *(drain_some, crash_and_scale) * 2,
            revoke,
            lambda: world.schedule_maintenance(*self._random.sample(hosts, pick(0, 1, 2))),
            pick(world.fail_over, world.shell.crash, world.shell.break_streams),
            *([] if self._checks.is_calm else [super()._fault] * 4),
        )()

    def _reactivate(self, host):
        with contextlib.suppress(Conflict, NotFound):
            self.world.reactivate(host)
            self._checks.deadlines.pop(host.name, None)

    def _end_faults(self):
        super()._end_faults()
        end_s = self.world.now_s + 200
        while self._checks.deadlines:
            require(self.world.now_s < end_s, "drain-ends", self._checks.deadlines)
            self.world.run_for(5)
            for name in list(self._checks.deadlines):
                self._reactivate(self.world.hosts[name])
                if not self.world.core.cluster.agents[self.world.hosts[name].id].deactivated:
                    self._checks.deadlines.pop(name, None)


def run(seed):
    """Run a scenario, and return how often each check applied."""
    scenario = PlannedScenario(seed)
    try:
        scenario.run()
    except Exception as error:
        error.add_note("\n".join([f"Seed {seed} ended with:", *scenario.world.timeline[-60:]]))
        raise
    return scenario.world.invariants.applied
