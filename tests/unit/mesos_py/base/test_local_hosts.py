"""Host names and aliases of local agents."""

import ipaddress

import pytest
import re2

from mesos_py.base.local_hosts import MAX_AGENTS, agent_names, local_hostname
from mesos_py.constraints import HOSTNAME, Host, Term


def test_each_local_agent_has_its_own_loopback_address():
    for number in range(1, MAX_AGENTS + 1):
        hostname = local_hostname(number)
        assert ipaddress.ip_address(hostname).is_loopback
        assert agent_names(hostname) == (hostname, f"agent-{number}")
    assert agent_names("127.0.0.1") == ("127.0.0.1",)


@pytest.mark.parametrize("name", ["agent-1", local_hostname(1)])
@pytest.mark.parametrize("predicate", ["equals", "not_equals", "matches", "not_matches"])
def test_hostname_constraints_match_a_local_agent_by_address_or_alias(name, predicate):
    term = Term(HOSTNAME, None, f"text_{predicate}", name, re2.compile(name))
    selected = [n for n in (1, 2) if term.holds(Host(local_hostname(n), {}))]
    assert selected == ([2] if predicate.startswith("not") else [1])
