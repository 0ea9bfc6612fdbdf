"""The oracle's own record of what runs and what waits, kept from the messages of a run."""

import math
from collections import Counter
from dataclasses import dataclass, field

from master.simulator.events import EventLoop
from master.simulator.task_clock import TaskClock
from mesos_py.model.loans import Loans
from tests.kit.sharing import sizes
from tests.kit.sharing.scenario import Role
from tests.kit.sharing.sizes import NOTHING, UNLIMITED

# Ten minutes, and the default grace period that a job adds to its timeout.
SHORT_LIMIT_S = 610


class Violation(Exception):
    """A broken rule. `rule` is the name of the check."""

    def __init__(self, rule, message):
        super().__init__(f"{rule}: {message}")
        self.rule = rule


def path_of(role):
    return tuple(role.split("/"))


def branch(owner, other=()):
    """Return the nodes on the path to `owner` that `other` is not under, from the top."""
    nodes = (owner[:depth] for depth in range(1, len(owner) + 1))
    return [node for node in nodes if other[: len(node)] != node]


class Work:
    """A job and its progress.

    Attributes:
        owner: The path of the job's user in the share tree, such as ("b", "x", "", "ann"). The
            empty name stands for the users of the role itself, as opposed to its subroles.
        wanted: The number of tasks that should run now.
        turn: Orders the waiting work of one owner, highest first.
        unit_tasks: The number of tasks that have to start together.
        is_broken: Whether a task was killed or lost, and the others have not all ended since.
        waiting_since_s: Since when some of its tasks have been waiting without a break.
    """

    def __init__(self, number, job):
        self.name, self.job, self.size = f"j{number}", job, job.size
        self.role = path_of(job.role)
        self.owner = (*self.role, "", job.user)
        self.turn = job.priority, job.min_ready > 0 or job.interactive
        self.declares_needs = job.scheduler != "no-needs"
        self.is_short = job.limit_s <= SHORT_LIMIT_S
        self.uses_surplus = not job.size[2] and (job.surplus or job.scheduler == "jobs")
        self.unit_tasks = job.count if job.gang else 1
        self.unit_size = sizes.times(job.size, self.unit_tasks)
        self.is_broken = False
        self.wanted, self.launches, self.tasks = 0, 0, []
        self.submitted_s = self.waiting_since_s = math.inf
        self.last_launch_s = -math.inf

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
    clock: TaskClock
    loop: EventLoop
    dying: bool = False
    loans: Loans = field(default_factory=Loans)
    # The start and end of each ended loan, recorded independently of `loans`.
    spans: list = field(default_factory=list)

    def __repr__(self):
        return f"{self.work} on h{self.host}"

    @property
    def is_ending(self):
        """Whether the task has been killed, or its gang has lost a member."""
        work = self.work
        if not work.job.gang:
            return self.dying
        return work.is_broken or any(each.dying for each in work.tasks)

    @property
    def is_paused(self):
        return self.loans.is_active

    @property
    def paused_s(self):
        return self.loans.total_s(self.loop.now_s)

    @property
    def current_pause_s(self):
        return self.loop.now_s - self.loans.since_s if self.is_paused else 0.0

    @property
    def deadline_s(self):
        """When the time limit ends if the task runs from now on."""
        return self.started_s + self.paused_s + self.work.job.limit_s


class State:
    """The agents, jobs and tasks of a run.

    Attributes:
        agents: The size of each agent that is not lost, by its number.
        observers: The checks, which are notified of every change.
        reached: How often each check had something to judge.
        version: Changes whenever the tasks, the demand or the agents do.
        disturbed_s: The last time at which a job arrived, a fault happened or a window changed.
        faulted_s: The time of the last fault.
        owners: The role that owns each owned host. Its hosts count as its guarantee.
    """

    def __init__(self, scenario, loop):
        self.scenario, self.loop = scenario, loop
        self.agents = dict(enumerate(scenario.agents))
        self.works = [Work(*each) for each in enumerate(scenario.jobs)]
        self.roles = {path_of(each.name): each for each in scenario.roles}
        self.guarantees = {k: v.guarantee for k, v in self.roles.items() if any(v.guarantee)}
        self.owners = {host: k for k, v in self.roles.items() for host in v.hosts}
        for node in set(self.owners.values()):
            self.guarantees[node] = sizes.total(self.agents[x] for x in self.roles[node].hosts)
        self.limits = {k: v.limit for k, v in self.roles.items() if v.limit != UNLIMITED}
        self.tasks, self.observers, self.timeline = {}, [], []
        self.reached = Counter()
        self.version, self.disturbed_s = 0, 0.0
        self.faulted_s = -math.inf
        self._hosts, self._windows = {}, []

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
        work.wanted = work.job.count
        work.submitted_s = self.disturbed_s = self.now_s
        self._changed(f"{work} arrives", work)
        self.notify("on_arrival", work)

    def fault(self, text, lost_host=None):
        self.disturbed_s = self.faulted_s = self.now_s
        if lost_host is not None:
            size = self.agents.pop(lost_host)
            if owner := self.owners.get(lost_host):
                self.guarantees[owner] = sizes.minus(self.guarantees[owner], size)
            self._hosts.clear()
        self._changed(text)
        self.notify("on_fault", lost_host)

    def announce(self, window):
        self._windows.append(window)
        self.window_changed(f"{window} is booked")

    def window_changed(self, text):
        self.disturbed_s = self.now_s
        self._changed(text)
        self.notify("on_window")

    def pause(self, task, seconds):
        """Begin or prolong a pause."""
        was_paused = task.is_paused
        task.loans.begin(self.now_s, self.now_s + seconds)
        # Assume the worst for bookings: the lender needs the whole extension of its time limit.
        task.clock.set_speed(0)
        if not was_paused:
            self._changed(f"{task} is paused")
            self.notify("on_pause", task)

    def resume(self, task):
        if task.is_paused:
            length_s = task.current_pause_s
            task.spans.append((self.now_s - length_s, self.now_s))
            task.loans.end(self.now_s)
            task.clock.set_speed(1)
            self._changed(f"{task} resumes")
            self.notify("on_resume", task, length_s)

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
        task.clock.set_speed(0)
        work.tasks.remove(task)
        work.is_broken = bool(work.tasks) and (work.is_broken or not finished)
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

    def paused(self):
        return {task for task in self.tasks.values() if task.is_paused}

    def rack(self, host):
        return self.scenario.racks[host] if self.scenario.racks else ""

    def racks(self):
        return sorted(set(self.scenario.racks) - {""})

    def windows(self):
        """Return the windows that are booked and have not ended."""
        return [each for each in self._windows if self.now_s < each.end_s]

    def must_move(self, task):
        """Return whether the job scheduler moves a task away from scheduled maintenance."""
        job = task.work.job
        is_scheduled = any(not x.role and task.host in x.hosts for x in self.windows())
        return is_scheduled and job.min_ready and job.scheduler == "jobs"

    def booked(self, window, host):
        return window.size or self.agents[host]

    def keeps_away(self, window, work):
        """Return whether a task of the work that starts now may not use what a window books."""
        if window.admits(work.job.role) or (window.role and work.job.preemptible):
            return False
        if work.job.limit_s < math.inf:
            return self.now_s + work.job.limit_s > window.start_s
        return bool(window.role) and self.now_s >= window.start_s - window.lead_s

    def open_hosts(self, work):
        """Return the work's agents without those that a window closes to it."""
        closed = (x for x in self.windows() if not x.size and self.keeps_away(x, work))
        return self.hosts(work).difference(*(window.hosts for window in closed))

    def hosts(self, work):
        """Return the agents that are large enough for the work's tasks, and open to them."""
        if work not in self._hosts:
            self._hosts[work] = frozenset(
                host
                for host, size in self.agents.items()
                if sizes.fitting(self.usable(work, host, size), work.size)
                and (not work.job.hosts or host in work.job.hosts)
                and (work.size[2] or not size[2] or self.may_use_surplus(work))
                and (work.job.same != "require" or self.rack(host))
                and self._may_use_owned(work, host)
            )
        return self._hosts[work]

    def may_use_surplus(self, work):
        return work.uses_surplus or all(size[2] for size in self.agents.values())

    def usable(self, work, host, free):
        """Return the part of `free` that the work may use.

        Free GPUs keep half of their part of the agent's CPUs and memory from work without GPUs.
        """
        if work.size[2] or not free[2]:
            return free
        size = self.agents[host]
        return sizes.minus(free, sizes.times(size, free[2] / size[2] / 2))

    def _may_use_owned(self, work, host):
        if (owner := self.owners.get(host)) is None or work.is_under(owner):
            return True
        return self.roles[owner].lend and self.role(work.role).borrow

    def usage(self, node, without=()):
        """Return what the tasks under a node of the share tree hold."""
        return sizes.total(
            sizes.times(work.size, sum(task not in without for task in work.tasks))
            for work in self.works
            if work.tasks and work.is_under(node)
        )

    def free(self, without=()):
        """Return what is free on each agent. Paused tasks still hold their CPUs."""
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

    def allowances(self, work, without=()):
        """Return what is left under each limit that applies to the work."""
        limits = self.limits.items()
        return [sizes.minus(x, self.usage(k, without)) for k, x in limits if work.is_under(k)]

    def fits(self, work, without=()):
        """Return whether a unit of the work may start, once the tasks in `without` are gone."""
        free, counts = self.free(without), Counter()
        spare = sizes.minus(sizes.total(free.values()), self._kept_by_guarantees(work, without))
        for host in self.open_hosts(work):
            room = self.usable(work, host, free[host])
            for window in self.windows():
                if window.size and host in window.hosts and self.keeps_away(window, work):
                    room = sizes.minus(room, window.size)
            counts[work.job.same == "require" and self.rack(host)] += sizes.fitting(room, work.size)
        allowed = (sizes.fitting(x, work.size) for x in (spare, *self.allowances(work, without)))
        return min(max(counts.values(), default=0), *allowed) >= work.unit_tasks

    def _kept_by_guarantees(self, work, without):
        """Return the unused guarantees and ownership of other roles that the work may not use."""
        if work.job.preemptible and not self.scenario.plan:
            return NOTHING
        borrows = self.role(work.role).borrow
        return sizes.total(
            sizes.excess(guarantee, self.usage(node, without))
            for node, guarantee in self.guarantees.items()
            if not work.is_under(node) and not (borrows and self._is_lent(node))
        )

    def _is_lent(self, node):
        return self.roles[node].lend and not any(work.is_under(node) for work in self.waiting())

    def is_within_guarantee(self, work, more, without=()):
        """Return whether the work's role stays within its guarantee if it gets `more`."""
        cpus, mem, gpus = self.guarantees.get(work.role, NOTHING)
        held = sizes.plus(self.usage(work.role, without), more)
        # A guarantee that names no GPUs does not restrict them.
        return not any(sizes.excess(held, (cpus, mem, gpus or math.inf)))

    def weighted_usage(self, node, more=NOTHING, without=()):
        """Return what a node would hold with `more`, for each unit of its weight."""
        return sizes.times(sizes.plus(self.usage(node, without), more), 1 / self.role(node).weight)
