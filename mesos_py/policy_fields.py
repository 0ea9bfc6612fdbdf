"""The fields of a role's policy, as people read and type them.

The master, `mesos-py roles` and the console all work from `FIELDS`. A field that is added here
therefore appears on a role's page, in its dialog and in dry runs.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from mesos_py.config.types import duration_s, duration_text
from mesos_py.errors import InvalidValue
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, parse_amounts
from mesos_py.resources.scalars import MILLI, milli_text
from mesos_py.resources.wording import amount_in_words
from mesos_py.v1 import types_pb2 as pb

_MILLI_PER_GB: Final = 1024 * MILLI


class _Syntax(NamedTuple):
    """How one kind of value is typed and read.

    Attributes:
        parse: Takes the field's name for errors and the text, and returns the protobuf value.
        text: Formats a value of `RolePolicy` so that `parse` reads it back exactly.
        words: Formats such a value for a sentence.
    """

    parse: Callable[[str, str], Any]
    text: Callable[[Any], str]
    words: Callable[[Any], str]


def _parse_number(where: str, text: str) -> float:
    try:
        return float(text)
    except ValueError:
        raise InvalidValue(where, text, "must be a number") from None


def _number_text(value: float) -> str:
    return repr(value).removesuffix(".0")


def _parse_integer(where: str, text: str) -> int:
    try:
        value = int(text)
    except ValueError:
        raise InvalidValue(where, text, "must be an integer") from None
    if not -(2**31) <= value < 2**31:
        raise InvalidValue(where, value, "must be a 32-bit number")
    return value


def _parse_amounts(where: str, text: str) -> dict[str, pb.Value.Scalar]:
    amounts = parse_amounts(where, text)
    return {name: pb.Value.Scalar(value=milli / MILLI) for name, milli in amounts.items()}


def _whole_gb(name: str, milli: int) -> int:
    """Return a size in GB, or 0 if the resource is not a size or GB would need rounding."""
    return milli // _MILLI_PER_GB if name in ("mem", "disk") and not milli % _MILLI_PER_GB else 0


def _amounts_text(amounts: Mapping[str, int]) -> str:
    return ";".join(
        f"{name}:{gb}GB" if (gb := _whole_gb(name, milli)) else f"{name}:{milli_text(milli)}"
        for name, milli in amounts.items()
    )


def _amounts_words(amounts: Mapping[str, int]) -> str:
    *others, last = (
        amount_in_words(name, gb * MILLI).replace("MB", "GB")
        if (gb := _whole_gb(name, milli))
        else amount_in_words(name, milli)
        for name, milli in amounts.items()
    )
    return f"{', '.join(others)} and {last}" if others else last


def _parse_hosts(where: str, text: str) -> list[str]:
    hosts = [host.strip() for host in text.split(",")]
    if "" in hosts:
        raise InvalidValue(where, text, "has an empty name")
    return hosts


def _hosts_text(hosts: frozenset[str]) -> str:
    return ", ".join(sorted(hosts))


_NUMBER: Final = _Syntax(_parse_number, _number_text, _number_text)
_INTEGER: Final = _Syntax(_parse_integer, str, str)
_AMOUNTS: Final = _Syntax(_parse_amounts, _amounts_text, _amounts_words)
_HOSTS: Final = _Syntax(_parse_hosts, _hosts_text, _hosts_text)
_DURATION: Final = _Syntax(duration_s.read_field, duration_text, duration_text)


@dataclass(frozen=True, slots=True)
class Field:
    """One field of a role's policy.

    Attributes:
        name: The field's name in the protobuf message.
        attribute: The field's name in `RolePolicy`.
        is_inherited: Whether a role that does not set the field has its nearest ancestor's value.
    """

    name: str
    attribute: str
    label: str
    syntax: _Syntax
    example: str
    meaning: str
    is_inherited: bool = False

    @property
    def option(self) -> str:
        """The option of `mesos-py roles set`."""
        return "--" + self.attribute.removesuffix("_s").replace("_", "-")

    def parse(self, where: str, text: str) -> pb.RolePolicy:
        """Return a policy that has only this field. Raises InvalidValue, which names `where`."""
        return pb.RolePolicy(**{self.name: self.syntax.parse(where, text)})

    def value(self, policy: RolePolicy) -> object:
        return getattr(policy, self.attribute)

    def is_set(self, policy: RolePolicy) -> bool:
        return self.value(policy) != self.value(DEFAULT_POLICY)

    def text(self, policy: RolePolicy) -> str:
        """Return the value as it would be typed, or "" if there is none."""
        return "" if (value := self.value(policy)) is None else self.syntax.text(value)

    def words(self, policy: RolePolicy) -> str:
        return self.syntax.words(self.value(policy)) if self.text(policy) else "none"


FIELDS: Final = (
    Field(
        name="weight",
        attribute="weight",
        label="Weight",
        syntax=_NUMBER,
        example="2",
        meaning="The size of the role's fair share, relative to its siblings.",
    ),
    Field(
        name="priority",
        attribute="priority",
        label="Priority",
        syntax=_INTEGER,
        example="1",
        meaning="The role's rank under the priority allocator. Higher goes first.",
    ),
    Field(
        name="guarantees",
        attribute="guarantee",
        label="Guarantee",
        syntax=_AMOUNTS,
        example="gpus:2;mem:32GB",
        meaning="The role's minimum, for which other roles' tasks are preempted at once.",
    ),
    Field(
        name="limits",
        attribute="limit",
        label="Limit",
        syntax=_AMOUNTS,
        example="gpus:8;mem:256GB",
        meaning="The most that the role and its subroles may hold together.",
    ),
    Field(
        name="need_limits",
        attribute="need_limit",
        label="Need limit",
        syntax=_AMOUNTS,
        example="cpus:64",
        meaning="The most that one framework may declare as its needs.",
        is_inherited=True,
    ),
    Field(
        name="agents",
        attribute="agents",
        label="Dedicated agents",
        syntax=_HOSTS,
        example="gpu1, gpu2",
        meaning="The agents that only the role and its subroles may use.",
    ),
    Field(
        name="user_limits",
        attribute="user_limit",
        label="Limit per user",
        syntax=_AMOUNTS,
        example="gpus:4",
        meaning="The most that one user may hold.",
        is_inherited=True,
    ),
    Field(
        name="user_jobs",
        attribute="user_jobs",
        label="Jobs per user",
        syntax=_INTEGER,
        example="10",
        meaning="The most batch tasks that one user may run at once. A gang counts as one.",
        is_inherited=True,
    ),
    Field(
        name="default_time_limit",
        attribute="default_time_limit_s",
        label="Default time limit",
        syntax=_DURATION,
        example="2h",
        meaning="The time limit of work that sets none. Without a default, the maximum applies.",
        is_inherited=True,
    ),
    Field(
        name="max_time_limit",
        attribute="max_time_limit_s",
        label="Maximum time limit",
        syntax=_DURATION,
        example="3d",
        meaning="The longest time limit of batch work and of services with GPUs.",
        is_inherited=True,
    ),
    Field(
        name="max_gpu_idle",
        attribute="max_gpu_idle_s",
        label="Maximum GPU idle time",
        syntax=_DURATION,
        example="1h",
        meaning="Work that has not used its GPUs for this long is stopped if other work waits.",
        is_inherited=True,
    ),
)
BY_NAME: Final = {each.name: each for each in FIELDS}


def differences(role: str, old: RolePolicy, new: RolePolicy, verb: str) -> Iterator[str]:
    """Describe each field that differs. The `verb` is "changed" or "would change"."""
    for field in FIELDS:
        if field.value(old) != field.value(new):
            name = field.label[0].lower() + field.label[1:]
            yield f"the {name} of {role!r} {verb} from {field.words(old)} to {field.words(new)}"


def naming_field(message: str, role: str, name_of: Callable[[Field], str]) -> str:
    """Replace the API path that starts an error, such as `changes[web].policy.limits.cpus`."""
    path = rf"changes\[{re.escape(role)}]\.policy(?:: |\.({'|'.join(BY_NAME)})\b(\.)?)"
    if not (match := re.match(path, message)):
        return message
    name = name_of(BY_NAME[match[1]]) if match[1] else ""
    return f"{name}{' ' if match[2] else ''}{message[match.end() :]}"
