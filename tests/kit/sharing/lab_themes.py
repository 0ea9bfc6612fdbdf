"""Themes with GPU servers whose jobs have no time limits, and with hundreds of agents."""

from dataclasses import replace

from tests.kit.sharing.scenario import HOUR_S
from tests.kit.sharing.themes import LARGE, MEDIUM, SMALL, USERS, Themes

_BOX = (16, 32, 4)


def _gpus(count):
    return count, 2 * count, count


class LabThemes(Themes):
    def __init__(self, source):
        super().__init__(source)
        self.plan, self.role_names = None, ("a",)
        self.agents = [_BOX] * self.between(1, 3)

    def cycle(self):
        return (*[self.lab, self.sweeps, self.whole_box, self.fragments] * 6, self.many_agents)

    def lab(self):
        """Return GPU jobs of all sizes, shells, notebooks and CPU work."""
        jobs = []
        for _ in range(self.between(5, 9)):
            job = self.job(self.pick(*USERS[:3]), 1, size=_gpus(1), start_s=self.arrival_s(jobs))
            match self.pick("train", "train", "train", "sweep", "shell", "notebook", "cpu"):
                case "train":
                    job = self.timed(replace(job, size=_gpus(self.pick(1, 2, 4))), limits=0)
                case "sweep":
                    job = self.timed(replace(job, count=self.between(3, 9)), limits=0)
                case "shell":
                    job = replace(job, run_s=(self.hours(0.2, 3),), limit_s=4 * HOUR_S)
                    job = replace(job, interactive=True)
                case "notebook":
                    job = replace(job, size=self.pick(MEDIUM, _gpus(1)), min_ready=1)
                case "cpu":
                    job = self.timed(replace(job, size=LARGE, count=self.between(1, 4)), limits=0)
            jobs.append(job)
        return self.scenario(jobs, ())

    def sweeps(self):
        """Return the sweeps of several users, one of whom also has a notebook and a shell."""
        self.agents = self.agents[:2]
        jobs = [self.job("bob", 1, size=LARGE, min_ready=1)]
        for number, user in enumerate(USERS[: self.between(2, 3)]):
            run_s = tuple(self.hours(1, 2) for _ in range(4))
            start_s = 100 * (number + 1)
            jobs.append(
                self.job(user, 7 * len(self.agents), size=_gpus(1), run_s=run_s, start_s=start_s)
            )
        shell = replace(jobs[1], count=1, interactive=True, start_s=self.hours(0.2, 2))
        return self.scenario([*jobs, shell], ())

    def whole_box(self):
        """Return a job for a whole server amid a stream of trainings that last for days."""
        jobs = [
            self.job("ann", 1, size=_gpus(self.pick(1, 3)), start_s=number * self.hours(3, 4))
            for number in range(self.between(5, 8))
        ]
        jobs = [replace(job, run_s=(self.hours(20, 60),)) for job in jobs]
        start_s = jobs[len(self.agents) - 1].start_s + HOUR_S
        wide = self.job("bob", 1, size=_gpus(4), run_s=(HOUR_S,), start_s=start_s)
        return self.scenario([*jobs, wide], ())

    def fragments(self):
        """Return preemptible tasks that leave a useless piece on each agent."""
        self.agents = [(8, 16, 0)] * self.between(2, 5)
        size = self.pick((3, 6, 0), (5, 10, 0))
        jobs = [self.job("ann", 8 // size[0] * len(self.agents), size=size, preemptible=True)]
        for user in USERS[1 : self.between(2, 3)]:
            job = self.job(user, self.between(1, 2), size=self.pick(size, LARGE))
            job = replace(job, start_s=self.arrival_s(jobs) + 1)
            jobs.append(self.pick(job, replace(job, min_ready=1), replace(job, preemptible=True)))
        return self.scenario(jobs, ())

    def many_agents(self):
        """Return a full cluster of 100 to 600 agents, and the newcomers who must start in it."""
        count = self.pick(100, 100, 150, 250, 600)
        self.agents = [LARGE] * count
        size, finite = self.pick(LARGE, (3, 6, 0)), self.between(1, 3)
        endless = self.job("ann", count - finite, size=size, preemptible=self.chance(0.5))
        jobs = [endless, self.timed(self.job("bob", finite, size=size, start_s=5), limits=0.5)]
        for user in USERS[2 : self.between(3, 4)]:
            job = self.job(user, self.between(1, 4), size=self.pick(SMALL, MEDIUM, LARGE))
            job = replace(job, start_s=self.arrival_s(jobs) + 10, gang=self.chance(0.4))
            jobs.append(self.timed(job, limits=0.3))
        return self.scenario(jobs, (), faults=0, length_s=HOUR_S)
