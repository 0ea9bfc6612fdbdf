"""Check 4: removing the cause that `explain` names starts the work or changes the answer."""

import random
from dataclasses import replace

from mesos_py.v1 import types_pb2 as pb
from tests.kit.sharing import answers
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.scenario import Agent, is_under
from tests.kit.sharing.sizes import NOTHING, UNLIMITED

# How long a job must have been stuck, and how long a removal may take to have an effect.
STUCK_S = 16
EFFECT_S = 12
_MAX_REMOVALS = 8
_RAREST_FIRST = ("held", "limit", "reserved", "guarantee", "plan", "no-agent", "full")


def _persists(books, cause, before, after):
    """Return whether an answer still gives a cause that was removed."""
    if cause == "plan":
        # A consumer's target is reported in any case, and may be low for lack of agents.
        return False
    if cause == "held":
        return after.get(cause) == before[cause]
    if cause == "reserved" and any(each.reserved_for for each in books.agents.values()):
        return False
    return cause in after


class CausesAreTrue(Check):
    """A check that removes one named cause after another. It changes the cluster, so runs last."""

    def probe(self):
        """Pick a job that is stuck, and remove causes until it starts."""
        stuck = [work for work in self.books.works if self._is_stuck(work)]
        if not stuck:
            return
        random.Random(self.books.scenario.seed).shuffle(stuck)
        work = min(stuck, key=self._commonness)
        name, began_s = work.framework.name, self.books.now_s
        named = self._causes(work)
        for _ in range(_MAX_REMOVALS):
            if not named:
                if not self._starts(work, began_s) and not self._causes(work):
                    self.fail("4 no-cause", name, f"explain names no cause for {work.name}")
                return
            causes = (each for each in _RAREST_FIRST if each in named)
            removed = next((each for each in causes if self._remove(each, work, named[each])), None)
            if removed is None:
                return
            self.applied[f"4 {removed}"] += 1
            self.books.log(f"oracle: removed the cause '{removed}' of {work.name}")
            if self._starts(work, began_s):
                return
            before, named = named, self._causes(work)
            if _persists(self.books, removed, before, named):
                message = f"{work.name} still waits for the same reason after removing '{removed}'"
                self.fail(f"4 false-{removed}", name, message)
                return

    def _causes(self, work):
        named = answers.causes(self.cluster, work)
        # An honest scheduler declines only what it cannot use, so a filter explains nothing.
        named.pop("declined", None)
        return named

    def _commonness(self, work):
        named = self._causes(work)
        return min((rank for rank, each in enumerate(_RAREST_FIRST) if each in named), default=-1)

    def _is_stuck(self, work):
        waiting = [each for each in self.books.works if each.waiting]
        return (
            work.declared
            and [each for each in waiting if each.framework is work.framework] == [work]
            and self.books.now_s - max(work.launched_s, work.waiting_since_s) >= STUCK_S
        )

    def _starts(self, work, since_s):
        for _ in range(EFFECT_S):
            self.cluster.run_for(1)
            if work.launched_s > since_s or not work.waiting:
                return True
        return False

    def _remove(self, cause, work, findings):
        """Remove a cause, and return whether that was possible."""
        role = work.framework.role
        if cause == "limit":
            return self._change(lambda each: is_under(role, each.role), limit=UNLIMITED)
        if cause == "guarantee":
            return self._change(lambda each: each.role != role, guarantee=NOTHING, lend=False)
        if cause == "plan":
            return self._relax_plan(work)
        if cause == "reserved":
            dedicated = any(each.dedicated for each in self.books.policies.values())
            return dedicated and self._change(lambda _: True, dedicated=())
        if cause == "held":
            names = answers.frameworks_named(self.books, " ".join(findings))
            return self._dismiss(work, names)
        if cause == "full":
            return self.books.is_placeable(work) and self._end_tasks(work)
        return cause == "no-agent" and self._add_agents(work)

    def _change(self, selects, **settings):
        policies = self.books.policies.values()
        self.cluster.set_policies(
            [replace(each, **settings) if selects(each) else each for each in policies]
        )
        return True

    def _relax_plan(self, work):
        """Remove ownership and limits, or else the frameworks that share the pool."""
        policies = self.books.policies.values()
        if any(each.guarantee != NOTHING or each.limit != UNLIMITED for each in policies):
            return self._change(lambda _: True, guarantee=NOTHING, limit=UNLIMITED, lend=False)
        return self._dismiss(work, list(self.cluster.schedulers))

    def _dismiss(self, work, names):
        schedulers = self.cluster.schedulers
        names = [name for name in names if name != work.framework.name and name in schedulers]
        for name in names:
            schedulers[name].leave()
        return bool(names)

    def _end_tasks(self, work):
        self._dismiss(work, list(self.cluster.schedulers))
        scheduler = self.cluster.schedulers[work.framework.name]
        for other in scheduler.works:
            if other is not work:
                scheduler.set_wanted(other, 0)
        for task in self.books.tasks():
            self.cluster.agents[task.host].end(task, pb.TASK_KILLED)
        return True

    def _add_agents(self, work):
        books, job = self.books, work.job
        for host in sorted(books.inactive):
            self.cluster.reactivate(host)
        rack = job.rack or work.framework.rack or "r1"
        count = job.count if job.gang else 1
        hosts = job.hosts or [f"new{number}" for number in range(count if job.per_agent else 1)]
        cpus = max(job.size[0], job.size[1]) * count
        for host in hosts:
            if host not in books.agents:
                self.cluster.add_agent(Agent(host, (cpus, 2 * cpus, job.size[2] * count), rack))
        return books.is_placeable(work)
