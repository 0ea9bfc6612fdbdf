"""The oracle's own record of agents, demand and tasks, independent of the master."""

import math
from dataclasses import dataclass

from tests.kit.sharing import sizes
from tests.kit.sharing.scenario import Framework, Job, Policy, is_under
from tests.kit.sharing.sizes import NOTHING


@dataclass(eq=False)
class Work:
    """The state of a job.

    Attributes:
        declared: Whether the master knows it as a need.
        wanted: How many tasks should run now, including those that do.
        peak: The most tasks that ran at once since the last sample.
    """

    name: str
    framework: Framework
    job: Job
    declared: bool
    wanted: int = 0
    running: int = 0
    peak: int = 0
    waiting_since_s: float = 0.0
    launched_s: float = -math.inf

    @property
    def waiting(self):
        return max(0, self.wanted - self.running)

    @property
    def step(self):
        """The fewest tasks that can start next."""
        return self.waiting if self.job.gang else 1


@dataclass(eq=False)
class Task:
    """A task on an agent. `shared` is the unreserved part of its size."""

    task_id: str
    work: Work
    run_s: float
    # Whether it came from an offer with a maximum duration, which protects it from revocation.
    short: bool = False
    host: str = ""
    shared: tuple = NOTHING
    started_s: float = 0.0
    noticed_s: float = -math.inf
    deadline: int = 0
    dying: bool = False

    @property
    def size(self):
        return self.work.job.size

    @property
    def revocable(self):
        return self.shared == self.size and not self.short


class Books:
    """What runs and what waits, as seen in the messages to agents and from schedulers.

    Attributes:
        epoch: Increases when agents, policies or demand change.
        recovering: Whether agents or schedulers have yet to reconnect after a failover.
        observers: The checks, which are told about launches and kills.
    """

    def __init__(self, scenario, loop):
        self.scenario, self.plan, self._loop = scenario, scenario.plan, loop
        self.policies = {each.role: each for each in scenario.policies}
        self.agents, self.free, self.free_reserved, self.tasks_on = {}, {}, {}, {}
        self.inactive = set()
        self.works = []
        self.framework_ids = {}
        self.epoch = 0
        self.changed_s = 0.0
        self.recovering = False
        self.failed_over_s = -math.inf
        self.observers = []
        self.timeline = []
        self._hosts = {}

    @property
    def now_s(self):
        return self._loop.now_s

    def log(self, text):
        self.timeline.append((self.now_s, text))

    def changed(self, text):
        """Record a change of the agents, the policies or the demand."""
        self.log(text)
        self.epoch += 1
        self.changed_s = self.now_s
        self._hosts.clear()

    def add_agent(self, agent):
        self.agents[agent.host] = agent
        self.free[agent.host], self.free_reserved[agent.host] = agent.size, agent.reserved
        self.tasks_on[agent.host] = []

    def set_wanted(self, work, count):
        if not work.waiting:
            work.waiting_since_s = self.now_s
        work.wanted = count
        self.changed(f"{work.name} wants {count}")

    def launched(self, task, host, shared):
        task.host, task.shared, task.started_s = host, shared, self.now_s
        self.tasks_on[host].append(task)
        self._charge(task, 1)
        assert min(*self.free[host], *self.free_reserved[host]) >= 0, f"{host} is overcommitted"
        work = task.work
        work.peak, work.launched_s = max(work.peak, work.running), self.now_s
        self.log(f"{work.name} starts on {host}")
        for each in self.observers:
            each.on_launch(task)

    def noticed(self, task, reason):
        task.noticed_s = self.now_s
        self.log(f"{task.work.name} is asked to leave {task.host}: {reason}")
        for each in self.observers:
            each.on_notice(task)

    def revoked(self, task, reason):
        self.log(f"{task.work.name} is killed on {task.host}: {reason}")
        for each in self.observers:
            each.on_kill(task, reason)

    def ended(self, task):
        if not task.work.waiting:
            task.work.waiting_since_s = self.now_s
        self.tasks_on[task.host].remove(task)
        self._charge(task, -1)
        self.log(f"{task.work.name} ends on {task.host}")

    def _charge(self, task, sign):
        host, reserved = task.host, sizes.minus(task.size, task.shared)
        task.work.running += sign
        self.free[host] = sizes.minus(self.free[host], sizes.times(task.shared, sign))
        self.free_reserved[host] = sizes.minus(
            self.free_reserved[host], sizes.times(reserved, sign)
        )

    def policy(self, role):
        return self.policies.get(role) or Policy(role)

    def tasks(self, hosts=None):
        return [task for host in hosts or self.agents for task in self.tasks_on[host]]

    def groups(self):
        """Return the active hosts of each group of the plan, the default group first."""
        second = self.plan.second_group if self.plan else ()
        active = [host for host in self.agents if host not in self.inactive]
        groups = [[host for host in active if host not in second]]
        return [*groups, [host for host in active if host in second]] if second else groups

    def dedicated_to(self, host):
        return next((each.role for each in self.policies.values() if host in each.dedicated), "")

    def may_use_reserved(self, work, host):
        role = self.agents[host].reserved_for
        return bool(role) and is_under(work.framework.role, role)

    def room(self, work, host):
        """Return the free resources of a host, with the reserved ones that the work may use."""
        if self.may_use_reserved(work, host):
            return sizes.plus(self.free[host], self.free_reserved[host])
        return self.free[host]

    def hosts(self, work):
        """Return the active hosts on which a task of the work could run if they were empty."""
        if work not in self._hosts:
            self._hosts[work] = [host for host in self.agents if self._suits(work, host)]
        return self._hosts[work]

    def _suits(self, work, host):
        agent, framework, owner = self.agents[host], work.framework, self.dedicated_to(host)
        return (
            host not in self.inactive
            and matches(framework, work.job, agent)
            and (framework.gpu_capable or not agent.size[2])
            and (not owner or is_under(framework.role, owner))
            and sizes.covers(self.capacity(work, host), work.job.size)
        )

    def capacity_of(self, host):
        return sizes.plus(self.agents[host].size, self.agents[host].reserved)

    def capacity(self, work, host):
        agent = self.agents[host]
        own = agent.reserved if self.may_use_reserved(work, host) else NOTHING
        return sizes.plus(agent.size, own)

    def is_placeable(self, work):
        """Return whether the work could start in an empty cluster."""
        job = work.job
        fits = (sizes.fitting(self.capacity(work, host), job.size) for host in self.hosts(work))
        count = sum(min(each, job.per_agent or each) for each in fits)
        return count >= (job.count if job.gang else 1)

    def seats(self, work, host):
        """Return how many more tasks of the work the host may take under `per_agent`."""
        if not work.job.per_agent:
            return math.inf
        return work.job.per_agent - sum(task.work is work for task in self.tasks_on[host])

    def fitting(self, work, is_gone=None):
        """Return how many more tasks fit on each host, without the tasks that `is_gone` selects."""
        found = {}
        for host in self.hosts(work):
            room = self.room(work, host)
            if is_gone is not None:
                own = self.may_use_reserved(work, host)
                gone = filter(is_gone, self.tasks_on[host])
                room = sizes.total([room, *(task.size if own else task.shared for task in gone)])
            if count := min(sizes.fitting(room, work.job.size), self.seats(work, host)):
                found[host] = count
        return found

    def fits(self, work, is_gone=None):
        """Return whether the work's next task, or the rest of its gang, fits."""
        return sum(self.fitting(work, is_gone).values()) >= work.step


def matches(framework, job, agent):
    """Return whether an agent satisfies a job's placement and its framework's constraints."""
    return (
        (not job.hosts or agent.host in job.hosts)
        and agent.host not in job.avoid
        and job.agent in ("", agent.host)
        and job.rack in ("", agent.rack)
        and framework.rack in ("", agent.rack)
    )
