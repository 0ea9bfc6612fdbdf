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

CHEAP_AGE_S = 60
FAIR_SHARE_WAIT_S = 12 * 3600
# Ten minutes, and the default grace period that a job adds to its timeout.
SHORT_LIMIT_S = 610
# The victims of a reservation get their notice at most this long before it starts.
_EARLY_NOTICE_S = 60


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
        turn: Orders the waiting work of one owner, highest first.
        unit_tasks: The number of tasks that have to start together.
        waiting_since_s: Since when some of its tasks have been waiting without a break.
    """

    def __init__(self, number, job):
        self.name, self.job, self.size = f"j{number}", job, job.size
        self.owner = (*path_of(job.role), "", job.user)
        self.rank = job.priority, job.min_ready > 0
        self.turn = job.priority, job.min_ready > 0 or job.interactive
        self.declares_needs = job.scheduler != "no-needs"
        self.is_short = job.limit_s <= SHORT_LIMIT_S
        self.uses_surplus = not job.size[2] and (job.surplus or job.scheduler == "jobs")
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
    clock: TaskClock
    loop: EventLoop
    dying: bool = False
    loans: Loans = field(default_factory=Loans)
    # The start and end of each ended loan, recorded independently of `loans`.
    spans: list = field(default_factory=list)

    def __repr__(self):
        return f"{self.work} on h{self.host}"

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
        faulted_s, ended_s: The times of the last fault and of the last end of a task.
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
        self.faulted_s = self.ended_s = -math.inf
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
        work.wanted, self.disturbed_s = work.job.count, self.now_s
        self._changed(f"{work} arrives", work)
        self.notify("on_arrival", work)

    def fault(self, lost_host):
        self.disturbed_s = self.faulted_s = self.now_s
        if lost_host is None:
            self._changed("the master fails over")
        else:
            size = self.agents.pop(lost_host)
            if owner := self.owners.get(lost_host):
                self.guarantees[owner] = sizes.minus(self.guarantees[owner], size)
            self._hosts.clear()
            self._changed(f"h{lost_host} is lost")
        self.notify("on_fault")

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
        self.ended_s = self.now_s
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
        if window.admits(work.job.role):
            return False
        if work.job.limit_s < math.inf:
            return self.now_s + work.job.limit_s > window.start_s
        return bool(window.role) and self.now_s >= window.start_s - window.lead_s

    def reservations(self):
        """Return the reservations that have started, or whose victims may have their notice."""
        return [x for x in self.windows() if x.role and x.start_s <= self.now_s + _EARLY_NOTICE_S]

    def reservation_against(self, work, unit):
        """Return a reservation of the work's role that a unit of another role is in the way of."""
        for window in self.reservations():
            is_rival = window.admits(work.job.role) and not window.admits(unit[0].work.job.role)
            if is_rival and any(task.host in window.hosts for task in unit):
                return window
        return None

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

    def kept_for_gpus(self, host, gpus):
        """Return what free GPUs keep of their agent: half of a proportional part."""
        size = self.agents[host]
        return (*sizes.times(size, gpus / size[2] / 2)[:2], 0) if gpus > 0 else NOTHING

    def kept_after_preemption(self, host, gpus, without=()):
        """Return what free GPUs keep from work that has preempted GPU tasks on their agent."""
        tasks = (x for x in self.tasks.values() if x.host == host and x not in without)
        used = sizes.total(task.work.size for task in tasks if task.work.size[2])
        unused = sizes.excess(self.kept_for_gpus(host, self.agents[host][2]), used)
        return tuple(map(min, self.kept_for_gpus(host, gpus), unused))

    def usable(self, work, host, free, victims=()):
        if work.size[2]:
            return free
        if any(task.host == host and task.work.size[2] for task in victims):
            return sizes.minus(free, self.kept_after_preemption(host, free[2], victims))
        return sizes.minus(free, self.kept_for_gpus(host, free[2]))

    def dominant_share(self, amount):
        total = sizes.total(self.agents.values())
        return max((amount[k] / total[k] for k in sizes.KINDS if total[k]), default=0)

    def _may_use_owned(self, work, host):
        if (owner := self.owners.get(host)) is None or work.is_under(owner):
            return True
        return self.roles[owner].lend and self.role(work.owner[:-2]).borrow

    def usage(self, node, without=()):
        """Return what the tasks under a node of the share tree hold."""
        return sizes.total(
            sizes.times(work.size, sum(task not in without for task in work.tasks))
            for work in self.works
            if work.tasks and work.is_under(node)
        )

    def free(self, without=(), lent=()):
        """Return what is free on each agent. The CPUs of paused tasks count only if `lent`."""
        free = dict(self.agents)
        for task in self.tasks.values():
            if task not in without:
                free[task.host] = sizes.minus(free[task.host], task.work.size)
        for task in lent:
            free[task.host] = sizes.plus(free[task.host], (task.work.size[0], 0, 0))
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

    def room(
        self,
        work,
        without=(),
        *,
        headroom=True,
        rivals=(),
        lent=(),
        in_one_rack=False,
        booked=None,
        preempts=False,
    ):
        """Return how many of the work's units could start if the tasks in `without` were gone.

        Args:
            headroom: Whether the idle guarantees of other roles have to stay free, and also what
                they have reserved of an agent.
            rivals: Other waiting work. The most that it could have booked is set aside.
            lent: Tasks that lend their CPUs, which no rival can have booked.
            in_one_rack: Whether to treat the preference for one rack as a requirement.
            booked: What to set aside on each agent.
            preempts: Whether the tasks in `without` are preempted for the work.
        """
        free, allowances = self.free(without, lent), self.allowances(work, without)
        if headroom and (idle := self._idle_guarantees(work, without)) != NOTHING:
            allowances.append(sizes.minus(sizes.total(free.values()), idle))
        victims = without if preempts else ()
        free = {host: self.usable(work, host, amount, victims) for host, amount in free.items()}
        for window in self.windows() if headroom else ():
            if window.size and self.keeps_away(window, work):
                for host in free.keys() & window.hosts:
                    free[host] = sizes.minus(free[host], window.size)
        for host, amount in (booked or {}).items():
            free[host] = sizes.minus(free[host], amount)
            allowances = [sizes.minus(each, amount) for each in allowances]
        for rival in rivals:
            taken = (0, *rival.unit_size[1:]) if lent else rival.unit_size
            allowances = [sizes.minus(each, rival.unit_size) for each in allowances]
            for host in self.hosts(rival):
                spare = max(0, self.free(without)[host][0]) if lent else 0
                free[host] = sizes.minus(free[host], sizes.plus(taken, (spare, 0, 0)))
        counts, by_rack = Counter(), in_one_rack or work.job.same == "require"
        hosts = self.open_hosts(work)
        if lent and self.guarantees:
            # A borrower first takes its agent's free CPUs, which must not be kept for a guarantee.
            unlent = {host: size[0] for host, size in self.free(without).items()}
            spare = max(0, sum(unlent.values()) - self._idle_guarantees(work, without)[0])
            hosts = hosts & {task.host for task in lent if unlent[task.host] <= spare}
        for host in hosts:
            if not by_rack or self.rack(host):
                counts[by_rack and self.rack(host)] += sizes.fitting(free[host], work.size)
        count = max(counts.values(), default=0)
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
