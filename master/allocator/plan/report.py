"""Explain why the consumers of a plan do not get more, for `plan status` and `explain`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cache
from itertools import islice
from typing import Final

from master.allocator.plan import reasons
from master.allocator.plan.book import IDLE_OWNER, Book
from master.allocator.plan.demand import State
from master.allocator.plan.state import PlanState
from master.allocator.plan.survey import agents_of
from master.allocator.plan.tree import Node
from master.allocator.roles import Contender
from master.allocator.scheduler.passes import Pass
from master.allocator.scheduler.reasons import describe, subject
from master.allocator.scheduler.waits import Wait
from mesos_py.model.messages import Message, framework_name, joined
from mesos_py.resources.wording import in_words

# The maximum number of waiting requests that the report explains for one consumer.
_MAX_NEEDS: Final = 3


class Report:
    """A snapshot of a resource plan's state that explains why tasks wait.

    The explanations come from a dry run of the scheduling pass, which runs on first use.
    """

    def __init__(
        self, state: PlanState, run_pass: Callable[[], Pass], waits: Iterable[Wait], now_s: float
    ) -> None:
        self.state = state
        self._pass = cache(run_pass)
        self._now_s = now_s
        self._waits: dict[Contender, list[Wait]] = {}
        for wait in waits:
            self._waits.setdefault(wait.contender, []).append(wait)

    def why_waiting(self, book: Book, leaf: Node) -> str:
        """Return why a consumer gets no more resources in a group, or "" if it wants no more."""
        causes = dict.fromkeys(islice(self._causes(book, leaf), _MAX_NEEDS))
        return joined("; ", [*self._position(book, leaf), *causes])

    def of_role(self, role: str, contender: Contender | None = None) -> list[str]:
        """Describe the state of a role's consumer on each set of agents that it uses or may use.

        If `contender` is given, its waiting tasks are omitted, because `explain_needs` covers them.
        """
        found: list[str] = []
        for book in self.state.books.values():
            name, leaf = book.group.name, book.leaf(role)
            if not (book.sizes and book.concerns(leaf)):
                continue
            text = Message(
                f"consumer {leaf.path} ", reasons.place(book), " ", reasons.position(book, leaf)
            )
            if contender is None:
                why = self.why_waiting(book, leaf)
            else:
                why = joined("; ", self._position(book, leaf))
            text = joined(": ", (text, why))
            if contender and self.state.demand.state(contender, name, self._now_s) is State.IDLE:
                text += "; the framework did not use its last offer, so it counts as idle"
            found.append(text)
        return found

    def _position(self, book: Book, leaf: Node) -> Iterator[str]:
        """Yield phrases that compare a consumer's usage with its target and its demand."""
        pairs = zip(book.targets, book.rooms, strict=True)
        wants_more = any(target.want[leaf.index] > room.held[leaf.index] for target, room in pairs)
        if book.key(leaf.index)[0] < IDLE_OWNER:
            yield reasons.shortfall(book, leaf)
            is_stated = any(one.needs for one in self.state.members_of(leaf))
            if self.state.plan.rules.reclaim_on == "stated" and not is_stated:
                yield "nothing is reclaimed for it unless a framework declares needs"
        elif wants_more and (why := reasons.why_not_more(book, leaf)):
            yield why
        if agents := self.state.confined.get((book.name, leaf.index)):
            yield (
                f"it has work that can run on only {agents} of the group's {book.hosts} agents, "
                "and wants no more than its share of those"
            )

    def _causes(self, book: Book, leaf: Node) -> Iterator[str]:
        for one in self.state.members_of(leaf):
            name = framework_name(one.name, one.framework_id)
            for wait in self._waits.get(one, ()):
                done = self._pass()
                reach, what = done.model.policy.reach, subject(wait)
                if why := done.model.rules.admission.waiting.get(one.framework_id):
                    yield Message(name, " is not admitted: ", why)
                elif not (mask := reach.of_need(one, wait.need)):
                    yield name + f", {what}: no agent matches its size and placement and is active"
                elif not reach.can_fit(one, wait.need, wait.together):
                    yield name + f", {what}: its agents could not hold all of it"
                elif not mask & agents_of(book, reach) and wait in done.verdicts:
                    where = "on other hosts" if book.siblings else "in other groups"
                    yield name + f", {what}: it can run only {where}"
                elif why := describe(done, wait):
                    if _is_fragmented(book, done, wait):
                        why = Message(
                            f"no single agent has {in_words(wait.need.resources)} free; ", why
                        )
                    yield Message(name, f", {what}: ", why)


def _is_fragmented(book: Book, done: Pass, wait: Wait) -> bool:
    """Return whether enough resources are free for a task in total, but not on any one agent."""
    verdict, policy = done.verdicts.get(wait), done.model.policy
    if (
        verdict is None
        or verdict.obstacle != "nothing-free"
        or verdict.obstacle_at
        or wait.need.gang
    ):
        return False
    agents = policy.reach.agents(policy.agents_for(wait))
    agent_ids = [each.agent_id for each in agents if each.agent_id in book.sizes]
    sizes = ((name, milli) for name, milli in wait.size.items() if name in book.names)
    return all(sum(book.vacant(each, name) for each in agent_ids) >= m for name, m in sizes)
