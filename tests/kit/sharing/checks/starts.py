"""Check 1: work within its share starts in time, and large work is not overtaken forever."""

from tests.kit.sharing import answers, sizes
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.entitlement import promised
from tests.kit.sharing.shares import path_of

START_S = 20
HOLD_S = 10
SHORT_S = 5
OVERTAKEN_S = 90


class StartsWithinShare(Check):
    """A check of how long a job waits for each number of tasks that it is entitled to."""

    def __init__(self, *args):
        super().__init__(*args)
        # The time since which a job has been entitled to each number of tasks.
        self._since_s = {}
        self._inactive = set()
        plan = self.books.plan
        self._bound_s = START_S + self.books.scenario.exit_s
        self._bound_s += plan.delay_s + plan.grace_s if plan else 0

    def sample(self):
        books = self.books
        if books.inactive - self._inactive:
            # A drain can void a revocation, whose replacement gets a new grace period.
            self._since_s.clear()
        self._inactive = set(books.inactive)
        for work in books.works:
            before = self._since_s.pop(work, {})
            if not (work.declared and work.waiting) or books.recovering:
                continue
            count, kind = max(promised(shares, work) for shares in self.shares)
            levels = range(work.running + 1, work.running + count + 1)
            since_s = self._since_s[work] = {
                level: before.get(level, books.now_s) if level > work.peak else books.now_s
                for level in levels
            }
            if since_s and not before:
                self.applied[f"1 {kind}"] += 1
                self.applied["1 gang"] += work.job.gang
                self.applied["1 pinned"] += len(books.hosts(work)) < len(books.agents)
                self.applied["1 gpus"] += work.job.size[2] > 0
                books.log(f"oracle: {count} more of {work.name} are within its {kind}")
            waited_s = books.now_s - min(since_s.values(), default=books.now_s)
            if waited_s > self._bound_s and waited_s > self._bound_s + self._extra_s(
                work, waited_s
            ):
                message = f"{work.name} has waited {waited_s:g} s for {count} tasks in its {kind}"
                self.fail(f"1 starved-{kind}", work.framework.name, message)
                del self._since_s[work]

    def _extra_s(self, work, waited_s):
        """Return the time for a hold, or for a task that started meanwhile to become revocable."""
        since_s = self.books.now_s - waited_s
        is_late = any(since_s < task.started_s < task.noticed_s for task in self.books.tasks())
        return HOLD_S if is_late or "held" in answers.causes(self.cluster, work) else 0


class LargeWorkStarts(Check):
    """A check of how long gangs and large tasks wait behind streams of short tasks."""

    def __init__(self, *args):
        super().__init__(*args)
        self._since_s = {}

    def sample(self):
        for work in self.books.works:
            since_s = self._since_s.pop(work, None)
            if self.books.recovering or work.peak or not self._only_streams_in_the_way(work):
                continue
            if since_s is None:
                since_s = self.books.now_s
                self.applied["1 large-work"] += 1
            self._since_s[work] = since_s
            if self.books.now_s - since_s > OVERTAKEN_S:
                message = f"short tasks have overtaken {work.name} for {OVERTAKEN_S} s"
                self.fail("1 overtaken", work.framework.name, message)

    def _only_streams_in_the_way(self, work):
        books = self.books
        if not (work.declared and work.waiting and (work.job.gang or work.job.size[0] > 1)):
            return False
        others = [each for each in books.works if each is not work and each.wanted]
        if not others or any(each.job.gang or max(each.job.run_s) >= SHORT_S for each in others):
            return False
        if books.scenario.allocator == "priority" and self._is_outranked(work, others):
            return False
        fitting = books.fitting(work, lambda task: task.work is not work)
        return sum(self._allowed(shares, work, fitting) for shares in self.shares) >= work.step

    def _is_outranked(self, work, others):
        for other in others:
            pairs = zip(path_of(work), path_of(other), strict=False)
            mine, theirs = next(((a, b) for a, b in pairs if a != b), ("", ""))
            if self.books.policy(theirs).priority > self.books.policy(mine).priority:
                return True
        return False

    def _allowed(self, shares, work, fitting):
        """Return how many tasks the limits and guarantees allow in the otherwise empty group."""
        role = work.framework.role
        kept = sizes.total(each for owner, each in shares.guarantees.items() if owner != role)
        dedicated = (host for host in shares.hosts if self.books.dedicated_to(host))
        kept = sizes.total([kept, *(self.books.agents[host].size for host in dedicated)])
        return min(
            sum(count for host, count in fitting.items() if host in shares.hosts),
            sizes.fitting(sizes.minus(shares.capacity, kept), work.job.size),
            shares.below_limit(work, shares.held()),
        )
