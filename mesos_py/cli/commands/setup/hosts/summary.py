"""The description of the cluster's policy with which `setup` ends. No I/O."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from mesos_py.config.types import duration_text
from mesos_py.security.logins.admission import EVERYONE, USER, Admission

_LIMITS: Final = "--max-time-limit 2w --max-gpu-idle 2h"


def describe(admission: Admission, roles: Sequence[Mapping[str, Any]], master: str) -> str:
    """Say who may use the cluster and on which terms. `roles` are the rows of `roles --json`."""
    lines = [*_policy(admission, {each["name"]: each for each in roles})]
    if admission.hosts and admission.groups:
        host = master if master in admission.hosts else admission.hosts[0]
        lines.append(f"On a laptop, people first run: mesos-py login USER@{host}")
    lines.append(f"Anyone with sudo on {master} is an administrator. Run the sudo commands there.")
    return "\n".join(lines)


def _policy(admission: Admission, roles: Mapping[str, Mapping[str, Any]]) -> Iterator[str]:
    if not (admission.hosts and admission.groups):
        yield "No Unix account may use it yet. To admit the group lab:"
        yield "  sudo mesos-py setup hosts --admit lab"
        return
    who = ("everyone" if each == EVERYONE else f"the group {each}" for each in admission.groups)
    yield f"  Users: {' and '.join(who)} with an account on {' or '.join(admission.hosts)}."
    yield "  Waiting work starts by fair share. Only preemptible work is stopped for it."
    # The limits of a role apply to its subroles.
    parents = (
        each.partition(USER)[0].rpartition("/")[0] if USER in each else each
        for each in admission.groups.values()
    )
    names = [each for each in dict.fromkeys(parents) if each]
    for name in names:
        limit, idle = (_inherited(roles, name, key) for key in ("max_time_limit", "max_gpu_idle"))
        default = _inherited(roles, name, "default_time_limit")
        limits = [f"at most {limit}"] * bool(limit) + [f"{default} by default"] * bool(default)
        yield f"  Time limit of the role {name}: {', '.join(limits) or 'none'}."
        reclaim = f"go to waiting work after {idle}" if idle else "stay with their job"
        yield f"  Idle GPUs of the role {name}: {reclaim}."
    outside = "denied" if admission.denies_gpus else "allowed, and counted in `mesos-py usage`"
    yield f"  GPUs over plain SSH: {outside}."
    yield "To set a time limit and reclaim idle GPUs:"
    for name in names or ["ROLE"]:
        yield f"  sudo mesos-py roles set {shlex.quote(name)} {_LIMITS}"


def _inherited(roles: Mapping[str, Mapping[str, Any]], name: str, key: str) -> str:
    while name:
        if value := roles.get(name, {}).get(key):
            return duration_text(value)
        name = name.rpartition("/")[0]
    return ""
