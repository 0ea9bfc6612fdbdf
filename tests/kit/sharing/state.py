"""The oracle's own record of what runs and what waits, kept from the messages of a run."""

import math
from collections import Counter
from dataclasses import dataclass

from tests.kit.sharing import sizes
from tests.kit.sharing.scenario import Role
from tests.kit.sharing.sizes import NOTHING, UNLIMITED

CHEAP_AGE_S = 60
FAIR_SHARE_WAIT_S = 12 * 3600


class Violation(Exception):
    """A broken rule. `rule` is the name of the check."""

    def __init__(self, rule, message):
        super().__init__(f"{rule}: {message}")
        self.rule = rule


def path_of(role):
    return tuple(role.split("/"))


class Work:
    """A job and its progress.

    Attributes:
        owner: The path of the job's user in the share tree, such as ("b", "x", "", "ann"). The
            empty name stands for the users of the role itself, as opposed to its subroles.
        wanted: The number of tasks that should run now.
        unit_tasks: The number of tasks that have to start together.
        waiting_since_s: Since when some of its tasks have been waiting without a break.
    """

    def __init__(self, number, job):
        self.name, self.job, self.size = f"j{number}", job, job.size
        self.owner = (*path_of(job.role), "", job.user)
        self.rank = job.priority, job.min_ready > 0
        self.declares_needs = job.scheduler != "no-needs"
        self.unit_tasks = job.count if job.gang else 1
        self.unit_size = sizes.times(job.size, self.unit_tasks)
        self.wanted, self.launches, self.tasks = 0, 0, []
        self.waiting_since_s, self.last_launch_s = math.inf, -math.inf

    def __repr__(self):
        return self.name

    @property
    def waiting_units(self):
        return max(0, self.wanted - len(self.tasks)) // self.unit_tasks

    def is_under(self, node):
        return self.owner[: len(node)] == node


@dataclass(eq=False)
class Task:
    """A task that holds resources. It is `dying` from the kill until it exits."""

    task_id: str
    work: Work
    host: int
    started_s: float
    dying: bool = False

    def __repr__(self):
        return f"{self.work} on h{self.host}"

    @property
    def deadline_s(self):
        return self.started_s + self.work.job.limit_s


class State:
    """The agents, jobs and tasks of a run.

    Attributes:
        agents: The size of each agent that is not lost, by its number.
        observers: The checks, which are notified of every change.
        reached: How often each check had something to judge.
        version: Changes whenever the tasks, the demand or the agents do.
        disturbed_s: The last time at which a job arrived or a fault happened.
    """

    def __init__(self, scenario, loop):
        self.scenario, self.loop = scenario, loop
        self.agents = dict(enumerate(scenario.agents))
        self.works = [Work(*each) for each in enumerate(scenario.jobs)]
        self.roles = {path_of(each.name): each for each in scenario.roles}
        self.guarantees = {k: v.guarantee for k, v in self.roles.items() if any(v.guarantee)}
        self.limits = {k: v.limit for k, v in self.roles.items() if v.limit != UNLIMITED}
        self.tasks, self.observers, self.timeline = {}, [], []
        self.reached = Counter()
        self.version, self.disturbed_s = 0, 0.0
        self._hosts = {}

    @property
    def now_s(self):
        return self.loop.now_s

    def log(self, text):
        self.timeline.append((self.now_s, text))

    def notify(self, hook, *arguments):
        for observer in self.observers:
            getattr(observer, hook)(*arguments)

    # --- Changes ---------------------------------------------------------------------------------

    def arrive(self, work):
        work.wanted, self.disturbed_s = work.job.count, self.now_s
        self._changed(f"{work} arrives", work)
        self.notify("on_arrival", work)

    def fault(self, lost_host):
        self.disturbed_s = self.now_s
        if lost_host is None:
            self._changed("the master fails over")
        else:
            del self.agents[lost_host]
            self._hosts.clear()
            self._changed(f"h{lost_host} is lost")
        self.notify("on_fault")

    def launch(self, task):
        work = task.work
        self.tasks[task.task_id] = task
        work.tasks.append(task)
        work.launches, work.last_launch_s = work.launches + 1, self.now_s
        self._changed(f"{task} starts", work)
        self.notify("on_launch", task)

    def end(self, task, finished):
        work = task.work
        del self.tasks[task.task_id]
        work.tasks.remove(task)
        work.wanted -= finished and not work.job.repeats
        self._changed(f"{task} {'finishes' if finished else 'is gone'}", work)
        self.notify("on_end", task, finished)

    def _changed(self, text, work=None):
        self.version += 1
        self.log(text)
        if work is not None:
            is_waiting = work.wanted > len(work.tasks)
            work.waiting_since_s = min(work.waiting_since_s, self.now_s) if is_waiting else math.inf
        self.notify("on_change")

    # --- Queries ---------------------------------------------------------------------------------

    def role(self, node):
        return self.roles.get(node) or Role("/".join(node))

    def waiting(self):
        return [work for work in self.works if work.waiting_units]

    def hosts(self, work):
        """Return the agents that are large enough for the work's tasks, and open to them."""
        if work not in self._hosts:
            self._hosts[work] = frozenset(
                host
                for host, size in self.agents.items()
                if sizes.fitting(size, work.size)
                and (not work.job.hosts or host in work.job.hosts)
                # By default, agents with GPUs are only for frameworks that ask for GPUs.
                and (work.size[2] or not size[2])
            )
        return self._hosts[work]

    def usage(self, node, without=()):
        """Return what the tasks under a node of the share tree hold."""
        return sizes.total(
            sizes.times(work.size, sum(task not in without for task in work.tasks))
            for work in self.works
            if work.tasks and work.is_under(node)
        )

    def free(self, without=()):
        free = dict(self.agents)
        for task in self.tasks.values():
            if task not in without:
                free[task.host] = sizes.minus(free[task.host], task.work.size)
        return free

    def units(self, tasks):
        """Group tasks into what can only be killed together: a task, or a whole gang."""
        found = {}
        for task in tasks:
            members = task.work.tasks if task.work.job.gang else [task]
            found[members[0]] = tuple(members)
        return list(found.values())

    def room(self, work, without=(), *, headroom=True, rivals=()):
        """Return how many of the work's units could start if the tasks in `without` were gone.

        Args:
            headroom: Whether the idle guarantees of other roles have to stay free.
            rivals: Other waiting work. The most that it could have booked is set aside.
        """
        free = self.free(without)
        allowances = [
            sizes.minus(limit, self.usage(node, without))
            for node, limit in self.limits.items()
            if work.is_under(node)
        ]
        if headroom and (idle := self._idle_guarantees(work, without)) != NOTHING:
            allowances.append(sizes.minus(sizes.total(free.values()), idle))
        for rival in rivals:
            allowances = [sizes.minus(each, rival.unit_size) for each in allowances]
            for host in self.hosts(rival):
                free[host] = sizes.minus(free[host], rival.unit_size)
        count = sum(sizes.fitting(free[host], work.size) for host in self.hosts(work))
        count = min([count, *(sizes.fitting(each, work.size) for each in allowances)])
        return count // work.unit_tasks

    def could_run(self, work, *, headroom=False):
        """Return whether a unit of the work would fit in the empty cluster."""
        return self.room(work, set(self.tasks.values()), headroom=headroom) > 0

    def _idle_guarantees(self, work, without):
        borrows = self.role(work.owner[:-2]).borrow
        return sizes.total(
            sizes.excess(guarantee, self.usage(node, without))
            for node, guarantee in self.guarantees.items()
            if not work.is_under(node) and not (borrows and self._is_lent(node))
        )

    def _is_lent(self, node):
        return self.roles[node].lend and not any(work.is_under(node) for work in self.waiting())
