"""Track the failing health checks of agents. An unhealthy agent's resources are not offered."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from master.core.offers import offer_lifecycle
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.clock import Now
from mesos_py.errors import shortened
from mesos_py.v1 import types_pb2 as pb

MAX_PROBLEMS: Final = 16
MAX_MESSAGE_CHARS: Final = 300
_CHECK_NAME: Final = re.compile(r"[a-z_]{1,32}")


def printable(text: str) -> str:
    """Shorten an agent's text, and replace its control characters."""
    return "".join(c if c.isprintable() else " " for c in shortened(text, MAX_MESSAGE_CHARS))


def parse(problems: Sequence[pb.AgentProblem]) -> dict[str, str]:
    """Convert reported problems to short, printable messages by check name."""
    found = {}
    for each in problems[:MAX_PROBLEMS]:
        name = each.check if _CHECK_NAME.fullmatch(each.check) else "other"
        found[name] = printable(each.message or name)
    return found


def on_update(c: Cluster, agent: Agent, reported: Sequence[pb.AgentProblem], now: Now) -> None:
    """Handle UPDATE_HEALTH."""
    problems = parse(reported)
    if problems == agent.problems:
        return
    agent.problems = problems
    if problems:
        offer_lifecycle.drop_all(c, agent.offers, agent.why_inactive, now, notify=True)
    c.publish_agent(agent, now)
