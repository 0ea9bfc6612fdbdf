"""The names that the latest release's manual shows, or that its processes start, still exist."""

import importlib.util
import pkgutil
import tomllib
from pathlib import Path

import pytest

from tests.compat import documented_names
from tests.compat.release import LATEST, ROOT


def test_every_documented_name_still_exists():
    recorded = documented_names.read()
    assert {kind for kind, _ in recorded} == {"command", "package", "python", "string"}
    assert documented_names.missing(recorded) == []


def test_snapshot_is_of_the_latest_release():
    assert f"the manual of {LATEST} " in documented_names.SNAPSHOT.read_text()


def test_removed_names_and_owners_are_reported():
    recorded = {
        ("python", "mesos_py"): {"Resources", "Removed"},
        ("python", "mesos_py.Need"): {"name", "removed"},
        ("python", "mesos_py.removed"): set(),
        ("command", "mesos-py run"): {"--cpus", "--removed"},
        ("command", "mesos-py removed"): set(),
        ("string", "environment"): {"MESOS_PY_MASTER", "MESOS_PY_REMOVED"},
    }
    assert documented_names.missing(recorded) == [
        "python mesos_py: Removed",
        "python mesos_py.Need: removed",
        "python mesos_py.removed",
        "command mesos-py run: --removed",
        "command mesos-py removed",
        "string environment: MESOS_PY_REMOVED",
    ]


def test_every_package_entry_point_resolves_to_a_callable():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for table in (project["scripts"], *project["entry-points"].values()):
        for target in table.values():
            assert callable(pkgutil.resolve_name(target)), target


# After `pip install --upgrade`, a process that is still running starts these from the new files.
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
        "frameworks.rdd.executor",
        "frameworks.rdd.launcher",
        "frameworks.spark.worker",
        "mesos_py.base.prctl",
        "mesos_py.cli",
    ],
)
def test_modules_that_other_processes_start_are_runnable(module):
    spec = importlib.util.find_spec(module)
    assert spec is not None
    if spec.submodule_search_locations is not None:
        assert importlib.util.find_spec(f"{module}.__main__") is not None
    else:
        assert '__name__ == "__main__"' in Path(spec.origin).read_text()
