"""What the owner of a nightly pipeline relies on, checked from the API and the processes."""

from datetime import datetime

from tests.kit.job_world.invariants import Invariants

# A simulated night. Each nightly schedule has its time in the first half.
NIGHT_S = 120
_HOURS_3_S = 3 * 3600
_NO_RUN = ("missed", "skipped")


def night_of(time_s):
    return int(time_s // NIGHT_S)


def scheduled_s(process):
    return datetime.fromisoformat(process.env["MESOS_PY_SCHEDULED_TIME"]).timestamp()


class PipelineInvariants(Invariants):
    """The common checks, and those of `after` and schedules.

    Attributes:
        frequent: The jobs that run several times a night.
        reported: The scheduled times that each job has shown in its history, by task prefix.
    """

    def __init__(self, world, frequent=()):
        super().__init__(world)
        self.frequent, self.reported = frequent, {}
        self._clock_was_set, self._premature = False, set()
        # The runs that a user asked for, and those that continue them with a new version.
        self._by_hand = set()

    def on_clock_set(self):
        """Let the times run again that a clock had reached which was more than 3 hours ahead."""
        self._clock_was_set, limit_s = True, self._world.now().wall_s + _HOURS_3_S
        for key in [key for key in self._run_of_time if key[1] > limit_s]:
            self._premature.add((key[0], self._run_of_time.pop(key)))

    def _check_runs(self, job):
        prefix, numbers = job["task_prefix"], {run["run"] for run in job["runs"]}
        if self._clock_was_set:
            # Only the runs in the history are promised not to repeat.
            kept = self._run_of_time.items()
            self._run_of_time = {k: run for k, run in kept if k[0] != prefix or run in numbers}
        timely = [run for run in job["runs"] if (prefix, run["run"]) not in self._premature]
        self._check(len(job["runs"]) <= 20, "bounded", job)
        super()._check_runs(job | {"runs": timely})
        for run in job["runs"]:
            if run["cause"] == "schedule":
                self.reported.setdefault(prefix, set()).add(run["scheduled_time"])
            elif run["cause"] == "start":
                self._by_hand.add((prefix, run["scheduled_time"]))

    def _check_claim(self, task_id, transaction_id):
        is_new = task_id not in self._claims
        super()._check_claim(task_id, transaction_id)
        if not is_new:
            return
        job, task = self._tasks[task_id]
        run = next(each for each in job["runs"] if each["run"] == task["run"])
        self._check_overlap(job, task)
        if self._waits_for_dependents(job) or run["backfill"]:
            self._check_children_are_idle(job, task)
        for name in job["after"]:
            self._check_parent_is_idle(task_id, name)
        was_asked = (job["task_prefix"], run["scheduled_time"]) in self._by_hand
        if job["after"] and (run["cause"] == "after" or not was_asked):
            self._check_inputs(job, run, task_id)

    def _live(self, job):
        """Return a job's processes that run on an agent which the master can reach."""
        own = (p for p in self._world.alive() if p.task_id.startswith(job["task_prefix"]))
        return [each for each in own if each.task_id not in self._lost]

    def _check_overlap(self, job, task):
        schedule = self._rules_of(job).job.get("schedule")
        if schedule and schedule.get("overlap") != "allow":
            others = [each for each in self._live(job) if each.run != task["run"]]
            self._check(not others, "no-overlap", task["task_id"], "would run beside", others)

    def _waits_for_dependents(self, job):
        return self._rules_of(job).job.get("wait_for_dependents", False)

    def _check_children_are_idle(self, job, task):
        children = (each for each in self._jobs.values() if job["name"] in each["after"])
        readers = [process for each in children for process in self._live(each)]
        self._check(not readers, "input-protected", task["task_id"], "starts beside", readers)

    def _writing_runs(self, name):
        """Return a parent's runs that can have touched its result, newest first."""
        if (parent := self._jobs.get(name)) is None:
            return []
        runs = [each for each in parent["runs"] if each["state"] not in _NO_RUN]
        prefix, waits = parent["task_prefix"], self._waits_for_dependents(parent)
        launched = {each.run for each in self._world.launches() if each.task_id.startswith(prefix)}
        launched.update(task["run"] for task in parent["tasks"])
        return [each for each in runs if each["run"] in launched or not (waits or each["backfill"])]

    def _check_parent_is_idle(self, task_id, name):
        if (parent := self._jobs.get(name)) is not None:
            busy = [run["run"] for run in self._writing_runs(name) if run["state"] == "running"]
            busy += self._live(parent)
            self._check(not busy, "parent-finished", task_id, "starts during", name, busy)

    def _check_inputs(self, job, run, task_id):
        nights = set()
        for name in job["after"]:
            last = next(iter(self._writing_runs(name)), None)
            is_good = last is not None and last["state"] == "succeeded"
            self._check(is_good, "parent-succeeded", task_id, "starts after", name, last)
            if name not in self.frequent and last["scheduled_time"]:
                nights.add(night_of(last["scheduled_time"]))
        # A parent that keeps outlasting its period cannot keep up with the others.
        recent = (each["runs"][:4] for each in self._jobs.values() if each["schedule"])
        if any(sum(each["state"] == "skipped" for each in runs) > 1 for runs in recent):
            return
        self._check(len(nights) <= 1, "same-night", task_id, "mixes the nights", nights)
        if not run["succeeded"] and all(each["run"] != run["run"] for each in job["ended"]):
            has_others = any(t["task_id"] in self._claims for t in job["tasks"][1:])
            own = run["scheduled_time"] and night_of(run["scheduled_time"])
            is_right = has_others or nights == {own}
            self._check(is_right, "own-date", task_id, "is for night", own, "but reads", nights)

    def check_night_is_reported(self, job, time_s):
        found = self.reported.get(job["task_prefix"], ())
        self._check(time_s in found, "every-night", job["name"], "has no record of", time_s)
