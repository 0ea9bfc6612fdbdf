"""Offer constraints, which restrict the agents that are offered to a framework.

The format is OfferConstraints from Mesos 1.11. Each role has a list of groups, and an agent matches
if it satisfies every constraint in some group. As in Mesos, non-text attributes satisfy all text
predicates.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from mesos_py.base.local_hosts import agent_name, agent_names
from mesos_py.errors import InvalidValue
from mesos_py.model.image_runtimes import Runtime, lacks_runtime, required_runtime
from mesos_py.resources import Resources
from mesos_py.resources.default_size import Bound, agent_bounds
from mesos_py.resources.gpus import MODEL_ATTRIBUTE, has_model, includes_model
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1 import types_pb2

if TYPE_CHECKING:
    import re2

HOSTNAME: Final = "hostname"
REGION: Final = "region"
ZONE: Final = "zone"
MAX_PATTERN_CHARS: Final = 1000

# The names of synthetic attributes that mark an agent as lacking an image runtime. A scheduler that
# needs the runtime asks for agents without the attribute. Real attribute names cannot contain a
# colon.
_LACKS: Final = {each: f"lacks-image-runtime:{each}" for each in Runtime}

# The prefix of the synthetic attributes that an agent has if its GPUs are of the named model.
_GPU_MODEL: Final = "gpu-model:"
_SOME_GPU_MODEL: Final = "some-gpu-model:"
_PSEUDO: Final = {
    pb.AttributeConstraint.Selector.HOSTNAME: HOSTNAME,
    pb.AttributeConstraint.Selector.REGION: REGION,
    pb.AttributeConstraint.Selector.ZONE: ZONE,
}


@dataclass(frozen=True, slots=True)
class Host:
    """The agent properties that constraints are evaluated against.

    `texts` holds the text attributes by name, and `others` the names of all other attributes.
    `numbers` holds the values of the scalar ones.
    """

    hostname: str
    texts: Mapping[str, str]
    others: frozenset[str] = frozenset()
    region: str | None = None
    zone: str | None = None
    # Not compared, so that a Host built without this field still equals the agent's.
    numbers: Mapping[str, float] = field(default_factory=dict, compare=False)

    def value_of(self, attribute: str) -> str | None:
        """Return the value of a text or scalar attribute as text, or None if there is none.

        As in a job file, the host name and the fault domain's region and zone count as attributes.
        """
        if own := {HOSTNAME: self.hostname, REGION: self.region, ZONE: self.zone}.get(attribute):
            return own
        number = self.numbers.get(attribute)
        return self.texts.get(attribute) if number is None else f"{number:.15g}"

    def has_gpu_model(self, model: str) -> bool:
        """Return whether a request for GPUs of `model`, which may be empty, accepts the agent."""
        return has_model(self.value_of(MODEL_ATTRIBUTE) or "", model)


@dataclass(frozen=True, slots=True)
class Term:
    """A predicate on one attribute. `pattern` is the compiled RE2 of a regex predicate."""

    pseudo: str | None
    attribute: str | None
    predicate: str
    operand: str
    pattern: re2._Regexp | None = None

    def holds(self, host: Host) -> bool:
        """Return whether `host` satisfies the predicate."""
        if self.attribute is not None and self.attribute in host.others:
            return self.predicate != "not_exists"
        value = self._value(host)
        # Local agents also match by their alias.
        alias = agent_name(host.hostname) if self.pseudo == HOSTNAME else value
        match self.predicate:
            case "exists":
                return value is not None
            case "not_exists":
                return value is None
            case "text_equals":
                return self.operand in (value, alias)
            case "text_not_equals":
                return value is not None and self.operand not in (value, alias)
            case "text_matches":
                return value is not None and any(map(self._matches, {value, alias or value}))
            case _:
                return value is not None and not any(map(self._matches, {value, alias or value}))

    def _value(self, host: Host) -> str | None:
        if self.attribute is not None and self.attribute.startswith(_GPU_MODEL):
            return "" if host.has_gpu_model(self.attribute.removeprefix(_GPU_MODEL)) else None
        if self.attribute is not None and self.attribute.startswith(_SOME_GPU_MODEL):
            own, model = host.value_of(MODEL_ATTRIBUTE) or "", self.attribute.partition(":")[2]
            return "" if includes_model(own, model) else None
        if self.attribute is not None:
            return host.texts.get(self.attribute)
        if self.pseudo == HOSTNAME:
            return host.hostname
        return host.region if self.pseudo == REGION else host.zone

    def _matches(self, value: str) -> bool:
        return self.pattern is not None and self.pattern.fullmatch(value) is not None

    def __str__(self) -> str:
        for runtime, name in _LACKS.items():
            if (self.attribute, self.predicate) == (name, "not_exists"):
                return runtime.description
        name = self.attribute or ""
        if name.startswith((_GPU_MODEL, _SOME_GPU_MODEL)) and self.predicate == "exists":
            return f"{name.partition(':')[2]} GPUs"
        subject = self.attribute if self.attribute is not None else self.pseudo
        operator = self.predicate.removeprefix("text_").replace("_", " ")
        return f"{subject} {operator} {self.operand}".rstrip()


@dataclass(frozen=True, slots=True)
class Constraint:
    """The offer constraint of one role: an OR of groups, each of which is an AND of terms."""

    groups: tuple[tuple[Term, ...], ...]

    def allows(self, host: Host) -> bool:
        """Return whether `host` satisfies every term of at least one group."""
        return any(all(term.holds(host) for term in group) for group in self.groups)

    def __str__(self) -> str:
        return " or ".join(" and ".join(str(term) for term in group) for group in self.groups)


@dataclass(frozen=True, slots=True)
class Where:
    """The placement constraints of a resource request. Empty fields allow every agent.

    Attributes:
        hosts: Host names, of which the agent must have one.
        attributes: Names and values that the agent must all have. Numbers compare by value.
        avoid: Host names and agent IDs that are ruled out.
    """

    hosts: frozenset[str] = frozenset()
    attributes: tuple[tuple[str, str], ...] = ()
    avoid: frozenset[str] = frozenset()

    def __bool__(self) -> bool:
        return bool(self.hosts or self.attributes or self.avoid)

    def allows(self, agent_id: str, host: Host) -> bool:
        """Return whether an agent satisfies these constraints."""
        names = agent_names(host.hostname)
        if self.hosts and self.hosts.isdisjoint(names):
            return False
        if self.avoid and not self.avoid.isdisjoint((agent_id, *names)):
            return False
        return all(_has_attribute(host, name, value) for name, value in self.attributes)

    def __str__(self) -> str:
        parts = [f"host {_some(self.hosts)}"] if self.hosts else []
        parts += [f"attribute {name}:{value}" for name, value in self.attributes]
        if self.avoid:
            parts.append(f"a name other than {_some(self.avoid)}")
        return " and ".join(parts)


ANYWHERE: Final = Where()


def where_of(request: types_pb2.Request) -> Where:
    """Extract the placement constraints of a resource request."""
    attributes = tuple(sorted(request.attributes.items()))
    return Where(frozenset(request.hosts), attributes, frozenset(request.avoid)) or ANYWHERE


def _has_attribute(host: Host, name: str, value: str) -> bool:
    if name not in host.numbers:
        return host.texts.get(name) == value
    try:
        return host.numbers[name] == float(value)
    except ValueError:
        return False


def _some(names: frozenset[str]) -> str:
    shown = " or ".join(map(repr, sorted(names)[:3]))
    return shown if len(names) <= 3 else f"{shown} or {len(names) - 3} more"


def hosts_only(hostnames: list[str]) -> pb.OfferConstraints.RoleConstraints:
    """Build role constraints that match only the given host names."""
    selector = pb.AttributeConstraint.Selector(
        pseudoattribute_type=pb.AttributeConstraint.Selector.HOSTNAME
    )
    groups = [
        pb.OfferConstraints.RoleConstraints.Group(
            attribute_constraints=[
                pb.AttributeConstraint(
                    selector=selector,
                    predicate=pb.AttributeConstraint.Predicate(
                        text_equals=pb.AttributeConstraint.Predicate.TextEquals(value=name)
                    ),
                )
            ]
        )
        for name in hostnames
    ]
    return pb.OfferConstraints.RoleConstraints(groups=groups)


def can_run(
    container: types_pb2.ContainerInfo | None, gpu_model: str = "", *, mixed: bool = False
) -> pb.OfferConstraints.RoleConstraints | None:
    """Build offer constraints that select the agents for a container's image and a GPU model.

    With `mixed`, agents that also have other models are selected too. The scheduler must then read
    `Offer.gpu_models` and label its tasks. Returns None if there is neither an image nor a model.
    """
    group = pb.OfferConstraints.RoleConstraints.Group()
    if (runtime := required_runtime(container)) is not None:
        term = group.attribute_constraints.add()
        term.selector.attribute_name = _LACKS[runtime]
        term.predicate.not_exists.SetInParent()
    if gpu_model:
        term = group.attribute_constraints.add()
        term.selector.attribute_name = (_SOME_GPU_MODEL if mixed else _GPU_MODEL) + gpu_model
        term.predicate.exists.SetInParent()
    return pb.OfferConstraints.RoleConstraints(groups=[group]) if runtime or gpu_model else None


def from_proto(
    field: str, message: pb.OfferConstraints, roles: tuple[str, ...]
) -> dict[str, Constraint]:
    """Validate and compile offer constraints, and return them by role.

    Raises InvalidValue for a role that is not in `roles`, missing or empty groups, a missing
    selector or predicate, or an invalid RE2 pattern.
    """
    result: dict[str, Constraint] = {}
    for role, constraints in message.role_constraints.items():
        path = f"{field}.role_constraints[{role}]"
        if role not in roles:
            raise InvalidValue(path, role, "the framework has no such role")
        if not constraints.groups:
            raise InvalidValue(f"{path}.groups", "[]", "must have at least one group")
        groups = []
        for group in constraints.groups:
            if not group.attribute_constraints:
                raise InvalidValue(f"{path}.groups", "[]", "a group must not be empty")
            groups.append(tuple(_parse_term(path, item) for item in group.attribute_constraints))
        result[role] = Constraint(tuple(groups))
    return result


def _parse_term(path: str, item: pb.AttributeConstraint) -> Term:
    pseudo: str | None = None
    attribute: str | None = None
    if item.selector.WhichOneof("selector") == "attribute_name":
        attribute = item.selector.attribute_name
    else:
        pseudo = _PSEUDO.get(item.selector.pseudoattribute_type)
    if pseudo is None and not attribute:
        raise InvalidValue(f"{path}.selector", "", "must name an attribute or pseudo-attribute")
    predicate = item.predicate.WhichOneof("predicate")
    if predicate is None:
        raise InvalidValue(f"{path}.predicate", "", "is missing")
    chosen = getattr(item.predicate, predicate)
    operand = getattr(chosen, "value", getattr(chosen, "regex", ""))
    pattern = None
    if predicate in ("text_matches", "text_not_matches"):
        pattern = compile_pattern(path, operand)
    return Term(pseudo, attribute, predicate, operand, pattern)


def compile_pattern(path: str, text: str) -> re2._Regexp:
    """Compile an RE2 pattern of bounded size. Raises InvalidValue naming `path`."""
    import re2

    if len(text) > MAX_PATTERN_CHARS:
        raise InvalidValue(
            path, text, f"a pattern must have at most {MAX_PATTERN_CHARS} characters"
        )
    options = re2.Options()
    options.log_errors = False
    options.max_mem = 1 << 16
    try:
        return re2.compile(text, options)
    except re2.error as error:
        why = error.args[0].decode(errors="replace") if isinstance(error.args[0], bytes) else error
        raise InvalidValue(path, text, f"is not a valid pattern: {why}") from None


@lru_cache(maxsize=64)
def _shared(names: frozenset[str]) -> frozenset[str]:
    """Intern a set of names to save memory, because even an empty set takes 216 bytes."""
    return names


def bounds_of(info: types_pb2.AgentInfo, total: Resources | None = None) -> list[Bound]:
    """Describe an agent for `default_size`. Unlike `info`, `total` has dynamic reservations."""
    total = total or Resources.from_proto("resources", info.resources)
    return agent_bounds(total, host_of(info).value_of(MODEL_ATTRIBUTE) or "")


def host_of(info: types_pb2.AgentInfo) -> Host:
    """Extract the host name, attributes and fault domain from an `AgentInfo`."""
    # The first attribute wins if names repeat.
    first = {a.name: a for a in reversed(info.attributes)}.values()
    texts = {a.name: a.text.value for a in first if a.type == types_pb2.Value.TEXT}
    others = frozenset(a.name for a in first if a.type != types_pb2.Value.TEXT)
    others |= {name for runtime, name in _LACKS.items() if lacks_runtime(info, runtime)}
    domain = info.domain.fault_domain
    return Host(
        hostname=info.hostname,
        texts=texts,
        others=_shared(others),
        region=domain.region.name or None,
        zone=domain.zone.name or None,
        numbers={a.name: a.scalar.value for a in first if a.type == types_pb2.Value.SCALAR},
    )
