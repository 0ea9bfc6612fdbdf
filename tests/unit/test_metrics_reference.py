"""Check that docs/reference/metrics.md lists exactly the metrics that the daemons export."""

import ast
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

from prometheus_client.metrics_core import Metric

from agent.api.http.server import AgentHttp
from agent.usage.statistics import STATISTICS, Kind
from master.api.http.metrics import http_families
from master.api.metrics.exporter import PREFIX, MasterMetrics
from mesos_py.security.metrics import security_families
from mesos_py.telemetry.metrics import Metrics
from tests.kit.master.core import World

ROOT = Path(__file__).parents[2]


def documented(heading: str) -> set[str]:
    """Return the metric names in the first column of a section's tables."""
    page = (ROOT / "docs/reference/metrics.md").read_text()
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    cells = re.findall(r"^\| (`.*?) \|", section, re.MULTILINE)
    return set(re.findall(r"`(\w+)[`{]", " ".join(cells)))


def exported(families: Iterable[Metric], prefix: str = "") -> set[str]:
    return {
        each.name.removeprefix(prefix) + ("_total" if each.type == "counter" else "")
        for each in families
    }


def nodes(package: str, marker: str) -> Iterator[ast.AST]:
    """Yield the syntax nodes of the package's modules that contain `marker`."""
    for path in (ROOT / package).rglob("*.py"):
        if marker in (source := path.read_text()):
            yield from ast.walk(ast.parse(source))


def master_counters() -> Iterator[str]:
    """Yield the core's counter names from its source, because they exist only once incremented."""
    yield "task_states/TASK_FAILED"  # Its keys come from a table.
    for node in nodes("master", "counters["):
        match node:
            case ast.AugAssign(target=ast.Subscript(value=ast.Attribute(attr="counters")) as item):
                for part in ast.walk(item.slice):
                    if isinstance(part, ast.Constant) and isinstance(part.value, str):
                        yield part.value


def test_master_metrics_match_the_reference_docs():
    cluster = World().cluster
    cluster.counters.update(master_counters())
    election = Mock(shell=Mock(core=SimpleNamespace(cluster=cluster)))
    stats = SimpleNamespace(batches=0, operations=0, bytes=0, seconds=0, last_seconds=0)
    election.registrar = SimpleNamespace(stats=stats, waiting=0)
    families = [*MasterMetrics(election).families(), *http_families(Mock(answered={}))]
    assert documented("Master") == exported(families, PREFIX)


def test_agent_metrics_match_the_reference_docs():
    metrics = Metrics()
    AgentHttp.count(Mock(), metrics)
    metrics.report_version()
    names = exported(metrics.registry.collect())
    for node in nodes("agent", "metrics."):
        match node:
            case ast.Call(
                func=ast.Attribute(attr="counter" | "gauge" | "histogram" | "watch"),
                args=[ast.Constant(value=str(name)), *_],
            ):
                names.add(name)
    assert documented("Agent") == names


def test_security_metrics_match_the_reference_docs():
    assert documented("Security") == exported(security_families("", Mock()), "security_")


def test_container_metrics_match_the_reference_docs():
    assert documented("Containers") == {
        name + ("_total" if each.kind is Kind.COUNTER else "") for name, each in STATISTICS.items()
    }
