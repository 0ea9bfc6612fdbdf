"""Warn when two owners' labels claim the same route of a load balancer.

A collision only gives a warning, because the owners may use separate load balancers.
"""

from __future__ import annotations

import re
from typing import Final

from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.errors import shown

_TRAEFIK_OBJECT: Final = re.compile(
    r"traefik\.(http|tcp|udp)\.(router|service|middleware)s\.([^.]+)"
)
_HOST_RULE: Final = re.compile(r"Host(?:SNI|Header)?\(([^()]*)\)", re.IGNORECASE)
_VHOST_LABEL: Final = re.compile(r"HAPROXY_\d+_VHOST")


def collisions(s: State, job: Job, version: Version) -> list[str]:
    """Return a warning for each route in a version's labels that another owner's job also uses."""
    if not (own := _claims(version)):
        return []
    others = (each.current for each in s.jobs.values() if each is not job and not each.deleting)
    taken = {claim for each in others if each.owner != version.owner for claim in _claims(each)}
    return [
        f"labels: another owner's job also uses the {kind} {shown(name)}, "
        "so a shared load balancer may drop or misroute the requests of both"
        for kind, name in sorted(own & taken)
    ]


def _claims(version: Version) -> set[tuple[str, str]]:
    claims, hosts = set(), []
    for key, value in version.spec.labels.items():
        if found := _TRAEFIK_OBJECT.match(key.lower()):
            claims.add((f"Traefik {found[1].upper()} {found[2]}", found[3]))
            hosts += _HOST_RULE.findall(value)
        elif _VHOST_LABEL.fullmatch(key):
            hosts.append(value)
    return claims | {
        ("host name", each) for each in re.findall(r"[\w.-]+", " ".join(hosts).lower())
    }
