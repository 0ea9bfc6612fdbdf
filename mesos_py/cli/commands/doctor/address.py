"""Check the line for a host's own name in its /etc/hosts. No I/O."""

from __future__ import annotations

from mesos_py.cli.commands.doctor.facts import Agent, Unknown
from mesos_py.cli.commands.doctor.verdicts import (
    OK,
    PROBLEM,
    WARNING,
    Verdict,
    set_up_again,
    skipped,
)
from mesos_py.cli.commands.setup.own_name import with_address
from mesos_py.v1.inspection_pb2 import Host, StaleLine


def of_agent(agent: Agent, host: Host | Unknown) -> Verdict:
    """Check that an agent's own name leads to the agent's host."""
    if isinstance(host, Unknown) or host.error:
        return skipped(host if isinstance(host, Unknown) else Unknown(host.error))
    if not host.HasField("stale_line"):
        return Verdict(OK, "/etc/hosts has no outdated address for it")
    return stale(host.stale_line, agent.record.agent_info.hostname)


def stale(line: StaleLine, name: str) -> Verdict:
    """Judge an outdated line on the host that the cluster knows as `name`."""
    text = f"its /etc/hosts maps {line.name} to {line.address}, which is not one of its addresses"
    if with_address(line.text, [line.name], "") != line.text:
        return Verdict(PROBLEM, text, f"On the master, run {set_up_again(name)}.")
    # `setup` did not write this line, so it may be intended.
    return Verdict(WARNING, text, "Correct the line, unless the address leads there through NAT.")
