"""A generator of small scenarios from a seed."""

import math
import random
from dataclasses import replace

from tests.kit.sharing import sizes
from tests.kit.sharing.scenario import Agent, Event, Framework, Job, Plan, Policy, Scenario

# "plan" applies a plan, and "no-plan" runs the plan allocator without one.
ALLOCATORS = ("drf", "plan", "priority", "drf", "plan", "lottery", "drf", "plan", "no-plan")
# From this seed on, the real job scheduler replaces most of the models that it can.
FIRST_JOBS_SEED = 1_000_000
MISSING_HOST = "typo"
_RACKS = ("r1", "r2")
_SLOT = "cpus:1;mem:2048"
_ROLE_SETS = (
    ("a", "b"),
    ("a", "b"),
    ("a", "b", "c"),
    ("a", "b", "c", "d"),
    ("a", "b/x", "b/y"),
    ("a", "b", "b/x"),
)


def allocator_of(seed):
    return ALLOCATORS[seed % len(ALLOCATORS)]


def generate(seed):
    """Return the scenario of a seed."""
    return _Generator(seed).scenario()


def _as_jobs(framework):
    """Hand a framework to the job scheduler, which has no gangs and runs GPU jobs separately."""
    uses_gpus = {job.size[2] > 0 for job in framework.jobs}
    if len(uses_gpus) > 1 or any(
        job.gang or (job.rack and framework.rack) for job in framework.jobs
    ):
        return framework
    return replace(framework, kind="jobs", gpu_capable=uses_gpus.pop())


class _Generator:
    def __init__(self, seed):
        self.seed = seed
        self.random = random.Random(seed)
        self.allocator = allocator_of(seed)
        # Every task of a stream costs an allocation cycle, so those scenarios are smaller.
        self.theme = self.pick(*["mixed"] * 7, "streams", "overtaking", "holds")
        self.has_streams = self.theme in ("streams", "overtaking")
        self.agents = self._agents()
        self.hosts = [agent.host for agent in self.agents]
        self.capacity = sizes.total(agent.size for agent in self.agents)
        self.plan = self._plan() if self.allocator == "plan" else None

    def pick(self, *choices):
        return self.random.choice(choices)

    def chance(self, probability):
        return self.random.random() < probability

    def scenario(self):
        frameworks = self._frameworks()
        if self.seed >= FIRST_JOBS_SEED:
            frameworks = tuple(_as_jobs(each) if self.chance(0.7) else each for each in frameworks)
        roles = sorted({each.role for each in frameworks})
        if self.chance(0.15):
            index = self.random.randrange(len(self.agents))
            self.agents[index] = replace(
                self.agents[index], reserved=(2, 4, 0), reserved_for=self.pick(*roles)
            )
        return Scenario(
            seed=self.seed,
            allocator=self.allocator,
            length_s=self._length_s(),
            agents=tuple(self.agents),
            frameworks=frameworks,
            policies=self._policies(roles),
            events=self._events(),
            plan=self.plan,
            exit_s=self.pick(0.0, 0.0, 0.5, 3.0),
        )

    def _length_s(self):
        if self.has_streams:
            return 110 if self.theme == "overtaking" else 70
        if self.theme == "holds":
            # The short runs end during a hold, so that check 4 can remove it.
            return self.pick(50, 180)
        return 160 if self.plan and self.plan.grace_s > 10 else 120

    def _agents(self):
        count = self.random.randint(2, 3) if self.has_streams else self.pick(2, 2, 3, 3, 4, 5, 6)
        with_gpus = self.chance(0.25)
        agents = []
        for number in range(count):
            cpus = self.pick(2, 4) if self.has_streams else self.pick(2, 4, 4, 4, 6, 8)
            gpus = self.pick(2, 4) if with_gpus and (number == 0 or self.chance(0.3)) else 0
            agents.append(Agent(f"h{number}", (cpus, 2 * cpus, gpus), self.pick(*_RACKS)))
        return agents

    def _plan(self):
        return Plan(
            slot=self.pick(_SLOT, "cpus:1", ""),
            delay_s=self.pick(1, 5),
            grace_s=self.pick(2, 5, 5, 30),
            second_group=(self.hosts[-1],) if self.chance(0.25) else (),
            paced=self.chance(0.4),
            reclaim_on=self.pick("hungry", "stated"),
        )

    def _frameworks(self):
        roles = list(self.pick(*_ROLE_SETS))
        self.random.shuffle(roles)
        count = self.random.randint(2, 3 if self.has_streams else 5)
        return tuple(
            self._framework(number, roles[number] if number < len(roles) else self.pick(*roles))
            if self.chance(0.85)
            else self._framework(number, self.pick(*roles))
            for number in range(count)
        )

    def _framework(self, number, role):
        kind = self.pick("offers", "offers", "offers", "commits", "commits", "old")
        start_s = float(self.random.randint(1, 30)) if number else 0.0
        if number == 1 and self.theme in ("overtaking", "holds"):
            kind = self.pick("offers", "commits")
            jobs = [self._large_job(float(self.random.randint(3, 10)))]
        elif self.theme == "overtaking" or (self.theme == "streams" and self.chance(0.5)):
            jobs = [self._stream(start_s)]
        elif self.theme == "holds":
            jobs = [self._timed_job(start_s)]
        elif number == 0 and self.chance(0.7):
            jobs = [self._filler()]
        elif kind != "old" and self.chance(0.3):
            jobs = [self._pinned(self._gang(start_s))]
        else:
            jobs = [self._pinned(self._job(start_s))]
            if self.chance(0.2):
                jobs.append(self._pinned(self._job(start_s + self.pick(0, 10))))
        return Framework(
            name=f"f{number}",
            role=role,
            kind=kind,
            jobs=tuple(jobs),
            gpu_capable=any(job.size[2] for job in jobs)
            or (self.capacity[2] > 0 and self.chance(0.7)),
            rack=self.pick(*_RACKS) if self.chance(0.07) else "",
            split_needs=kind != "old" and self.chance(0.3),
            suppresses=kind == "commits" or self.chance(0.8),
            refuse_scraps_s=5.0 if kind == "commits" or self.chance(0.2) else 120.0,
            keep_s=self.pick(0.0, 1.5) if kind == "offers" and jobs[0].gang else 0.0,
            leave_s=float(self.random.randint(40, 70)) if self.chance(0.06) else math.inf,
        )

    def _size(self, *cpu_choices):
        cpus = self.pick(*cpu_choices)
        # A task that is heavier in memory than the slot would count as more slots than CPUs.
        heavy = self.chance(0.12) and cpus <= 2 and (self.plan is None or self.plan.slot != _SLOT)
        gpus = 1 if self.capacity[2] and self.chance(0.45) else 0
        return cpus, 4 * cpus if heavy else cpus * self.pick(1, 2), gpus

    def _filler(self):
        size = self._size(1, 1, 1, 2, 4)
        return Job(size, max(1, self.capacity[0] // size[0] + self.pick(0, 0, 2, -1)))

    def _job(self, start_s):
        size = self._size(1, 1, 1, 2, 2, 3, 4)
        if self.chance(0.03):
            size = (16, 16, 0)
        enough = max(1, self.capacity[0] // size[0])
        job = Job(size, self.pick(1, 2, self.random.randint(1, enough), enough), start_s)
        return self._with_run_time(job) if self.chance(0.25) else job

    def _with_run_time(self, job):
        run_s = tuple(self.random.sample(range(20, 90), 1 if job.gang else 3))
        limit_s = max(run_s) + 1 if self.chance(0.6) else math.inf
        return replace(job, run_s=run_s, limit_s=limit_s, repeats=self.chance(0.5), rigid=job.gang)

    def _gang(self, start_s):
        size = self._size(1, 1, 2)
        count = self.random.randint(2, max(2, self.capacity[0] * 2 // (3 * size[0])))
        per_agent = self.pick(0, 0, 1, 2)
        if per_agent:
            count = min(count, per_agent * len(self.agents) + self.chance(0.1))
        job = Job(size, count, start_s, gang=True, per_agent=per_agent, rigid=self.chance(0.6))
        return self._with_run_time(job) if self.chance(0.25) else job

    def _stream(self, start_s):
        limit_s = 5 if self.chance(0.3) else math.inf
        return Job((1, 1, 0), self.capacity[0], start_s, (4.5, 3, 4, 4.5, 3.5), limit_s, True)

    def _timed_job(self, start_s):
        if start_s and self.chance(0.6):
            return Job((1, 1, 0), 2, start_s + 40, (12,), 15, repeats=True)
        run_s = (self.pick(20, 35), self.pick(150, math.inf), self.pick(45, 120))
        limit_s = max(run_s) + 1 if self.chance(0.8) else math.inf
        return Job((1, 1, 0), self.capacity[0], start_s, run_s, limit_s, self.chance(0.5))

    def _large_job(self, start_s):
        if self.chance(0.4):
            cpus = max(agent.size[0] for agent in self.agents)
            job = Job((cpus, cpus, 0), 1, start_s)
        else:
            count = max(2, self.capacity[0] - self.pick(0, 1, 2))
            job = Job((1, 1, 0), count, start_s, gang=True, rigid=True)
        return replace(job, run_s=(self.pick(4, 20, math.inf),))

    def _pinned(self, job):
        if self.chance(0.65):
            return job
        host = self.pick(*self.hosts)
        pin = self.pick(
            {"hosts": (host,)},
            {"hosts": tuple(sorted(self.random.sample(self.hosts, 2)))},
            {"hosts": (MISSING_HOST,)},
            {"rack": self.pick(*_RACKS)},
            {"agent": host},
            {"avoid": (host,)},
        )
        return replace(job, **pin)

    def _policies(self, roles):
        second = self.plan.second_group if self.plan else ()
        ownable = sizes.total(agent.size for agent in self.agents if agent.host not in second)
        budget = ownable[0] * 3 // 4
        names = sorted({*roles, *(role.partition("/")[0] for role in roles)})
        if self.chance(0.15):
            names.append("idle")
        undedicated = self.hosts[1:]
        policies = []
        for role in names:
            is_branch = any(each.startswith(role + "/") for each in names)
            policy = Policy(role, weight=self.pick(1, 1, 1, 2, 3))
            if self.allocator == "priority":
                policy = replace(policy, priority=self.pick(0, 0, 1, 2))
            wants_guarantee = role == "idle" or self.chance(0.4 if self.plan else 0.2)
            if budget and not is_branch and wants_guarantee:
                cpus = self.random.randint(1, budget)
                budget -= cpus
                gpus = 0
                if ownable[2] and not (self.plan and self.plan.slot) and self.chance(0.4):
                    gpus, ownable = 1, sizes.minus(ownable, (0, 0, 1))
                policy = replace(policy, guarantee=(cpus, 2 * cpus, gpus))
            if not is_branch and self.chance(0.12):
                cpus = policy.guarantee[0] + self.random.randint(1, self.capacity[0] // 2)
                policy = replace(policy, limit=(cpus, 2 * cpus, math.inf))
            if len(undedicated) > 1 and self.chance(0.06):
                policy = replace(policy, dedicated=(undedicated.pop(),))
            if self.plan and not is_branch:
                lend = policy.guarantee[0] > 0 and self.chance(0.6)
                policy = replace(policy, lend=lend, borrow=self.chance(0.6))
            policies.append(policy)
        return tuple(policies)

    def _events(self):
        events = []
        if self.chance(0.15):
            at_s, host = self.random.randint(10, 60), self.pick(*self.hosts)
            events.append(Event(at_s, "drain", host))
            if self.chance(0.5):
                events.append(Event(at_s + self.random.randint(10, 30), "reactivate", host))
        if self.chance(0.15):
            events.append(Event(self.random.randint(5, 60) + 0.3, "failover"))
        return tuple(events)
