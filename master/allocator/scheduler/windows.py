"""Withhold resources for windows: the periods of advance reservations and maintenance.

Suppose that 6 of an agent's 8 CPUs are reserved for a role from noon, and that a task with 4 CPUs
reaches its time limit at eleven. That task will free 4 of the 6 reserved CPUs. The other 2 must
come from the free CPUs, so they are withheld from any task that may still run at noon. A task that
ends by noon can use all free CPUs.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from master.allocator.quantities import Quantities, add, subtract
from mesos_py.allocation import AgentRow, Window
from mesos_py.base.human_units import format_duration
from mesos_py.model.messages import Message, reservation_name
from mesos_py.policy import is_under


class Load(NamedTuple):
    """Resources that a role holds on an agent, and the latest time at which they will be freed."""

    role: str
    amounts: Quantities
    until_s: float
    is_preemptible: bool = False


def is_for(window: Window, role: str) -> bool:
    return bool(window.role) and is_under(role, window.role)


def amounts_of(window: Window, agent: AgentRow) -> Quantities:
    return window.resources.scalars or agent.total.unreserved.scalars


def in_the_way(
    agent: AgentRow, role: str, ends_s: float, now_s: float, *, is_guest: bool = False
) -> list[Window]:
    """Return the maintenance and other roles' reservations that block a task ending at `ends_s`.

    `ends_s` is infinite for a task without a time limit. No reservation blocks a guest, which is a
    preemptible task that may use whatever is idle.
    """

    def is_reached(window: Window) -> bool:
        if is_guest and window.role:
            return False
        if ends_s < math.inf:
            return ends_s > window.start_s
        return bool(window.role) and now_s >= min(window.closed_s, window.start_s)

    return [w for w in agent.windows if w.end_s > now_s and not is_for(w, role) and is_reached(w)]


def lie_ahead(agent: AgentRow, role: str, now_s: float) -> bool:
    """Return whether maintenance or another role's reservation is under way or scheduled."""
    return any(each.end_s > now_s and not is_for(each, role) for each in agent.windows)


def open_to(agent: AgentRow, role: str, now_s: float, notice_s: float) -> list[Window]:
    """Return a role's advance reservations that are active or start within `notice_s`."""
    return [w for w in agent.windows if is_for(w, role) and w.start_s - notice_s <= now_s < w.end_s]


def unused(
    agent: AgentRow, windows: Iterable[Window], loads: Sequence[Load], time_s: float
) -> dict[str, int]:
    """Return the resources set aside by `windows` that their roles will not use at `time_s`."""
    by_role: dict[str, dict[str, int]] = {}
    for window in windows:
        add(by_role.setdefault(window.role, {}), amounts_of(window, agent))
    found: dict[str, int] = {}
    left = {n: load.amounts for n, load in enumerate(loads) if load.until_s > time_s}
    # Reverse order puts subroles first. A task that counts towards a subrole's reservation must not
    # also count towards an ancestor role's reservation.
    for role in sorted(by_role, reverse=True):
        amounts = by_role[role]
        for number, held in left.items() if role else ():
            if is_under(loads[number].role, role):
                amounts, left[number] = subtract(amounts, held), subtract(held, amounts)
        add(found, amounts)
    return found


def kept_by(
    agent: AgentRow, windows: Sequence[Window], loads: Sequence[Load], now_s: float
) -> dict[str, int]:
    """Return the free resources to withhold on an agent for reservations and maintenance."""
    kept: dict[str, int] = {}
    for time_s in {max(now_s, each.start_s) for each in windows}:
        together = [each for each in windows if each.start_s <= time_s < each.end_s]
        lacking = unused(agent, together, loads, time_s)
        for load in loads if all(each.role for each in together) else ():
            is_guest = load.is_preemptible and not any(is_for(w, load.role) for w in together)
            if is_guest or load.until_s <= time_s:
                lacking = subtract(lacking, load.amounts)
        kept.update({name: max(milli, kept.get(name, 0)) for name, milli in lacking.items()})
    return kept


def describe(windows: Iterable[Window], now_s: float) -> str:
    """Describe the earliest reservation or maintenance, and a time limit that would avoid it."""
    first = min(windows, key=lambda each: each.start_s)
    what = reservation_name(first.name) if first.role else Message("maintenance")
    left_s = first.start_s - now_s
    if left_s >= 2:
        left = format_duration(left_s)
        return what + f" starts in {left}, so only a task with a shorter --time-limit can start"
    if first.end_s == math.inf:
        return what + " has begun, and no end is scheduled"
    return what + f" lasts for another {format_duration(max(1.0, first.end_s - now_s))}"


class Timeline:
    """The agents with advance reservations or maintenance, and when their restrictions change."""

    def __init__(self, notice_s: float) -> None:
        self.agents: dict[str, AgentRow] = {}
        self._notice_s = notice_s
        self._changes: list[tuple[float, str]] = []

    def put(self, agent: AgentRow) -> None:
        known = self.agents.pop(agent.agent_id, None)
        if agent.windows:
            self.agents[agent.agent_id] = agent
        for each in set(agent.windows).difference(known.windows if known else ()):
            for time_s in (each.closed_s, each.start_s - self._notice_s, each.start_s, each.end_s):
                if time_s < math.inf:
                    heapq.heappush(self._changes, (time_s, agent.agent_id))

    @property
    def next_change_s(self) -> float | None:
        return self._changes[0][0] if self._changes else None

    def advance(self, now_s: float) -> list[str]:
        """Return the agents whose reservations or maintenance changed phase since the last call.

        For example, a reservation's lead time has begun, or the reservation has started or ended.
        """
        changed = []
        while self._changes and self._changes[0][0] <= now_s:
            agent = self.agents.get(heapq.heappop(self._changes)[1])
            if agent is not None:
                changed.append(agent.agent_id)
                if all(each.end_s <= now_s for each in agent.windows):
                    del self.agents[agent.agent_id]
        return changed
