"""Themes with promised starts, restarts, distant bookings, idle resources and a fair-share wait."""

from dataclasses import replace
from functools import partial

from tests.kit.sharing import sizes
from tests.kit.sharing.feature_themes import FeatureThemes
from tests.kit.sharing.scenario import HOUR_S, Fault, Role
from tests.kit.sharing.themes import LARGE, MEDIUM, SMALL, USERS


class QueueThemes(FeatureThemes):
    def cycle(self):
        waited = (self.mixed, self.contest, self.services, self.backlog, self.mixed, self.bursts)
        return (
            *(self.promise, self.distant, self.scavengers, self.promise, self.restarted_queue),
            *(partial(self.with_fair_share_wait, theme) for theme in waited),
        )

    def with_fair_share_wait(self, theme):
        return replace(theme(), fair_share_wait_s=self.pick(0, 0, 2 * HOUR_S))

    def restart(self, user, at_s):
        """Return a failover, a restart of the user's schedulers, or both at once."""
        late = Fault(at_s + 0.3, user=user)
        return self.pick(late, late, replace(late, user=""), replace(late, spares_master=True))

    def behind(self, wide):
        """Return small jobs that arrive after a wide one, and would fit in what is kept for it."""
        jobs = []
        for user in self.random.sample(USERS[:4], self.between(1, 3)):
            start_s = wide.start_s + self.between(10, 300)
            job = self.job(user, self.between(1, 4), start_s=start_s)
            jobs.append(self.timed(job, limits=0.4))
        return jobs

    def wide(self, start_s):
        size = self.pick(SMALL, LARGE, LARGE)
        count = self.pick(1, len(self.agents))
        job = self.job("eve", count, size=size, gang=count > 1, start_s=start_s)
        return self.timed(job, limits=0.5)

    def promise(self):
        """Return a job whose start time limits guarantee, later jobs and a restart."""
        self.agents, jobs = [LARGE] * self.between(1, 2), []
        for host in range(len(self.agents)):
            run_s = self.hours(1, 12)
            job = self.job(self.pick("ann", "eve"), self.between(1, 4), hosts=(host,))
            jobs.append(replace(job, run_s=(run_s,), limit_s=run_s + 1))
        wide = self.wide(self.between(30, 600))
        scenario = self.scenario([*jobs, wide, *self.behind(wide)], self.roles(0, 0), 0)
        return replace(scenario, faults=(self.restart("eve", self.between(1000, 3000)),))

    def restarted_queue(self):
        scenario = self.queue()
        job = self.pick(*scenario.jobs)
        at_s = scenario.jobs[-1].start_s + self.between(5, HOUR_S)
        return replace(scenario, faults=(self.restart(job.user, at_s),))

    def distant(self):
        """Return a wide job behind a task that has run for long, and a stream of later work."""
        self.agents, age_s = [LARGE], self.hours(1, 20)
        old = self.job("ann", 1, run_s=(age_s + self.hours(1, 10),))
        wide = self.wide(age_s)
        run_s = tuple(self.hours(*self.pick((2, 3), (9, 14))) for _ in range(3))
        stream = replace(self.stream("bob", 4, start_s=age_s + 60), run_s=run_s)
        return self.scenario([old, wide, stream], self.roles(0, 0), length_s=HOUR_S)

    def scavengers(self):
        """Return preemptible work beside resources that are booked, reserved or guaranteed."""
        scenario = self.pick(self.promise, self.queue, self.reservation, self.unused_guarantee)()
        jobs = list(scenario.jobs)
        for user in self.random.sample(USERS, self.between(1, 2)):
            job = self.job(user, self.between(1, 6), size=self.pick(SMALL, MEDIUM))
            job = replace(job, preemptible=True, start_s=self.pick(*jobs).start_s + 40)
            jobs.append(self.timed(job, limits=0.3) if self.chance(0.5) else job)
        return replace(scenario, jobs=tuple(jobs))

    def unused_guarantee(self):
        """Return a role that comes late for its guarantee, while other roles want everything."""
        self.plan, count = None, self.between(1, self.cpus - 2)
        other = self.timed(self.job("ann", self.cpus), limits=0.3)
        owed = self.job("eve", count, role="lab", start_s=self.hours(0.1, 3))
        roles = (Role("lab", guarantee=sizes.times(SMALL, count)),)
        return self.scenario([other, self.timed(owed, limits=0.3)], roles)
