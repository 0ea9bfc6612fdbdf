"""Hard placement rules over agent attributes, which are compared as text."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

from frameworks.common import job_fields
from mesos_py.base.local_hosts import agent_names
from mesos_py.config import fields
from mesos_py.constraints import HOSTNAME, REGION, ZONE, compile_pattern
from mesos_py.errors import InvalidValue, shown
from mesos_py.http import json_models
from mesos_py.resources.gpus import MODEL_ATTRIBUTE, includes_model
from mesos_py.v1.types_pb2 import AgentInfo

MAX_RULES: Final = 16


@dataclass(frozen=True, slots=True)
class Rules:
    """The `require`, `avoid` and `max_per` tables, and the model in `gpus`."""

    require: Mapping[str, str]
    avoid: Mapping[str, str]
    max_per: Mapping[str, int]
    gpu_model: str = ""

    def __bool__(self) -> bool:
        return bool(self.require or self.avoid or self.max_per or self.gpu_model)

    def mismatch(self, attributes: Mapping[str, str]) -> str:
        """Return the rule that an agent's attributes violate, or an empty string."""
        if self.gpu_model and not includes_model(
            own := attributes.get(MODEL_ATTRIBUTE, ""), self.gpu_model
        ):
            return f"the GPU model is {own or 'unknown'}, not {self.gpu_model}"
        for key, pattern in self.require.items():
            if not _matches(key, pattern, attributes.get(key)):
                return f"excluded by require.{key} = {shown(pattern)}"
        for key, pattern in self.avoid.items():
            if _matches(key, pattern, attributes.get(key)):
                return f"excluded by avoid.{key} = {shown(pattern)}"
        for key in self.max_per:
            if key not in attributes:
                return f"no attribute {shown(key)}, which max_per needs"
        return ""


def attributes_of(info: AgentInfo) -> dict[str, str]:
    """Return an agent's attributes, host name and fault domain as text."""
    given = json_models.attributes(reversed(info.attributes))
    found = {k: v if isinstance(v, str) else f"{v:.15g}" for k, v in given.items()}
    domain = info.domain.fault_domain
    own = {HOSTNAME: info.hostname, REGION: domain.region.name, ZONE: domain.zone.name}
    return found | {key: value for key, value in own.items() if value}


def parse_rules(job: Mapping[str, Any]) -> Rules:
    """Read the rules from a job's table."""
    return Rules(
        {k: _pattern(f"require.{k}", v) for k, v in _entries(job, "require")},
        {k: _pattern(f"avoid.{k}", v) for k, v in _entries(job, "avoid")},
        {k: fields.integer(f"max_per.{k}", v, 1, 100_000) for k, v in _entries(job, "max_per")},
        job_fields.gpu_request(job).model,
    )


def _entries(job: Mapping[str, Any], where: str) -> list[tuple[str, object]]:
    table = fields.table(where, job.get(where, {}))
    if len(table) > MAX_RULES:
        raise InvalidValue(where, f"{len(table)} entries", f"must have at most {MAX_RULES}")
    return [(fields.name(where, key), value) for key, value in table.items()]


def _pattern(where: str, value: object) -> str:
    pattern = str(value) if type(value) is int else fields.name(where, value)
    compile_pattern(where, pattern)
    return pattern


@lru_cache(maxsize=65536)
def _matches(key: str, pattern: str, value: str | None) -> bool:
    if value is None:
        return False
    values = agent_names(value) if key == HOSTNAME else (value,)
    return any(map(compile_pattern(key, pattern).fullmatch, values))
