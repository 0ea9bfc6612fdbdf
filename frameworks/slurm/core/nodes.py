"""Present agents as Slurm nodes, and select nodes by a job's options."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from frameworks.slurm.core import ranges, values
from frameworks.slurm.core.errors import SlurmError, invalid
from frameworks.slurm.core.options import Options, items

# The partition that has every agent.
DEFAULT_PARTITION = "all"
GPU_OPTIONS = ("gres", "gpus", "gpus-per-node", "gpus-per-task")


class Size(NamedTuple):
    """Resources on one node, with memory in MB."""

    cpus: float
    mem: float
    gpus: float

    def holds(self, other: Size) -> bool:
        """Return whether `other` fits in these resources."""
        return all(mine >= theirs for mine, theirs in zip(self, other, strict=True))


class Node(NamedTuple):
    """An agent, presented as a Slurm node.

    `room` is the most resources that one job can get on the agent. `state` is "up", "drain" or
    "down". `has_gpu_type` is whether the agent's GPUs are of the type that a job asks for.
    """

    host: str
    attributes: Mapping[str, str]
    state: str
    total: Size
    used: Size
    room: Size
    kept_for_gpus: Size = Size(0, 0, 0)
    has_gpu_type: bool = False
    withheld_gpus: tuple[str, ...] = ()
    # Why the node is not up, if that is known.
    reason: str = ""

    def without_gpus(self) -> Node:
        """Return the node as a job that asks for no GPUs can use it."""
        cpus, mem, _ = self.kept_for_gpus
        return self._replace(room=Size(self.room.cpus - cpus, self.room.mem - mem, self.room.gpus))

    @property
    def partitions(self) -> list[str]:
        """The node's partitions: the default, plus those in the agent's `partition` attribute."""
        own = items(self.attributes.get("partition", "").strip("{}"))
        return list(dict.fromkeys((DEFAULT_PARTITION, *own)))

    @property
    def free(self) -> Size:
        """The resources that a job can get now."""
        pairs = zip(self.total, self.used, strict=True)
        return Size(*(total - used if self.state == "up" else 0 for total, used in pairs))

    def value(self, key: str) -> str | None:
        """Return the node's attribute or host name that a placement rule on `key` compares."""
        return self.host if key == "hostname" else self.attributes.get(key)


class Choice:
    """The nodes that a job's options allow. `fields` returns the equivalent placement rules."""

    def __init__(self, options: Options, cluster: list[Node]) -> None:
        self._cluster = cluster
        self._allowed: dict[str, set[str]] = {}
        self._excluded = set(ranges.parse_hosts(options.get("exclude", "")))
        self.nodes = [node for node in cluster if node.host not in self._excluded]
        self.named = set(ranges.parse_hosts(options.get("nodelist", "")))
        if cluster and (unknown := (self.named | self._excluded) - {n.host for n in cluster}):
            raise SlurmError(f"Invalid node name specified: {min(unknown)}")
        if "reserved-hosts" in options:
            self.require("hostname", set(items(options["reserved-hosts"])))
        partitions = set(items(options.get("partition", "")))
        if cluster and (unknown := partitions - {p for n in cluster for p in n.partitions}):
            raise SlurmError(f"invalid partition specified: {min(unknown)} (see sinfo)")
        if partitions and DEFAULT_PARTITION not in partitions:
            sets = {n.attributes["partition"] for n in cluster if partitions & set(n.partitions)}
            self.require("partition", partitions | sets)
        for term in _terms(options.get("constraint", "")):
            self._require_feature("constraint", term)
        # The MODEL for the job's `gpus`. Empty if an operator's attribute stands for the type.
        self.gpu_type = ""
        for name in GPU_OPTIONS:
            if not (model := values.gpus(options, name)[0]):
                continue
            if self._with_feature(model) or not any(node.has_gpu_type for node in cluster):
                self._require_feature(name, model)
            else:
                self.gpu_type, self.nodes = model, [n for n in self.nodes if n.has_gpu_type]

    def require(self, key: str, allowed: set[str]) -> None:
        """Keep only the nodes whose attribute `key` has one of the `allowed` values."""
        self._allowed[key] = self._allowed.get(key, allowed) & allowed
        self.nodes = [node for node in self.nodes if node.value(key) in allowed]

    def add_to_named(self, count: int, size: Size) -> None:
        """Restrict a job to its named nodes and the `count` other nodes that are least busy.

        A placement rule cannot require some hosts and leave the others open.
        """
        others = [n for n in self.nodes if n.host not in self.named and n.room.holds(size)]
        others.sort(key=lambda n: (n.state == "up", n.free.holds(size), n.free), reverse=True)
        if len(others) < count:
            raise SlurmError(
                f"Requested node configuration is not available: {count} node(s) besides --nodelist"
            )
        self.require("hostname", self.named | {node.host for node in others[:count]})

    def fields(self) -> dict[str, object]:
        """Return the job's `require` and `avoid` placement rules, omitting an empty table."""
        require = {key: _pattern(allowed) for key, allowed in self._allowed.items()}
        avoid = {"hostname": _pattern(self._excluded)} if self._excluded else {}
        return {name: table for name, table in (("require", require), ("avoid", avoid)) if table}

    def _with_feature(self, term: str) -> list[tuple[str, str, str]]:
        """Return the host, key and value of each attribute that provides a feature."""
        wanted = set(term.split("|"))
        return [
            (node.host, key, value)
            for node in self._cluster
            for key, value in node.attributes.items()
            if wanted & {*value.strip("{}").split(","), f"{key}={value}", f"{key}:{value}"}
            or (key in wanted and value.lower() in ("true", "yes", "1"))
        ]

    def _require_feature(self, option: str, term: str) -> None:
        if not (found := self._with_feature(term)):
            raise invalid(option, term, "no agent has such an attribute (see sinfo -o '%N %f')")
        if len({key for _, key, _ in found}) == 1:
            self.require(found[0][1], {value for _, _, value in found})
        else:
            # `require` cannot express an OR of different attributes, so list the matching hosts.
            self.require("hostname", {host for host, _, _ in found})


def _terms(constraint: str) -> list[str]:
    """Split `--constraint` into terms that must all hold. A term may have `|` alternatives."""
    terms, parts = [], items(constraint.replace("&", ","))
    for part in parts:
        is_grouped = part[0] == "(" and part[-1] == ")"
        terms.append(part[1:-1] if is_grouped else part)
        if set(terms[-1]) & set("()[]*!") or ("|" in part and len(parts) > 1 and not is_grouped):
            raise invalid("constraint", constraint, "only a&b, a|b and (a|b)&c are supported")
    return terms


def _pattern(allowed: Iterable[str]) -> str:
    # Placement rules see a space after each comma of a set.
    return "|".join(map(re.escape, sorted(allowed))).replace(",", ", ?")
