"""Everything that was public in a release still exists (docs/reference/stability.md)."""

import importlib.util
import pkgutil
import tomllib
from functools import cache
from types import ModuleType

import pytest

from agent.isolation.cgroups import cpuset
from tests.compat import interfaces, python_api, snapshot
from tests.compat.release import RELEASES

API = {version: snapshot.read(version, "python_api") for version in RELEASES}
every_release = pytest.mark.parametrize("version", RELEASES)


@pytest.mark.parametrize(("version", "module"), [(v, m) for v in API for m in API[v]])
def test_python_api_of_earlier_releases_is_still_supported(version, module):
    broken = python_api.check(module, API[version][module])
    assert not broken, "\n".join(broken)


def test_every_public_module_exists_and_is_in_the_api_snapshot_of_its_release():
    declared = python_api.declared_modules()
    assert declared
    for module, version in declared.items():
        assert importlib.util.find_spec(module), module
        assert version not in API or module in API[version], module


@every_release
@pytest.mark.parametrize("name", interfaces.DESCRIPTIONS)
def test_commands_codes_packaging_and_protocol_of_earlier_releases_still_exist(version, name):
    current = interfaces.DESCRIPTIONS[name]()
    if name == "commands":
        # A required parameter may become optional.
        current = {key: [*own, *(f"{e} required" for e in own)] for key, own in current.items()}
    lost = snapshot.missing(snapshot.read(version, name), current)
    assert not lost, "\n".join(lost)


@every_release
def test_no_command_has_a_new_required_parameter(version):
    current = interfaces.commands()
    for command, entries in snapshot.read(version, "commands").items():
        assert {e for e in current[command] if e.endswith(" required")} <= set(entries), command


@cache
def _literals(package: str) -> set[str]:
    return interfaces.string_literals("".join(python_api.sources(package).values()))


@every_release
def test_env_vars_labels_metrics_routes_and_json_keys_of_earlier_releases_still_exist(version):
    recorded = snapshot.read(version, "literals")
    current = {name: _literals(name.split()[0]) for name in recorded}
    # The frameworks read this variable through the one module that names it.
    for name in (name for name in recorded if name.endswith(" environment")):
        current[name] |= _literals("mesos_py") & {"MESOS_PY_MASTER"}
    # The agent shares the definition of this label with the master.
    current["agent labels"].add(cpuset.LABEL)
    lost = snapshot.missing(recorded, current)
    assert not lost, "\n".join(lost)


def test_every_package_entry_point_resolves_to_a_callable():
    project = tomllib.loads((python_api.SOURCE / "pyproject.toml").read_text())["project"]
    for table in (project["scripts"], *project["entry-points"].values()):
        for target in table.values():
            assert callable(pkgutil.resolve_name(target)), target


@pytest.mark.parametrize(
    "module",
    [
        "agent.containers.warden",
        "agent.default_executor",
        "agent.fetcher",
        "frameworks.mapreduce.hadoop",
        "frameworks.mapreduce.worker",
        "frameworks.mapreduce.worker.zygote",
        "frameworks.mpi.agent",
        "frameworks.mpi.tether",
        "frameworks.rdd.executor",
        "frameworks.rdd.launcher",
        "frameworks.spark.worker",
        "mesos_py.cli",
    ],
)
def test_modules_that_other_processes_start_are_runnable(module):
    spec = importlib.util.find_spec(module)
    assert spec is not None
    if spec.submodule_search_locations is not None:
        assert importlib.util.find_spec(f"{module}.__main__") is not None
    else:
        assert '__name__ == "__main__"' in python_api.sources(module.split(".")[0])[module]


_SAMPLE = """
import abc
class Base(abc.ABC):
    @abc.abstractmethod
    def start(self): ...
class Sample(Base):
    limit: int
    def __init__(self): self.count = 0
    def __len__(self): ...
    @property
    def size(self): ...
    def run(self, a, b=1, *, c=2, **rest): ...
"""


def _load(source: str) -> ModuleType:
    module = ModuleType("mesos_py.sample")
    exec(source, vars(module))
    return module


@pytest.mark.parametrize(
    ("old", "new", "compatible"),
    [
        ("b=1", "b=1, d=3", True),
        ("a,", "a=0,", True),
        ("*, c", "c", True),
        ("Sample", "Renamed", False),
        ("(Base)", "", False),
        ("limit", "maximum", False),
        ("count", "total", False),
        ("__len__", "length", False),
        ("start", "begin", False),
        ("@property", "", False),
        ("def run", "def execute", False),
        ("def run", "async def run", False),
        ("a,", "x,", False),
        ("a,", "a, /,", False),
        ("b=1", "b", False),
        ("b=1", "d=3, b=1", False),
        ("b=1, *", "*, b=1", False),
        ("c=2", "d=2", False),
        ("c=2", "c=2, d", False),
        (", **rest", "", False),
    ],
)
def test_api_checker_detects_breaking_changes(old, new, compatible):
    entries = python_api.describe("Sample", _load(_SAMPLE).Sample)
    changed = _load(_SAMPLE.replace(old, new))
    assert all(python_api.satisfies(changed, entry) for entry in entries) == compatible


def test_api_snapshot_comparison_reports_removals_and_allows_additions():
    assert snapshot.missing({"a": ["x", "y"], "b": []}, {"a": ["x", "z"]}) == ["[a] y", "[b]"]
