"""Themes with shares, guarantees, gangs, services and bookings."""

import math
from dataclasses import replace

from tests.kit.sharing import sizes
from tests.kit.sharing.scenario import HOUR_S, Fault, Job, Plan, Role, Scenario

USERS = ("ann", "bob", "cy", "dee", "eve")
_ROLE_SETS = (
    ("a",),
    ("a", "b"),
    ("a", "b"),
    ("a", "b", "c"),
    ("a", "b/x", "b/y"),
    ("a", "b", "b/x"),
)
SMALL, MEDIUM, LARGE = (1, 2, 0), (2, 4, 0), (4, 8, 0)
_GPU_AGENT, _GPU_TASK = (4, 8, 2), (1, 2, 1)


class Themes:
    """A source of scenarios. Each method that `cycle` lists returns one."""

    def __init__(self, source):
        self.random = source
        self.agents = [self.pick(LARGE, LARGE, LARGE, MEDIUM) for _ in range(self.pick(2, 2, 3))]
        self.role_names = self.pick(*_ROLE_SETS)
        self.plan = None
        if self.chance(0.25):
            self.plan = Plan(self.pick(0, 5), self.pick(5, 30), slots=self.chance(0.5))
            # Only the leaves of a plan hold resources.
            self.role_names = self.pick(*_ROLE_SETS[1:-1])
        self.schedulers = ["offers", "transactions", *["jobs"] * self.pick(0, 0, 0, 4)]

    def cycle(self):
        """Return the themes that consecutive seeds take in turn."""
        return (
            *(self.mixed, self.contest, self.queue, self.steady, self.mixed),
            *(self.choice, self.services, self.mixed, self.backlog),
        )

    def pick(self, *choices):
        return self.random.choice(choices)

    def chance(self, probability):
        return self.random.random() < probability

    def between(self, least, most):
        return self.random.randint(least, max(least, most))

    def hours(self, least, most):
        return self.between(int(least * HOUR_S), int(most * HOUR_S))

    @property
    def cpus(self):
        return sum(each[0] for each in self.agents if not each[2])

    def job(self, user, count, **fields):
        defaults = {"role": self.pick(*self.role_names), "scheduler": self.pick(*self.schedulers)}
        return Job(user, count, **defaults | fields)

    def roles(self, guarantees=0.3, limits=0.15):
        """Return policies for the roles. Only roles without subroles get guarantees."""
        roles, unowned = [], self.cpus - 2
        parents = {name.partition("/")[0] for name in self.role_names if "/" in name}
        for name in sorted({*self.role_names, *parents}):
            role = Role(name, self.pick(1, 1, 2, 3))
            if name not in parents and unowned > 0 and self.chance(guarantees):
                owned = self.between(1, min(4, unowned))
                role, unowned = replace(role, guarantee=sizes.times(SMALL, owned)), unowned - owned
            if name not in parents and self.chance(limits):
                cpus = self.between(max(2, role.guarantee[0]), self.cpus)
                role = replace(role, limit=(cpus, math.inf, math.inf))
            if self.plan and name not in parents:
                lend = any(role.guarantee) and self.chance(0.7)
                role = replace(role, lend=lend, borrow=self.chance(0.7))
            roles.append(role)
        return tuple(role for role in roles if role != Role(role.name))

    def faults(self, jobs, probability):
        """Return faults that happen soon after a job arrives, when the master is busiest."""
        hosts = [None] * self.chance(probability)
        hosts += [self.random.randrange(len(self.agents))] * self.chance(probability / 2)
        delays_s = (3.3, 8.3, 40.3, self.hours(0.1, 3))
        return tuple(Fault(self.pick(*jobs).start_s + self.pick(*delays_s), x) for x in hosts)

    def scenario(self, jobs, roles, faults=0.1, **fields):
        jobs = tuple(jobs)
        return Scenario(
            tuple(self.agents), jobs, roles, self.faults(jobs, faults), self.plan, **fields
        )

    def timed(self, job, limits):
        """Make a job finite, and give it a time limit with the probability `limits`."""
        longest_s = self.hours(*self.pick((0.05, 0.5), (0.5, 4), (0.5, 4), (8, 30)))
        run_s = (longest_s,) if job.gang or self.chance(0.5) else (longest_s, longest_s * 2 // 3)
        limit_s = self.pick(longest_s + 1, longest_s * 2) if self.chance(limits) else math.inf
        return replace(job, run_s=run_s, limit_s=limit_s)

    def arrival_s(self, jobs):
        """Return a time at which an earlier job is young, old, or about to reach its limit."""
        if not jobs:
            return 0
        other = self.pick(*jobs)
        delays_s = [0, self.between(2, 35), self.between(2, 70), *[self.hours(0.1, 3)] * 2]
        delays_s += [other.limit_s - 3] * (other.limit_s < math.inf)
        return other.start_s + self.pick(*delays_s)

    def mixed(self):
        """Return a scenario in which any feature may meet any other."""
        shapes = [SMALL, SMALL, MEDIUM, MEDIUM, LARGE]
        if not (self.plan and self.plan.slots) and self.chance(0.4):
            self.agents[0] = self.pick((8, 16, 0), (4, 16, 0), (6, 8, 0))
            shapes += [(1, 4, 0), (2, 1, 0), (3, 6, 0)]
        if not self.plan and self.chance(0.25):
            self.agents.append(_GPU_AGENT)
            shapes += [_GPU_TASK] * 3
        users, jobs = USERS[: self.between(2, 4)], []
        for _ in range(self.between(3, 6)):
            size = self.pick(*shapes)
            slots = 2 if size[2] else min(6, self.cpus // size[0])
            job = self.job(self.pick(*users), self.between(1, slots + 1), size=size)
            job = replace(job, start_s=self.arrival_s(jobs), priority=self.pick(0, 0, 0, 0, 1, -1))
            if self.chance(0.15):
                hosts = self.random.sample(range(len(self.agents)), self.between(1, 2))
                job = replace(job, hosts=tuple(sorted(hosts)))
            jobs.append(self._of_any_class(job))
        return self.scenario(jobs, self.roles(), faults=0.2)

    def _of_any_class(self, job):
        kind = self.pick("batch", "batch", "batch", "gang", "gang", "service", "engine", "old")
        if kind == "service":
            count = min(job.count, 3)
            return replace(job, count=count, min_ready=self.between(1, count))
        if kind == "engine":
            job = replace(job, preemptible=True)
            return self.timed(job, limits=0) if self.chance(0.5) else job
        if kind == "old":
            return self.timed(replace(job, scheduler="no-needs", priority=0), limits=0)
        return self.timed(replace(job, gang=kind == "gang", preemptible=self.chance(0.1)), 0.5)

    def contest(self):
        """Return a cluster that fills with work of different ages before the claimants arrive."""
        jobs, left, at_s = [], self.cpus, 0
        step_s = self.pick((3, 20), (3, 20), (600, 4 * HOUR_S))
        users = USERS[: self.between(1, 3)]
        while left > 0:
            size = self.pick(SMALL, SMALL, MEDIUM) if left > 1 else SMALL
            count = self.between(1, min(4, left // size[0]))
            user = self.pick(*users)
            role = self.role_names[users.index(user) % len(self.role_names)]
            job = self.job(user, count, size=size, role=role, start_s=at_s)
            job = replace(job, gang=count > 1 and self.chance(0.4), preemptible=self.chance(0.15))
            jobs.append(self.timed(job, limits=0.6) if self.chance(0.25) else job)
            left -= count * size[0]
            at_s += self.between(*step_s) + (HOUR_S if self.chance(0.1) else 0)
        if (limited := [job for job in jobs if job.limit_s < math.inf]) and self.chance(0.5):
            at_s = max(at_s, limited[0].start_s + limited[0].limit_s - 3)
        for user in self.random.sample(USERS, self.between(1, 2)):
            job = self.job(user, self.between(1, 3), size=self.pick(SMALL, SMALL, MEDIUM))
            job = replace(job, start_s=at_s, gang=self.chance(0.2), priority=self.pick(0, 0, 1))
            jobs.append(job)
            at_s += self.between(10, 100)
        roles = self.roles(guarantees=0.3 if self.plan else 0.1, limits=0)
        return self.scenario(jobs, roles)

    def choice(self):
        """Return a claimant that has many valid victims, which differ in size and age."""
        cause = self.pick("young", "old", "guarantee", "guarantee", "own rank", "own rank")
        jobs, left, at_s = [], self.cpus, 0
        step_s = (4, 9) if cause == "young" else (600, HOUR_S)
        while left > 0:
            size = self.pick(SMALL, SMALL, MEDIUM) if left > 1 else SMALL
            count = self.between(1, min(4, left // size[0]))
            job = self.job("ann", count, size=size, role="a", start_s=at_s)
            jobs.append(replace(job, gang=count > 1 and self.chance(0.6)))
            left, at_s = left - count * size[0], at_s + self.between(*step_s)
        at_s += self.pick(0, 4 * step_s[0])
        if self.chance(0.3):
            # The oldest job ends by itself within the grace period of a preemption.
            jobs[0] = replace(jobs[0], run_s=(at_s + 3,), limit_s=at_s + 3.5)
        size, count = self.pick((SMALL, 1), (SMALL, 1), (SMALL, 2), (MEDIUM, 1))
        claimant, roles = self.job("bob", count, size=size, role="b", start_s=at_s), ()
        if cause == "own rank":
            claimant = replace(claimant, user="ann", role="a", priority=1)
        elif cause == "guarantee":
            # An idle guarantee stays free, unless a plan lends it.
            self.plan = self.plan or Plan(0, 5)
            owned = Role("b", guarantee=sizes.times(size, count), lend=True)
            roles = Role("a", borrow=True), owned
        return self.scenario([*jobs, claimant], roles)

    def services(self):
        """Return a cluster that one user fills with services and batch work."""
        jobs, left, at_s = [], self.cpus, 0
        while left > 0:
            count = self.between(1, min(5, left))
            job = self.job("ann", count, role=self.role_names[0], start_s=at_s)
            if self.chance(0.7):
                job = replace(job, min_ready=self.between(1, count))
            jobs.append(job)
            left, at_s = left - count, at_s + self.pick(2, 5, 10, HOUR_S)
        for user in self.random.sample(USERS[:3], self.between(1, 2)):
            job = self.job(user, self.between(1, 4), start_s=at_s, size=self.pick(SMALL, MEDIUM))
            hosts = (self.random.randrange(len(self.agents)),) * self.chance(0.3)
            job = replace(job, hosts=hosts)
            jobs.append(replace(job, min_ready=1) if self.chance(0.25) else self.timed(job, 0.3))
            at_s += self.between(5, 100)
        return self.scenario(jobs, self.roles(guarantees=0.15, limits=0))

    def queue(self):
        """Return a batch queue of wide and narrow jobs, nearly all with time limits."""
        users, jobs, at_s = USERS[: self.between(1, 4)], [], 0
        for number in range(self.between(4, 7)):
            is_wide = number > 0 and self.chance(0.4)
            slots = self.cpus // 2
            count = self.between(slots // 2 + 1, slots) if is_wide else self.between(1, slots - 1)
            job = self.job(self.pick(*users), count, size=MEDIUM, gang=is_wide, start_s=at_s)
            jobs.append(self.timed(replace(job, priority=self.pick(*[0] * 5, 1)), limits=0.9))
            at_s += self.between(70, 900)
        return self.scenario(jobs, self.roles(guarantees=0, limits=0))

    def stream(self, user, count, **fields):
        """Return a job that replaces each task that finishes."""
        run_s = tuple(self.hours(2, 3) for _ in range(3))
        return self.job(user, count, run_s=run_s, repeats=True, **fields)

    def backlog(self):
        """Return a wide job that arrives behind the endless backlogs of other users."""
        self.agents = self.agents[:2]
        slots, jobs = self.cpus // 2, []
        for user in USERS[: self.between(1, 2)]:
            job = self.stream(user, slots + 2, size=MEDIUM, start_s=self.arrival_s(jobs))
            limit_s = self.pick(3 * HOUR_S + 1, math.inf)
            jobs.append(replace(job, limit_s=limit_s, preemptible=self.chance(0.15)))
        size = self.pick(SMALL, MEDIUM, LARGE)
        count = self.between(self.cpus // size[0] // 2, self.cpus // size[0]) or 1
        wide = self.job("eve", count, size=size, gang=True, start_s=self.arrival_s(jobs))
        jobs.append(replace(wide, run_s=(self.hours(1, 4),)))
        return self.scenario(jobs, self.roles(guarantees=0, limits=0), length_s=HOUR_S)

    def steady(self):
        """Return constant demand for tasks of one size, from engines or from streams of tasks."""
        has_streams = self.chance(0.5)
        self.agents = [LARGE] * (2 if has_streams else self.between(2, 4))
        has_needs = not has_streams or self.plan or self.chance(0.4)
        jobs = []
        for _ in range(self.between(2, 3 if has_streams else 4)):
            user, count = self.pick(*USERS[:3]), self.pick(2, *[self.cpus + 1] * 4)
            if not has_streams:
                job = self.job(user, count, preemptible=True)
            elif has_needs:
                job = self.stream(user, count)
            else:
                job = self.stream(user, self.cpus + 1, scheduler="no-needs")
            jobs.append(replace(job, start_s=len(jobs) * self.between(0, 100)))
        length_s = (11 if has_streams else 30) * HOUR_S
        return self.scenario(jobs, self.roles(), 0, length_s=length_s, steady=True)
