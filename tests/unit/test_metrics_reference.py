"""Every metric has a help text, and docs/reference/metrics.md lists it."""

import ast
import runpy
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from master.api.http.metrics import http_families
from master.api.metrics import catalog
from master.api.metrics.ensemble import EnsembleMonitor
from master.api.metrics.exporter import PREFIX, MasterMetrics
from master.api.metrics.front_ends import front_end_families
from master.api.metrics.protections import protection_families
from master.backup.metrics import backup_families
from mesos_py.security.guard import Guard
from mesos_py.security.metrics import security_families
from tests.kit.master.core import World
from tests.kit.metrics import REFERENCE, documented

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]


def nodes(package: str, marker: str) -> Iterator[ast.AST]:
    """Yield the syntax nodes of the package's modules that contain `marker`."""
    for path in (ROOT / package).rglob("*.py"):
        if marker in (source := path.read_text()):
            yield from ast.walk(ast.parse(source))


def master_counters() -> Iterator[str]:
    """Yield the core's counter names from its source."""
    yield "task_states/TASK_FAILED"  # Its keys come from a table.
    for node in nodes("master", "counters["):
        match node:
            case ast.AugAssign(target=ast.Subscript(value=ast.Attribute(attr="counters")) as item):
                for part in ast.walk(item.slice):
                    if isinstance(part, ast.Constant) and isinstance(part.value, str):
                        yield part.value


def test_reference_page_matches_the_help_texts():
    page = runpy.run_path(str(ROOT / "tools/metrics_reference.py"))["page"]()
    assert REFERENCE.read_text() == page, "run `make docs`"


def test_every_metric_has_its_own_help_text():
    texts = [(name.split("_")[2], text) for name, (text, _) in documented().items()]
    assert len(texts) > 150
    assert [each for each in texts if len(each[1].split()) < 2 or texts.count(each) > 1] == []


def test_catalog_describes_every_counter_of_the_core():
    for key in master_counters():
        name = key.partition("/")[0] + "_total"
        assert name in catalog.CORE_COUNTERS, "add it to master/api/metrics/catalog.py"
        assert len(catalog.METRICS[name][1]) == key.count("/"), key


def test_new_leader_exports_each_documented_metric_once(tmp_path):
    election = Mock(shell=Mock(core=SimpleNamespace(cluster=World().cluster)))
    families = [
        *MasterMetrics(election, tmp_path).families(),
        *EnsembleMonitor().families(),
        *front_end_families(None),
        *protection_families(Guard()),
        *backup_families(PREFIX, Mock(), unused=False),
        *http_families(Mock(answered={})),
        *security_families(PREFIX, Mock()),
    ]
    names = [each.name + ("_total" if each.type == "counter" else "") for each in families]
    assert sorted(names) == sorted(name for name in documented() if name.startswith(PREFIX))
