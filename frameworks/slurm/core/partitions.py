"""Format nodes and partitions for the output of sinfo and scontrol."""

from __future__ import annotations

from math import ceil
from typing import NamedTuple

from frameworks.jobs.client import TimeLimits
from frameworks.slurm.core import ranges, tables
from frameworks.slurm.core.allocation import default_mem_per_cpu
from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.nodes import DEFAULT_PARTITION, Node, Size
from frameworks.slurm.core.options import Options, items
from frameworks.slurm.core.tables import Field, constant
from frameworks.slurm.core.values import duration_text, size_text

_CODES = {"idle": "idle", "mixed": "mix", "allocated": "alloc", "down": "down"}
_CODES |= {"draining": "drng", "drained": "drain"}
_REASONS = {"down": "Not responding", "drain": "Deactivated"}
# Nodes never have these states here, but `--states` must accept them.
_OTHER_STATES = (
    "comp completing fail failing future futr maint planned power_down powered_down powering_down "
    "powering_up reboot unk unknown"
)
# The attributes that may name the model of an agent's GPUs, in order of preference.
_MODEL_KEYS = ("gpu_model", "gpu_type", "gpu", "model")
_NO_NODE = Node("", {}, "n/a", Size(0, 0, 0), Size(0, 0, 0), Size(0, 0, 0))


class _Group(NamedTuple):
    """The nodes on one line of sinfo.

    They have equal values in all printed fields except totals.
    """

    partition: str
    nodes: list[Node]
    limits: TimeLimits

    @property
    def node(self) -> Node:
        return self.nodes[0] if self.nodes else _NO_NODE


def _state(node: Node) -> str:
    if node.state == "drain":
        return "draining" if node.used.cpus else "drained"
    if node.state != "up":
        return node.state
    return (
        "allocated" if node.used.cpus >= node.total.cpus else "mixed" if node.used.cpus else "idle"
    )


def _limit(seconds: float | None, missing: str) -> str:
    return duration_text(seconds, short=True) if seconds else missing


def _features(node: Node) -> str:
    return ",".join(f"{k}:{v}" for k, v in node.attributes.items() if k != "partition") or "(null)"


def _gpus(node: Node, size: Size) -> str:
    named = (node.attributes.get(key, "") for key in _MODEL_KEYS if node.total.gpus)
    models = [each for each in named if each.lower() not in ("", "true", "yes", "1")]
    return ":".join(["gpu", *models[:1], str(int(size.gpus))])


def _gres(node: Node) -> str:
    # Tools take Gres minus GresUsed for the number of free GPUs.
    usable = node.total._replace(gpus=node.total.gpus - len(node.withheld_gpus))
    return _gpus(node, usable) if node.total.gpus else "(null)"


def _reason(node: Node) -> str:
    if node.state == "up" and (gpus := node.withheld_gpus):
        return f"{len(gpus)} GPU(s) withheld: {'; '.join(dict.fromkeys(gpus))}"
    return node.reason or _REASONS.get(node.state, "")


def with_maintenance(nodes: list[Node], hosts: list[str]) -> list[Node]:
    """Add the machines that are down for maintenance, whose agents have left the cluster."""
    down = [_NO_NODE._replace(host=each, state="down", reason="Maintenance") for each in hosts]
    return [node for node in nodes if node.host not in hosts] + down


def _tres(cpus: int, size: Size) -> str:
    gpus = f",gres/gpu={int(size.gpus)}" if size.gpus else ""
    return f"cpu={cpus},mem={size_text(int(size.mem))}{gpus}" if any(size) else ""


def _node_counts(group: _Group) -> str:
    busy = sum(bool(node.used.cpus) for node in group.nodes)
    idle = sum(_state(node) == "idle" for node in group.nodes)
    return f"{busy}/{idle}/{len(group.nodes) - busy - idle}/{len(group.nodes)}"


def _cpu_counts(group: _Group) -> str:
    total = sum(int(node.total.cpus) for node in group.nodes)
    busy = sum(min(ceil(node.used.cpus), int(node.total.cpus)) for node in group.nodes)
    idle = sum(
        max(0, int(n.total.cpus) - ceil(n.used.cpus)) for n in group.nodes if n.state == "up"
    )
    return f"{busy}/{idle}/{total - busy - idle}/{total}"


_SUMS = (
    Field("D", "Nodes", "NODES", lambda g: len(g.nodes)),
    Field("N", "NodeList", "NODELIST", lambda g: ",".join(node.host for node in g.nodes)),
    Field("F", "NodeAIOT", "NODES(A/I/O/T)", _node_counts),
    Field("A", "NodeAI", "NODES(A/I)", lambda g: _node_counts(g).rsplit("/", 2)[0]),
    Field("C", "CPUsState", "CPUS(A/I/O/T)", _cpu_counts),
)
_FIELDS = (
    *_SUMS,
    Field(
        "P",
        "Partition",
        "PARTITION",
        lambda g: g.partition + "*" * (g.partition == DEFAULT_PARTITION),
    ),
    Field("R", "PartitionName", "PARTITION", lambda g: g.partition),
    Field("a", "Available", "AVAIL", lambda _: "up"),
    Field("l", "Time", "TIMELIMIT", lambda g: _limit(g.limits.maximum, "infinite")),
    Field("L", "DefaultTime", "DEFAULTTIME", lambda g: _limit(g.limits.default, "n/a")),
    Field("T", "StateLong", "STATE", lambda g: _state(g.node)),
    Field("t", "StateCompact", "STATE", lambda g: _CODES.get(_state(g.node), "n/a")),
    Field("E", "Reason", "REASON", lambda g: _reason(g.node) or "none"),
    Field("n", "NodeHost", "HOSTNAMES", lambda g: g.node.host),
    Field("o", "NodeAddr", "NODE_ADDR", lambda g: g.node.host),
    Field("c", "CPUs", "CPUS", lambda g: int(g.node.total.cpus)),
    Field("m", "Memory", "MEMORY", lambda g: int(g.node.total.mem)),
    Field("e", "FreeMem", "FREE_MEM", lambda g: int(g.node.total.mem - g.node.used.mem)),
    Field("", "AllocMem", "ALLOCMEM", lambda g: int(g.node.used.mem)),
    Field("G", "Gres", "GRES", lambda g: _gres(g.node)),
    Field("", "GresUsed", "GRES_USED", lambda g: _gpus(g.node, g.node.used)),
    Field("f", "Features", "AVAIL_FEATURES", lambda g: _features(g.node)),
    Field("b", "Features_Act", "ACTIVE_FEATURES", lambda g: _features(g.node)),
    constant("p", "PriorityTier", "PRIO_TIER", 1),
    constant("I", "PriorityJobFactor", "PRIO_JOB_FACTOR", 1),
    constant("w", "Weight", "WEIGHT", 1),
    constant("s", "Size", "JOB_SIZE", "1-infinite"),
    constant("r", "Root", "ROOT", "no"),
    constant("h", "OverSubscribe", "OVERSUBSCRIBE", "NO"),
    constant("g", "Groups", "GROUPS", "all"),
    constant("B", "MaxCPUsPerNode", "MAX_CPUS_PER_NODE", "UNLIMITED"),
    constant("V", "Cluster", "CLUSTER", CLUSTER),
)


def by_partition(nodes: list[Node]) -> dict[str, list[Node]]:
    """Return the nodes of each partition, beginning with the default one."""
    found: dict[str, list[Node]] = {DEFAULT_PARTITION: []}
    for node in nodes:
        for name in node.partitions:
            found.setdefault(name, []).append(node)
    return found


def _default_format(nodes: list[Node], options: Options) -> str:
    if "list-reasons" in options:
        return "%20E %6t %N"
    partition = f"%{max(9, *map(len, by_partition(nodes)))}P"
    if "Node" in options:
        start = f"%{max([8, *(len(node.host) for node in nodes)])}N %.6D {partition}"
        return f"{start} %.11T %.4c %.8m %.8G %f" if "long" in options else f"{start} %6t"
    middle = (
        "%.16F" if "summarize" in options else "%.6D %.11T" if "long" in options else "%.6D %.6t"
    )
    return f"{partition} %.5a %.10l {middle} %N"


def _matching(nodes: list[Node], options: Options) -> list[Node]:
    if "list-reasons" in options:
        nodes = list(filter(_reason, nodes))
    if "dead" in options:
        nodes = [node for node in nodes if node.state == "down"]
    if "responding" in options:
        nodes = [node for node in nodes if node.state != "down"]
    if "nodes" in options:
        hosts = set(ranges.parse_hosts(options["nodes"]))
        nodes = [node for node in nodes if node.host in hosts]
    if wanted := set(items(options.get("states", "").lower().replace("no_respond", "down"))):
        if unknown := wanted - {*_CODES, *_CODES.values(), *_OTHER_STATES.split(), "all"}:
            raise invalid("states", min(unknown), f"must be one of {', '.join(_CODES)}")
        nodes = [n for n in nodes if wanted & {"all", n.state, _state(n), _CODES[_state(n)]}]
    return nodes


def lines(nodes: list[Node], options: Options, limits: TimeLimits) -> tables.Table:
    """Return the output of sinfo. Every partition shows the `limits` of the caller's role."""
    layout = tables.layout(options, _default_format(nodes, options), _FIELDS)
    shared = [field for field in layout.fields if field not in _SUMS]
    groups: dict[object, _Group] = {}
    # A node can be in several partitions. If the output has no partition column, count the node
    # only once.
    counted: set[object] = set()
    for name, members in by_partition(_matching(nodes, options)).items():
        if "partition" in options and name not in items(options["partition"]):
            continue
        if not members and options.keys().isdisjoint(("Node", "list-reasons")):
            groups[name] = _Group(name, [], limits)
        for node in members:
            key = (
                "Node" in options and id(node),
                *(f.value(_Group(name, [node], limits)) for f in shared),
            )
            if (key, id(node)) not in counted:
                counted.add((key, id(node)))
                groups.setdefault(key, _Group(name, [], limits)).nodes.append(node)
    rows = list(groups.values())
    keys = tables.sort(rows, options.get("sort", "N" if "Node" in options else ""), _FIELDS)
    return layout.lines(rows, options, keys)


def describe_node(node: Node) -> list[str]:
    """Return the lines of `scontrol show node`."""
    return [
        f"NodeName={node.host}",
        f"CPUAlloc={ceil(node.used.cpus)} CPUTot={int(node.total.cpus)}",
        f"AvailableFeatures={_features(node)}",
        f"Gres={_gres(node)}",
        f"NodeAddr={node.host} NodeHostName={node.host}",
        f"RealMemory={int(node.total.mem)} AllocMem={int(node.used.mem)}",
        f"State={_state(node).upper()}",
        f"Partitions={','.join(node.partitions)}",
        f"CfgTRES={_tres(int(node.total.cpus), node.total)}",
        f"AllocTRES={_tres(ceil(node.used.cpus), node.used)}",
    ]


def describe_partition(name: str, nodes: list[Node], limits: TimeLimits) -> list[str]:
    """Return the lines of `scontrol show partition`."""
    cpus, mem, gpus = (sum(int(node.total[at]) for node in nodes) for at in range(3))
    return [
        f"PartitionName={name}",
        f"Default={'YES' if name == DEFAULT_PARTITION else 'NO'}",
        f"DefaultTime={duration_text(limits.default) if limits.default else 'NONE'} "
        f"MaxNodes=UNLIMITED MaxTime={duration_text(limits.maximum)} MaxCPUsPerNode=UNLIMITED",
        f"Nodes={','.join(node.host for node in nodes) or '(null)'}",
        f"State=UP TotalCPUs={cpus} TotalNodes={len(nodes)}",
        f"DefMemPerCPU={default_mem_per_cpu(nodes)} MaxMemPerNode=UNLIMITED",
        f"TRES=cpu={cpus},mem={mem}M,node={len(nodes)}" + (f",gres/gpu={gpus}" if gpus else ""),
    ]
