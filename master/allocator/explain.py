"""Human-readable explanations of why a framework would receive no offer now."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from master.allocator.cycle import Cycle, Outcome, diagnose_skip
from master.allocator.failures import Failures
from master.allocator.filters import blocked_until
from master.allocator.headroom import Headroom, Part
from master.allocator.refusal_words import GPU_SURPLUS, booking_reason, in_detail
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import OnFailure, Shares, Sorter
from mesos_py.allocation import AgentRow, ClusterView, FrameworkRow, Skip
from mesos_py.model.messages import Message, framework_name, joined, role_name, untyped
from mesos_py.resources import Resources

# Minimum number of agents with the same reason that are summarized in one line.
_MIN_GROUP_SIZE: Final = 4
_MAX_HOSTS: Final = 3
_MAX_HOLDERS: Final = 3
# Maximum lines per skip code; further agents are only counted.
_MAX_LINES: Final = 20


@dataclass(slots=True)
class _Reasons:
    """Skip reasons, each with the agents that it applies to."""

    found: dict[tuple[str, str], list[AgentRow]] = field(default_factory=dict)

    def add(self, code: str, text: str, agent: AgentRow) -> None:
        agents = self.found.setdefault((code, text), [])
        if not agents or agents[-1] is not agent:
            agents.append(agent)

    def skips(self) -> list[Skip]:
        lines: dict[str, list[Skip]] = {}
        more: dict[str, int] = {}
        for (code, text), agents in self.found.items():
            for skip in _lines(code, text, agents):
                if len(lines.setdefault(code, [])) < _MAX_LINES:
                    lines[code].append(skip)
                else:
                    more[code] = more.get(code, 0) + (1 if skip.agent_id else len(agents))
        for code, number in more.items():
            lines[code].append(Skip(code, f"{number} more agents for similar reasons"))
        return [skip for skips in lines.values() for skip in skips]


def _lines(code: str, text: str, agents: list[AgentRow]) -> list[Skip]:
    if len(agents) < _MIN_GROUP_SIZE:
        return [
            Skip(code, Message(agent.host.hostname, ": ", text), agent.agent_id) for agent in agents
        ]
    hosts = ", ".join(agent.host.hostname for agent in agents[:_MAX_HOSTS])
    return [Skip(code, Message(f"{len(agents)} agents ({hosts}, ...): ", text))]


@dataclass(frozen=True, slots=True)
class Explainer:
    """A dry run of an allocation cycle that reports why a framework is skipped on each agent."""

    roster: Roster
    agents: Mapping[str, AgentRow]
    failures: Failures
    shares: Shares
    view: ClusterView
    sorter: Callable[[OnFailure], Sorter]
    headroom: Callable[[], Headroom]
    piecewise: bool
    now_s: float

    def skips(self, framework_id: str) -> list[Skip]:
        row = self.roster.row(framework_id)
        if row is None:
            failure = self.failures.of(framework_id)
            return (
                [Skip("error", f"the framework's record is invalid: {failure.reason}")]
                if failure
                else []
            )
        if row.silent:
            text = "the framework left offers unanswered; offers resume when it responds"
            return [Skip("silent", f"{text} or after a delay")]
        if not row.active:
            return [
                Skip("inactive", "the framework is not connected; offers resume when it reconnects")
            ]
        general = [
            Skip(
                "suppressed", role_name(role) + ": the framework suppressed offers until it revives"
            )
            for role in row.roles
            if role in row.suppressed
        ]
        competing = [one for one in self.roster.contenders_of(framework_id) if one.contending]
        if not competing:
            return general
        if not self.agents:
            return [*general, Skip("no-agents", "no agent is registered with the master")]
        return self._simulate(row, competing, general)

    def _simulate(
        self, row: FrameworkRow, competing: list[Contender], general: list[Skip]
    ) -> list[Skip]:
        errors: dict[str, Exception] = {}
        sorter = self.sorter(errors.__setitem__)
        reasons = _Reasons()
        holders: str | None = None
        all_agents = ((agent, None) for agent in self.agents.values())
        seen: AgentRow | None = None
        cycle = Cycle(
            self.view, sorter, self.headroom(), self.now_s, errors.__setitem__, self.piecewise
        )
        # Report against the current headroom, not what remains after the simulated grants.
        headroom = self.headroom()
        # The framework's own ready bookings do not stand in its way.
        headroom.discharge(b for b in headroom.calendar if b.is_offerable and b.owner in competing)
        for outcome in cycle.run(all_agents):
            if outcome.winner in competing:
                return []
            if row.framework_id in errors:
                break
            if outcome.agent is seen:
                continue
            seen = outcome.agent
            if holders is None and outcome.agent.active and not outcome.free:
                holders = self._holders(row.framework_id)
            for contender in competing:
                code, text = self._reason(contender, outcome, sorter, headroom, holders or "")
                role = role_name(contender.role) + ": " if len(row.roles) > 1 else ""
                reasons.add(
                    code, Message(role, text) if code in _PER_ROLE_CODES else text, outcome.agent
                )
        if row.framework_id in errors:
            error = errors[row.framework_id]
            general.append(Skip("error", f"the framework's record is invalid: {error!r}"))
        return [*general, *reasons.skips()]

    def _reason(
        self,
        contender: Contender,
        outcome: Outcome,
        sorter: Sorter,
        headroom: Headroom,
        holders: str,
    ) -> tuple[str, str]:
        agent, free = outcome.agent, outcome.free
        if not agent.active:
            code = "inactive" if agent.reachable else "unreachable"
            return code, agent.why_inactive or "the agent is disconnected"
        if outcome.failed is not None:
            return "error", f"cannot read the agent's free resources: {outcome.failed!r}"
        if not free and self._is_offered(contender, agent):
            return "nothing-free", "what is not allocated is on offer to the framework itself"
        if not free:
            return "nothing-free", Message("all resources are offered or allocated", holders)
        code, part = diagnose_skip(contender, agent, free, headroom, self.now_s)
        if not code and outcome.winner is not None and outcome.part.booking is not None:
            return "held", booking_reason([outcome.part.booking], contender)
        if not code and outcome.winner is not None:
            return "outranked", _outranked(contender, outcome.winner, sorter)
        if not code:
            return "outranked", "higher-ranked frameworks take all available resources"
        if code == part.code and not (code == "too-small" and part.resources):
            text = in_detail(headroom, contender, agent, free, part.cuts)
        else:
            text = self._why_unwanted(code, contender, agent, free, part)
        if code == "gpu-only" and not contender.uses_gpu_surplus:
            text = "has gpus, so it is offered only to GPU-capable frameworks"
        # The framework may have declined only because a rule reduced the offer, so name that rule.
        is_reduced = code == "filtered" and part.code in (
            "limit",
            "quota",
            "held",
            "booked",
            "plan",
        )
        if is_reduced and (why := in_detail(headroom, contender, agent, free, part.cuts)):
            text = Message(text, f"; only {part.whole} can be offered: ", why, f" ({part.code})")
        return (code, text) if text else ("too-small", f"only {free} is free")

    def _is_offered(self, contender: Contender, agent: AgentRow) -> bool:
        holders = {each.framework_id for each in self.view.on_offer(agent.agent_id)}
        return holders == {contender.framework_id}

    def _why_unwanted(
        self, code: str, contender: Contender, agent: AgentRow, free: Resources, part: Part
    ) -> str:
        """Describe a skip that follows from the framework's own settings, not from an allowance."""
        if code == "filtered":
            refusals = contender.refusals[agent.agent_id]
            until = blocked_until(refusals, part.whole, self.now_s, part.max_task_s)
            left = f"offered again in {(until or self.now_s) - self.now_s:.1f} s"
            return f"declined by the framework itself, {left} or when more is free"
        if code == "constraint":
            return f"excluded by the framework's constraint: {contender.constraint}"
        if code == "gpu-only":
            return GPU_SURPLUS
        minimum = " or ".join(str(wanted) for wanted in contender.min_free)
        if part.whole and part.whole is not free:
            return f"at most {part.whole} can be offered at a time; the minimum offer is {minimum}"
        return f"{free} is free; the minimum offer is {minimum}"

    def _holders(self, framework_id: str) -> str:
        """Describe the frameworks that hold the most resources cluster-wide."""
        held: dict[str, Resources] = {}
        names = {}
        for contender in self.roster.all_contenders():
            try:
                amounts = dict(self.view.held(contender.framework_id, contender.role))
            except Exception:  # Another framework's broken record is irrelevant here.
                continue
            own = Resources({name: milli for name, milli in amounts.items() if milli})
            held[contender.framework_id] = held.get(contender.framework_id, Resources()) + own
            names[contender.framework_id] = framework_name(contender.name, contender.framework_id)
        order = sorted(held, key=lambda one: (-self.shares.of(held[one].scalars), one))
        texts = [
            Message("the framework itself" if one == framework_id else names[one], f" {held[one]}")
            for one in order[:_MAX_HOLDERS]
            if held[one]
        ]
        return "; largest holders in the cluster: " + joined(", ", texts) if texts else ""


# Reasons that may differ between the roles of one framework.
_PER_ROLE_CODES: Final = frozenset(
    {
        "filtered",
        "too-small",
        "constraint",
        "outranked",
        "reserved",
        "limit",
        "quota",
        "short-only",
        "booked",
        "plan",
    }
)


def _outranked(contender: Contender, winner: Contender, sorter: Sorter) -> str:
    subject = framework_name(winner.name, winner.framework_id)
    if winner.role != contender.role:
        subject += " in " + role_name(winner.role)
    return subject + " comes first: " + untyped(sorter.explain_rank(contender, winner))
