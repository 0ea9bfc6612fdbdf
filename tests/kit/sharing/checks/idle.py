"""Check 3: nothing idles beside work that could use it, except under a rule that is named."""

import math

from tests.kit.sharing import answers, sizes
from tests.kit.sharing.checks.base import Check

# Longer than a decline filter, plus the time for which a gang keeps an offer.
IDLE_S = 16
# Tasks without a time limit justify a hold until this age, or half of the wait if that is more.
YOUNG_S = 60
_SLACK_S = 10
# While another framework keeps an offer, `explain` truly says that nothing is free.
_ASKING_S = 4


class NothingIdles(Check):
    """A check of the reason that `explain` gives for a job that fits but keeps waiting."""

    def __init__(self, *args):
        super().__init__(*args)
        # Since when a job has fitted without starting, and since when each complaint has held.
        self._since_s = {}
        self._complaints = {}

    def sample(self):
        books = self.books
        for work in books.works:
            since_s, complaints = self._since_s.pop(work, None), self._complaints.pop(work, {})
            if books.recovering or not work.waiting or not books.fits(work):
                continue
            if since_s is None or work.launched_s > since_s:
                self._since_s[work] = books.now_s
                self.applied["3 fits"] += 1
                continue
            self._since_s[work] = since_s
            kind, message = self._complaint(work)
            first_s = complaints.get(kind, books.now_s)
            self._complaints[work] = {kind: first_s}
            idle_s = books.now_s - first_s
            if idle_s >= IDLE_S and self._is_explained(work, kind, message, idle_s):
                # Ask again only after another period, because explaining is slow.
                self._complaints[work] = {kind: books.now_s}

    def _complaint(self, work):
        """Return the failure that applies unless `explain` names a rule that the books allow."""
        if self._is_restricted(work):
            return "rule", "a limit or guarantee is in its way"
        holders = self._holders(work)
        if not holders:
            return "idle", "no limit, guarantee or hold that may last is in its way"
        if work.declared and not any(self._would_delay(work, each) for each in holders):
            return "backfill", "its time limit ends before any hold is needed"
        return "hold", "only a hold can be in its way"

    def _is_explained(self, work, kind, message, idle_s):
        name = work.framework.name
        named = answers.causes(self.cluster, work)
        message = f"{work.name} fits on {', '.join(self.books.fitting(work))}, and {message}"
        if kind == "idle":
            self.fail("3 stale-hold" if "held" in named else "3 idle", name, message)
        elif kind == "backfill" and "held" in named:
            self.fail("3 no-backfill", name, message)
        elif "held" in named:
            self.applied["3 hold"] += 1
        elif kind == "rule" and named.keys() & {"limit", "guarantee", "plan", "reserved"}:
            self.applied["3 rule"] += 1
        elif not work.declared and "declined" in named:
            # The master cannot know that what the rule leaves is too small for an old scheduler.
            self.applied["3 declined"] += 1
        elif idle_s < IDLE_S + _ASKING_S:
            return False
        else:
            failure = "3 unnamed-rule" if kind == "rule" else "3 idle"
            self.fail(failure, name, f"{message}, but explain names none")
        return True

    def _is_restricted(self, work):
        """Return whether a limit, a guarantee or ownership may forbid the work's next step."""
        books, allowed, size = self.books, 0, work.job.size
        fitting = books.fitting(work)
        for shares in self.shares:
            held = shares.held()
            hosts = [host for host in fitting if host in shares.hosts]
            reserved = sum(
                sizes.fitting(books.free_reserved[host], size)
                for host in hosts
                if books.may_use_reserved(work, host)
            )
            spare = shares.spare(work, shares.held(unreserved_only=True))
            spare = sizes.fitting(spare, shares.price(work))
            count = sum(fitting[host] for host in hosts)
            allowed += min(count, shares.below_limit(work, held), max(spare, reserved))
        return allowed < work.step

    def _holders(self, work):
        """Return the jobs for which the resources that the work could use may be held."""
        books, hosts = self.books, self.books.fitting(work)
        if any(each.guarantee != sizes.NOTHING for each in books.policies.values()):
            # A hold elsewhere can use up what the guarantees leave.
            hosts = books.agents
        return [
            other
            for other in books.works
            if other is not work
            and other.declared
            and other.waiting
            and hosts.keys() & books.hosts(other)
            and books.fits(other, lambda task, other=other: self._ends_soon(task, other))
        ]

    def _ends_soon(self, task, waiter):
        now_s = self.books.now_s
        young_s = max(YOUNG_S, (now_s - waiter.waiting_since_s) / 2) + _SLACK_S
        timed = task.work.job.limit_s < math.inf
        return timed or now_s - task.started_s < young_s or self._is_revoked(task)

    def _is_revoked(self, task):
        grace_s = self.books.plan.grace_s if self.books.plan else 0
        return task.dying or self.books.now_s - task.noticed_s < grace_s + _SLACK_S

    def _would_delay(self, work, holder):
        """Return whether the holder might start before a task of the work reaches its limit."""
        until_s = self.books.now_s + work.job.limit_s + _SLACK_S

        def may_end(task):
            end_s = task.started_s + task.work.job.limit_s
            return end_s <= until_s or end_s == math.inf or self._is_revoked(task)

        return self.books.fits(holder, may_end)
