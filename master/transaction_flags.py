"""The master's flags for shared-state scheduling."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from master.core.state.transactions import TransactionLimits
from mesos_py.base.ids import check_role
from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, between, flag
from mesos_py.errors import InvalidValue
from mesos_py.model.precedence import MAX_PRECEDENCE
from mesos_py.resources import Resources

_DEFAULTS: Final = TransactionLimits()
_GROUP: Final = "Shared-state scheduling"


@dataclass(frozen=True)
class TransactionFlags:
    """The limits that apply to each framework's transactions."""

    max_precedence: tuple[str, ...] = flag(
        (str(_DEFAULTS.max_precedence),),
        kind=config.text_list,
        group=_GROUP,
        help=(
            "Highest precedence of a transaction, with exceptions for roles and their subroles, "
            "such as 0,prod=100"
        ),
    )
    max_commit_claims: int = flag(
        _DEFAULTS.max_claims,
        kind=config.integer,
        check=between(1, 1_000_000),
        group=_GROUP,
        help="Maximum number of tasks in one transaction, and of pending claims per framework",
    )
    max_commit_rate: float = flag(
        _DEFAULTS.max_rate,
        kind=config.number,
        check=at_least(0),
        group=_GROUP,
        help="Maximum commits per second for each framework; 0 disables the limit",
    )
    max_commit_resources: str = flag(
        "",
        kind=config.text,
        group=_GROUP,
        help=(
            "Reject claims that would raise a framework's holdings above these, such as "
            "cpus:64;mem:65536 (default: no limit)"
        ),
    )
    max_commit_jobs: int = flag(
        _DEFAULTS.max_jobs,
        kind=config.integer,
        check=at_least(0),
        group=_GROUP,
        help="Maximum number of jobs that a framework runs through transactions; 0 means no limit",
    )
    offer_protection_s: float = flag(
        _DEFAULTS.offer_protection_s,
        kind=config.duration_s,
        check=between(0, 3600),
        group=_GROUP,
        help="How long a transaction waits for the answer to an offer before rescinding it",
    )
    cell_update_interval_s: float = flag(
        _DEFAULTS.update_interval_s,
        kind=config.duration_s,
        check=between(0, 60),
        group=_GROUP,
        help="Minimum time between updates of the cell state, except for a watcher's own work",
    )


def limits_of(flags: TransactionFlags) -> TransactionLimits:
    """Convert the flags to core options. Raises InvalidValue naming the flag."""
    by_role = _parse_precedence(flags.max_precedence)
    return TransactionLimits(
        max_precedence=by_role.pop("", _DEFAULTS.max_precedence),
        role_precedence=by_role,
        max_claims=flags.max_commit_claims,
        max_rate=flags.max_commit_rate,
        max_held=_parse_resources(flags.max_commit_resources),
        max_jobs=flags.max_commit_jobs,
        offer_protection_s=flags.offer_protection_s,
        update_interval_s=flags.cell_update_interval_s,
    )


def _parse_resources(text: str) -> dict[str, int]:
    name = "--max-commit-resources"
    if not text:
        return {}
    resources = Resources.parse(text, name)
    if resources.ranges or resources.sets or not resources:
        raise InvalidValue(name, text, "must be positive scalar resources, such as cpus:64")
    return resources.scalars


def _parse_precedence(items: tuple[str, ...]) -> dict[str, int]:
    """Parse N and ROLE=N items. The former is returned under the empty role name."""
    name = "--max-precedence"
    found: dict[str, int] = {}
    for item in items:
        role, equals, text = item.rpartition("=")
        role = check_role(name, role.strip()) if equals else ""
        try:
            value = int(text)
        except ValueError:
            value = -1
        if not 0 <= value <= MAX_PRECEDENCE:
            raise InvalidValue(
                name, item, f"must be N or ROLE=N, with N from 0 to {MAX_PRECEDENCE}"
            )
        if role in found:
            raise InvalidValue(name, item, "repeats an earlier item")
        found[role] = value
    return found
