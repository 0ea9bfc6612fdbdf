"""Random nights of a pipeline, with failures, repairs and wrong clocks, after which it recovers."""

import contextlib
import math
import random
from datetime import UTC, datetime

from mesos_py.errors import Conflict, InvalidValue, NotFound
from tests.kit.job_world.cluster import AGENT_TIMEOUT_S
from tests.kit.job_world.invariants import require
from tests.kit.job_world.pipeline_invariants import (
    NIGHT_S,
    PipelineInvariants,
    night_of,
    scheduled_s,
)
from tests.kit.job_world.scenarios import check_deletion
from tests.kit.job_world.world import World, batch

# From this seed on, most jobs set `wait_for_dependents`.
FIRST_WAITING_SEED = 1000
_STEPS = 16
_YEAR_S = 365 * 86400
# The longest that a restarted scheduler, or one whose clock was set, may take to notice a time.
_NOTICE_S = 35
# When in the night each nightly source runs.
_OFFSETS_S = {"early": 0, "late": 30}
_SHAPES = [
    {"early": [], "a": ["early"], "b": ["a"]},
    {"early": [], "a": ["early"], "b": ["early"], "join": ["a", "b"]},
    {"early": [], "late": [], "join": ["early", "late"]},
    {"early": [], "late": [], "a": ["early"], "b": ["early", "late"], "join": ["a", "b"]},
    {"early": [], "often": [], "a": ["early", "often"], "join": ["a", "early"]},
]


class PipelineScenario:
    """The run of one seed."""

    def __init__(self, seed):
        self._random = random.Random(seed)
        self.world = world = World(2, seed=seed, latency_s=self._pick(0.002, 0.05))
        world.invariants = world.shell.observer = PipelineInvariants(world, frequent=["often"])
        self._shape = _SHAPES[seed % len(_SHAPES)]
        self._jobs = {name: self._define(name) for name in self._shape}
        for job in self._jobs.values() if seed >= FIRST_WAITING_SEED else ():
            if job.get("schedule", {}).get("overlap") != "allow":
                job["wait_for_dependents"] = self._pick(True, True, False)
        self._error_s = 0
        # Since when the scheduler and its clock have been left alone, and each job as well.
        self._calm_s, self._changed_s = 0.0, {}

    def _pick(self, *choices):
        return self._random.choice(choices)

    def _define(self, name):
        job = batch(name, f"run_s={self._pick(0.5, 3, 6)}", cpus=1, timeout="20s")
        job |= self._pick({}, {"retries": 3}, {"retries": 1000})
        job |= self._pick({}, {}, {"instances": 2, "parallel": 1}, {"instances": 2, "gang": True})
        if after := self._shape[name]:
            return job | {"after": after}
        if name == "often":
            return job | {"command": "run_s=2", "schedule": {"every": "30s"}}
        start = datetime.fromtimestamp(_OFFSETS_S[name], UTC).isoformat()
        schedule = {"every": f"{NIGHT_S}s", "start": start}
        if name == "early":
            schedule = self._pick(schedule, {"cron": "*/2 * * * *"})
        overlap = self._pick("skip", "skip", "replace", "allow")
        return job | {"schedule": schedule | {"overlap": overlap}}

    def run(self):
        for job in self._jobs.values():
            self.world.apply(job)
        for _ in range(_STEPS):
            with contextlib.suppress(Conflict, NotFound, InvalidValue):
                self._pick(self._request, self._request, self._fault, self._fault, self._clock)()
            self._pass_time(self._pick(0.06, 2, 7, 25, 60, NIGHT_S, NIGHT_S + 45))
            self._check_reports()
        self._repair()
        self._check_recovery()
        check_deletion(self.world)

    def _pass_time(self, seconds):
        """Run, and fail a task at random meanwhile."""
        for _ in range(math.ceil(seconds / 2)):
            self.world.run_for(min(seconds, 2))
            started = [each for each in self.world.alive() if each.started_s]
            if started and self._random.random() < 0.1:
                self._pick(*started).exit(1)

    # --- Steps -----------------------------------------------------------------------------------

    def _request(self):
        world, name = self.world, self._pick(*self._jobs)
        job = self._jobs[name]

        def repeat():
            if runs := world.runs(name):
                world.post(name, "start", repeat=self._pick(*runs[-3:])["run"])

        def start():
            # A source's default time is the present, which may lie between two sources' times.
            night = night_of(world.now().wall_s) - self._pick(1, 2)
            time_s = night * NIGHT_S + _OFFSETS_S[name] if name in _OFFSETS_S else None
            world.post(name, "start", scheduled_time=time_s)

        def create_again():
            world.delete(name)
            world.until(lambda: name not in world.names())
            world.apply(job)

        self._pick(
            *(repeat, start, lambda: world.apply(job)) * 2,
            lambda: world.apply(job | {"cpus": 99}),
            lambda: world.apply(job | {"command": "run_s=0.5 code=1"}),
            lambda: world.apply(job | {"command": "hangs"}),
            lambda: world.apply(job | {"paused": True}),
            lambda: world.post(name, "stop"),
            create_again,
        )()
        self._changed_s[name] = world.now_s

    def _fault(self):
        world, host = self.world, self._pick(*self.world.hosts.values())

        def partition():
            host.partition()
            world.after(self._pick(2, AGENT_TIMEOUT_S + 1, 150), host.heal)

        def crowd():
            world.apply(batch("crowd", f"run_s={self._pick(40, 150)}", cpus=4, instances=2))
            world.post("crowd", "start")

        def crash_soon():
            world.shell.crash_at = world.shell.effects + self._random.randrange(12)

        def fail_over():
            down_s = self._pick(1, 5, 70, 170)
            self._calm_s = max(self._calm_s, world.now_s + down_s)
            world.fail_over(down_s)

        self._pick(partition, crowd, crash_soon, fail_over, lambda: host.reboot(10))()

    def _clock(self):
        """Set the clock wrong, or correct it, with or without a failover."""
        wrong_s = self._pick(-1, 1) * self._pick(300, 3600, 5 * 3600, _YEAR_S)
        self._set_clock_error(0 if self._error_s else wrong_s)

    def _set_clock_error(self, error_s):
        world = self.world
        world.log(f"the clock is now wrong by {error_s} s")
        if self._pick(True, False):
            world.fail_over()
        world.start_wall_s += error_s - self._error_s
        self._error_s, self._calm_s = error_s, max(self._calm_s, world.now_s)
        world.invariants.on_clock_set()

    # --- Checks ----------------------------------------------------------------------------------

    def _check_reports(self):
        """Check that the latest time of each undisturbed schedule has run or is reported."""
        world = self.world
        for name in _OFFSETS_S.keys() & self._jobs.keys() if world.shell.core else ():
            status, now_s = world.status(name), world.now().wall_s
            ago_s = (now_s - _OFFSETS_S[name]) % NIGHT_S
            is_on = status["state"] not in ("stopping", "stopped", "deleting")
            is_on &= not world.definition(name).get("paused")
            # A clock that is set back by up to a minute is waited for.
            is_calm = world.now_s - self._calm_s > _NOTICE_S + 60 and ago_s > _NOTICE_S
            if is_on and is_calm and world.now_s - ago_s > self._changed_s.get(name, 1):
                world.invariants.check_night_is_reported(status, round(now_s - ago_s))

    def _repair(self):
        """Do only what a user would think of: correct the clock and apply the right files."""
        world = self.world
        world.log("the faults end")
        world.shell.crash_at = math.inf
        if self._error_s:
            self._set_clock_error(0)
        with contextlib.suppress(NotFound):
            world.delete("crowd")
        for host in world.hosts.values():
            host.heal()
        for job in self._jobs.values():
            world.until(lambda job=job: self._try_to_apply(job))

    def _try_to_apply(self, job):
        with contextlib.suppress(Conflict):
            return self.world.apply(job)
        return None

    def _check_recovery(self):
        """Check that a whole night soon runs through, with its own date in every job."""
        world = self.world
        # The nights that have run under a clock that was a little ahead do not run again.
        times = (t for each in world.invariants.reported.values() for t in each)
        ahead = {night_of(t) for t in times if t - world.now().wall_s < 3 * 3600}
        night = night_of(world.now().wall_s) + 4
        while ahead & {night - 1, night}:
            night += 1
        world.run_for(night * NIGHT_S - 1 - world.now().wall_s)
        since_s = world.now_s
        world.run_for(NIGHT_S)
        for name in self._jobs.keys() - {"often"}:
            new = [each for each in world.launches(name) if each.launched_s > since_s]
            nights = [night_of(scheduled_s(each)) for each in new if each.wait_status == 0]
            expected = [night] * self._jobs[name].get("instances", 1)
            require(nights == expected, "recovers", name, nights, expected, world.wait_reason(name))


def run(seed):
    """Run a scenario, and return how often each check applied."""
    scenario = PipelineScenario(seed)
    try:
        scenario.run()
    except Exception as error:
        error.add_note(f"For the timeline, run: python -m tests.kit.job_world --pipeline {seed}")
        raise
    return scenario.world.invariants.applied
