"""Check 2: no task is killed in vain, within its share, or again and again."""

from dataclasses import dataclass, field

from tests.kit.sharing import answers, sizes
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.shares import path_of

# The time for the beneficiary to launch after its victims have exited. It allows for a gang's
# other victims, and for one decline filter or retry.
USE_S = 16
# A kill may still happen this long after its reason has gone: one round of revocation.
CANCEL_S = 1.1
MAX_REPEATED_KILLS = 3


@dataclass
class _Eviction:
    """The tasks that were killed together on a host for the same beneficiaries."""

    host: str
    at_s: float
    # The beneficiaries' jobs that waited and could run on the host, and their running tasks.
    works: dict
    inactive: frozenset
    noticed_s: float
    victims: list = field(default_factory=list)
    launched: list = field(default_factory=list)
    met_otherwise: bool = False


class KillsAreUsed(Check):
    """A check that follows the resources of each revoked task to their beneficiary."""

    def __init__(self, *args):
        super().__init__(*args)
        self._open = {}
        self._running_at_notice, self._inactive_at_notice = {}, {}
        # Victims chosen while a plan's pools were overdrawn, which they must also repay.
        self._overdrawn = set()

    def on_notice(self, task):
        for shares in self.shares if self.books.plan else ():
            if shares.spare(task.work, shares.held())[0] < 0:
                self._overdrawn.add(task)
        self._inactive_at_notice[task] = frozenset(self.books.inactive)
        self._running_at_notice[task] = {work: work.running for work in self.books.works}

    def on_kill(self, task, reason):
        books, victim = self.books, task.work.framework.name
        names = [name for name in answers.beneficiaries(books, reason) if name != victim]
        works = [
            work
            for work in books.works
            if (work.framework.name in names if names else work.framework.name != victim)
        ]
        # A plan guesses the demand of old schedulers, so the promise does not cover them.
        guessed = books.plan and books.plan.reclaim_on == "hungry"
        if guessed and any(work.wanted and not work.declared for work in works):
            return
        self.applied["2 kill"] += 1
        able = [work for work in works if task.host in books.hosts(work)]
        able = [work for work in able if work.declared and books.is_placeable(work)]
        waiting = {work: work.running for work in able if work.waiting}
        self.applied["2 kill-for-gang"] += any(work.job.gang for work in waiting)
        if self._too_late_to_cancel(task, able):
            return
        if waiting:
            key = task.host, books.now_s, *names
            inactive = self._inactive_at_notice.get(task, frozenset(books.inactive))
            eviction = _Eviction(task.host, books.now_s, waiting, inactive, task.noticed_s)
            self._open.setdefault(key, eviction).victims.append(task)
        elif books.now_s - books.changed_s > CANCEL_S:
            message = f"{task.task_id} was killed on {task.host}, where no beneficiary can start"
            self.fail("2 kill-for-nobody", (names or [victim])[0], f"{message}: {reason}")

    def _too_late_to_cancel(self, task, works):
        """Return whether a beneficiary got resources elsewhere just before the kill."""
        before = self._running_at_notice.pop(task, {})
        return any(
            self.books.now_s - work.launched_s <= CANCEL_S and work.running > before.get(work, 0)
            for work in works
        )

    def on_launch(self, task):
        work = task.work
        for each in self._open.values():
            # A framework that arrived after the notice may have a better right.
            is_new = work.job.start_s > each.noticed_s
            each.met_otherwise |= is_new and each.host == task.host
        evictions = [each for each in self._open.values() if work in each.works]
        on_freed_host = any(each.host == task.host for each in evictions)
        for each in evictions:
            if each.host == task.host:
                each.launched.append(task.size)
            elif not work.waiting or (not on_freed_host and work.running > each.works[work]):
                each.met_otherwise = True

    def sample(self):
        books = self.books
        plan_s = books.plan.grace_s if books.plan and books.plan.paced else 0
        for key, each in list(self._open.items()):
            gone = books.failed_over_s >= each.noticed_s or any(
                not work.wanted
                or each.host not in books.hosts(work)
                or not books.is_placeable(work)
                for work in each.works
            )
            # After a drain, the beneficiary's share may be smaller than it was.
            if gone or books.inactive - each.inactive:
                del self._open[key]
            elif books.now_s > each.at_s + books.scenario.exit_s + USE_S + plan_s:
                self._judge(self._open.pop(key))

    def _judge(self, eviction):
        if eviction.met_otherwise:
            return
        work, victims = next(iter(eviction.works)), eviction.victims
        killed = ", ".join(task.task_id for task in victims)
        message = f"{killed} died on {eviction.host} at {eviction.at_s:.1f} s for {work.name}"
        if not eviction.launched:
            self.fail("2 kill-unused", work.framework.name, f"{message}, which did not start there")
            return
        if len({each.job.size for each in eviction.works}) > 1:
            return  # The scheduler chooses which of its jobs gets the room.
        # A gang that collapses frees more than was planned, and the beneficiary may prefer that.
        if self._overdrawn.intersection(victims) or any(task.work.job.rigid for task in victims):
            return
        used, freed = sizes.total(eviction.launched), sizes.total(task.size for task in victims)
        if any(sizes.covers(sizes.minus(freed, task.size), used) for task in victims):
            message += f", which used only {sizes.text(used)}"
            self.fail("2 kill-too-many", work.framework.name, message)


class VictimsExceedShare(Check):
    """A check that each victim exceeds its share, unless a guarantee may override that."""

    def on_notice(self, task):
        work = task.work
        shares = next((each for each in self.shares if task.host in each.hosts), None)
        if shares is None or shares.guarantees or not work.wanted:
            return
        if any(
            each.work is work and each.host in self.books.inactive for each in self.books.tasks()
        ):
            return  # Tasks on draining agents count towards what it holds.
        self.applied["2 victim"] += 1
        leaf = path_of(work)[-1]
        held, floor = shares.held()[leaf], shares.floors(work, by_demand=False)[leaf]
        if sizes.covers(floor, held):
            message = f"{work.name} holds {sizes.text(held)} of a share of {sizes.text(floor)}"
            self.fail("2 victim-within-share", work.framework.name, message)


class KillsEnd(Check):
    """A check of how often a job regains tasks and loses them again while nothing changes."""

    def __init__(self, *args):
        super().__init__(*args)
        # The epoch, time and number of running tasks at a job's last kill, and the repeats so far.
        self._last = {}

    def on_kill(self, task, reason):
        books, work = self.books, task.work
        epoch, at_s, running, repeats = self._last.get(work, (-1, 0, 0, 0))
        if epoch != books.epoch:
            repeats = 0
            self.applied["2 settling"] += 1
        elif work.launched_s <= at_s:
            return
        elif work.running >= running:
            repeats += 1
        self._last[work] = books.epoch, books.now_s, work.running, repeats
        if repeats >= MAX_REPEATED_KILLS:
            message = f"{work.name} was killed {repeats + 1} times under constant demand"
            self.fail("2 endless-kills", work.framework.name, message)
