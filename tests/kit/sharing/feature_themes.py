"""Themes with pausing, booked windows, racks, GPU agents, owned hosts and past usage."""

from dataclasses import replace

from tests.kit.sharing.scenario import HOUR_S, Fault, Job, Plan, Role, Window
from tests.kit.sharing.themes import LARGE, MEDIUM, SMALL, USERS, Themes

# A paused task keeps its memory, so pausing needs agents that have some to spare.
_ROOMY = (4, 16, 0)
_GPU_AGENT = (8, 16, 4)


class FeatureThemes(Themes):
    def cycle(self):
        return (
            *(self.bursts, self.reservation, self.racks, self.bursts, self.gpus),
            *(self.owned_hosts, self.maintenance, self.bursts, self.past_usage, self.reservation),
        )

    def fill(self, users, limits, **fields):
        """Return long jobs that use all CPUs, of which most allow pausing."""
        jobs, left, at_s = [], self.cpus, 0
        while left > 0:
            size = self.pick(SMALL, SMALL, MEDIUM) if left > 1 else SMALL
            count = self.between(1, min(5, left // size[0]))
            user = self.pick(*users)
            role = self.role_names[users.index(user) % len(self.role_names)]
            job = self.job(user, count, **{"size": size, "role": role, "start_s": at_s} | fields)
            job = replace(job, gang=count > 1 and self.chance(0.3), pausable=self.chance(0.8))
            if self.chance(0.1):
                # Only a model can label a service as pausable. A job file is rejected.
                pausable = job.scheduler != "jobs"
                job = replace(job, gang=False, min_ready=count, pausable=pausable)
            elif self.chance(limits):
                run_s = self.hours(0.4, 3)
                job = replace(job, run_s=(run_s,), limit_s=run_s + self.pick(1, 300, run_s))
            jobs.append(job)
            left, at_s = left - count * size[0], at_s + self.between(2, 20)
        return jobs

    def burst(self, user, start_s, **fields):
        """Return short work, or work whose limit is just too long to count as short."""
        limit_s = self.pick(60, 120, 600, 600, 600, 620)
        run_s = (self.between(10, limit_s - 1), self.between(10, limit_s - 1))
        count, size = self.pick(1, 2, 3, 4, 9), self.pick(SMALL, SMALL, (1, 1, 0), MEDIUM)
        job = self.job(user, count, size=size, start_s=start_s, run_s=run_s, limit_s=limit_s)
        return replace(job, gang=1 < count < 4 and self.chance(0.3), **fields)

    def bursts(self):
        """Return short work that arrives at a cluster full of long tasks."""
        self.agents = [self.pick(_ROOMY, _ROOMY, _ROOMY, LARGE) for _ in self.agents]
        if self.plan:
            self.plan = replace(self.plan, slots=False)
        jobs = self.fill(USERS[: self.pick(1, 1, 2)], limits=0.3)
        at_s = jobs[-1].start_s + self.pick(5, 100, 600, 1200, HOUR_S)
        if self.chance(0.3):
            waiting = self.job(self.pick("ann", "eve"), self.between(2, 4), start_s=at_s - 3)
            jobs.append(self.timed(replace(waiting, gang=self.chance(0.5)), limits=0.5))
        first_s = at_s
        for _ in range(self.between(1, 3)):
            job = self.burst(self.pick("cy", "cy", "dee"), at_s)
            if self.chance(0.15):
                job = replace(job, user="ann", role=self.role_names[0], priority=self.pick(0, 1, 1))
            jobs.append(job)
            at_s += self.pick(7, 50, 400, 1500)
        hosts = [None] * self.chance(0.3) + [0] * self.chance(0.08)
        faults = tuple(Fault(first_s + self.pick(0.3, 4.3, 9.3, 55.3), host) for host in hosts)
        scenario = self.scenario(jobs, self.roles(guarantees=0.15, limits=0.1), 0)
        return replace(scenario, faults=faults, length_s=14 * HOUR_S)

    def window(self, role):
        hosts = self.random.sample(range(len(self.agents)), self.pick(1, 1, 2))
        start_s = self.hours(0.5, 4)
        announced_s = self.pick(0, 0, self.between(100, start_s - 100))
        end_s = start_s + self.hours(0.3, 2)
        return Window(tuple(sorted(hosts)), start_s, end_s, role, announced_s)

    def around(self, window):
        """Return the work of other roles before and during a window."""
        self.agents = [_ROOMY] * len(self.agents)
        jobs = self.fill(USERS[: self.pick(1, 2)], limits=self.pick(0.5, 1))
        for _ in range(self.between(1, 3)):
            at_s = max(1, window.start_s + self.pick(-HOUR_S, -1500, -700, -100, 300))
            job = self.job(self.pick(*USERS[:3]), self.between(1, 4), start_s=at_s)
            jobs.append(self.burst("dee", at_s) if self.chance(0.5) else self.timed(job, 0.8))
        return jobs

    def maintenance(self):
        """Return work with and without time limits around scheduled maintenance."""
        self.plan, window = None, self.window("")
        jobs, roles = self.around(window), self.roles(guarantees=0, limits=0)
        return self.scenario(jobs, roles, 0.15, windows=(window,), length_s=20 * HOUR_S)

    def reservation(self):
        """Return a busy cluster, and work for a reservation that arrives early, late or never."""
        self.plan = None
        window = replace(self.window("lab"), size=self.pick(None, None, MEDIUM))
        window = replace(window, lead_s=self.pick(window.lead_s, window.lead_s, 600))
        jobs = self.around(window)
        for _ in range(self.pick(0, 1, 1, 1, 2)):
            at_s = window.start_s + self.pick(-900, -30, -30, 0, 200)
            count, role = self.between(1, 2 * len(window.hosts) + 1), self.pick("lab", "lab/x")
            job = self.job("eve", count, size=self.pick(SMALL, MEDIUM), role=role, start_s=at_s)
            jobs.append(self.timed(replace(job, gang=self.chance(0.5)), limits=0.5))
        roles = self.roles(guarantees=0.1, limits=0)
        return self.scenario(jobs, roles, 0.15, windows=(window,), length_s=20 * HOUR_S)

    def racks(self):
        """Return gangs that require or prefer one rack, among other work."""
        self.agents = [self.pick(MEDIUM, LARGE) for _ in range(4)]
        racks = self.pick(
            ("r1", "r2", "r1", "r2"), ("r1", "r1", "r2", "r2"), ("r1", "", "r2", "r2")
        )
        jobs = []
        for _ in range(self.between(1, 3)):
            job = self.job("ann", self.between(1, 6), start_s=self.arrival_s(jobs))
            jobs.append(self.timed(job, limits=0.7))
        for _ in range(self.between(1, 2)):
            job = self.job(
                self.pick("bob", "cy"), self.between(2, 3), size=self.pick(SMALL, MEDIUM)
            )
            same = self.pick("require", "require", "prefer")
            job = replace(job, start_s=self.arrival_s(jobs) + 3, gang=True, same=same)
            jobs.append(self.timed(job, limits=0.5))
        return self.scenario(jobs, self.roles(guarantees=0.1, limits=0), racks=racks)

    def gpus(self):
        """Return GPU tasks of several sizes, and CPU work that overflows onto their agents."""
        self.plan, self.agents, jobs = None, [MEDIUM, _GPU_AGENT, _GPU_AGENT], []
        self.schedulers += ["jobs"] * 2
        for _ in range(self.between(3, 6)):
            size = self.pick((1, 2, 1), (1, 2, 1), (2, 4, 2), (2, 4, 4))
            job = self.job(self.pick("ann", "bob"), self.pick(1, 1, 2), size=size)
            jobs.append(self.timed(replace(job, start_s=self.arrival_s(jobs)), limits=0.5))
        for user in self.random.sample(USERS[2:], self.between(1, 2)):
            job = self.job(user, self.between(2, 7), start_s=self.arrival_s(jobs))
            jobs.append(self.timed(replace(job, surplus=self.chance(0.8)), limits=0.5))
        return self.scenario(jobs, self.roles(guarantees=0, limits=0))

    def owned_hosts(self):
        """Return a consumer that needs its hosts while other consumers fill the cluster."""
        self.agents, self.role_names = [LARGE] * 3, self.pick(("a",), ("a", "b"))
        self.plan = Plan(self.pick(0, 5), self.pick(5, 30), slots=self.chance(0.5))
        hosts = tuple(sorted(self.random.sample(range(3), self.pick(1, 1, 2))))
        roles = [Role(name, borrow=self.chance(0.8)) for name in self.role_names]
        roles.append(Role("web", lend=self.chance(0.8), hosts=hosts))
        jobs = [replace(job, pausable=False) for job in self.fill(USERS[:2], limits=0.2)]
        at_s = jobs[-1].start_s
        for _ in range(self.between(1, 2)):
            at_s += self.pick(30, 600, HOUR_S)
            job = self.job("eve", self.between(1, 5), role="web", start_s=at_s)
            job = replace(job, size=self.pick(SMALL, SMALL, MEDIUM), gang=self.chance(0.2))
            jobs.append(self.timed(job, limits=0.3) if self.chance(0.5) else job)
        return self.scenario(jobs, tuple(roles))

    def past_usage(self):
        """Return users who arrive after another has had the cluster for several half-lives.

        The master samples the usage every few seconds, so these scenarios are short.
        """
        self.plan, self.agents, half_life_s = None, [LARGE, LARGE], 900
        at_s = self.between(2 * half_life_s, 3 * half_life_s)
        if self.chance(0.5):
            run_s = tuple(self.between(200, 300) for _ in range(3))
            first = Job("ann", 5, MEDIUM, run_s=run_s, repeats=True)
            jobs = [
                replace(first, user=user, start_s=start_s, scheduler=self.pick(*self.schedulers))
                for user, start_s in (("ann", 0), ("bob", at_s))
            ]
            fields = {"steady": True, "length_s": at_s + 5 * half_life_s}
        else:
            jobs = [self.job("ann", self.between(4, 9), preemptible=self.chance(0.7))]
            for user in self.random.sample(USERS[:3], 2):
                job = self.job(user, self.between(2, 8), start_s=at_s, preemptible=self.chance(0.5))
                jobs.append(job)
                at_s += self.between(10, 300)
            fields = {"length_s": at_s + 2 * half_life_s}
        faults = (Fault(jobs[1].start_s - 20.3),) * self.chance(0.3)
        scenario = self.scenario(jobs, (), 0, half_life_s=half_life_s, **fields)
        return replace(scenario, faults=faults)
