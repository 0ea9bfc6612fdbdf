"""Repository-wide rules for file names, imports and machine-specific content."""

import ast
import graphlib
import os
import re
import subprocess
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import grimp
import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
PACKAGES = ("mesos_py", "master", "agent", "frameworks")
GENERATED = "mesos_py/v1/"

CORES = (
    "master/core/",
    "master/allocator/",
    "agent/core/",
    "agent/containers/images/store/core/",
    "frameworks/common/",
    "frameworks/flow/core/",
    "frameworks/jobs/core/",
    "frameworks/jobs/marathon/",
    "frameworks/mapreduce/core/",
    "frameworks/mpi/core/",
    "frameworks/rdd/core/",
    "frameworks/slurm/core/",
    "frameworks/spark/core/",
    "frameworks/torque/core/",
    "frameworks/webfarm/core/",
    "mesos_py/futures/core/",
    "mesos_py/pools/core/",
)
FORBIDDEN_IN_CORES = frozenset(
    {"asyncio", "grpc", "kazoo", "time", "random", "os", "socket", "subprocess", "threading"}
)

# The patterns are split so that this file does not match them.
MARKERS = re.compile(
    "|".join(rf"\b{a}{b}\b" for a, b in [("TO", "DO"), ("FIX", "ME"), ("X", "XX")])
)
MACHINE_PATHS = re.compile("|".join([r"(?<![\w.~})-])" + "/" + "work" + "/", "/opt/" + "pypi"]))
REGISTRY_HOSTS = re.compile(
    "|".join(
        [
            "py" + r"pi\.org",
            "python" + r"hosted\.org",
            "pkg" + r"\.dev\b",
            "index" + r"[-_]url",
            "trusted" + "-host",
        ]
    ),
    re.IGNORECASE,
)


@cache
def _files() -> list[str]:
    """Return tracked and unignored files or, without git, all files except caches."""
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "-z"]
    try:
        done = subprocess.run(command, cwd=ROOT, capture_output=True, check=True, text=True)
        names = done.stdout.split("\0")
    except OSError, subprocess.CalledProcessError:
        names = list(_walk())
    return sorted(name for name in names if name and (ROOT / name).is_file())


def _walk() -> Iterator[str]:
    for folder, subfolders, names in os.walk(ROOT):
        subfolders[:] = [
            name
            for name in subfolders
            if name not in ("__pycache__", "build", "dist")
            and not name.endswith(".egg-info")
            and (name == ".ci" or not name.startswith("."))
        ]
        yield from (str((Path(folder) / name).relative_to(ROOT)) for name in names)


def _modules() -> list[str]:
    return [n for n in _files() if n.endswith(".py") and not n.startswith(GENERATED)]


def _text(name: str) -> str:
    return (ROOT / name).read_text(encoding="utf-8", errors="replace")


def _lines_that_match(pattern: re.Pattern[str], names: list[str]) -> list[str]:
    texts = {name: _text(name) for name in names}
    return [
        f"{name}:{number}: {line.strip()}"
        for name, text in texts.items()
        if pattern.search(text)  # no match spans lines
        for number, line in enumerate(text.splitlines(), start=1)
        if pattern.search(line)
    ]


def _statements(tree: ast.AST) -> Iterator[ast.AST]:
    """Yield every node that may contain a function or an import, which excludes expressions."""
    todo = [tree]
    while todo:
        node = todo.pop()
        yield node
        for part in ("body", "orelse", "handlers", "finalbody", "cases"):
            todo.extend(getattr(node, part, ()))


def _imports(source: str) -> set[str]:
    """Return the top-level names of all absolute imports, including those inside functions."""
    found: set[str] = set()
    for node in _statements(ast.parse(source)):
        if isinstance(node, ast.Import):
            found.update(alias.name.split(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            found.add(node.module.split(".")[0])
    return found


def test_no_module_is_named_utils():
    assert [name for name in _files() if Path(name).name == "utils.py"] == []


def test_core_modules_import_no_io_time_or_random_modules():
    cores = [name for name in _modules() if name.startswith(CORES)]
    assert cores
    broken = {name: _imports(_text(name)) & FORBIDDEN_IN_CORES for name in cores}
    assert {name: found for name, found in broken.items() if found} == {}


def test_import_scanner_finds_nested_dotted_and_from_imports():
    source = (
        "def f():\n    import os.path\n    from time import monotonic as now\nimport mesos_py.ids"
    )
    assert _imports(source) == {"os", "time", "mesos_py"}


def test_import_linter_contract_matches_the_core_import_rule():
    contracts = tomllib.loads(_text("pyproject.toml"))["tool"]["importlinter"]["contracts"]
    (cores,) = [c for c in contracts if "master.core" in c.get("source_modules", [])]
    assert set(cores["forbidden_modules"]) == FORBIDDEN_IN_CORES | {"mesos_py.cli"}
    assert {name.replace(".", "/") + "/" for name in cores["source_modules"]} == set(CORES)


def test_there_are_no_import_cycles():
    """Imports inside functions and under TYPE_CHECKING count too."""
    graph = grimp.build_graph(*PACKAGES, "bench", cache_dir=None)
    imports = {name: graph.find_modules_directly_imported_by(name) for name in graph.modules}
    assert "master.core.master" in list(graphlib.TopologicalSorter(imports).static_order())


@pytest.mark.parametrize("package", PACKAGES)
def test_each_package_has_a_py_typed_marker(package):
    assert f"{package}/py.typed" in _files()


def test_grpcio_and_protobuf_minimum_versions_match_the_generated_code():
    """Check that the minimum grpcio and protobuf versions are those that the generated code
    requires.
    """
    declared = tomllib.loads(_text("pyproject.toml"))["project"]["dependencies"]
    stubs = "".join(
        _text(n) for n in _files() if n.startswith(GENERATED) and n.endswith("_grpc.py")
    )
    for version in re.findall(r"GRPC_GENERATED_VERSION = '([\d.]+)'", stubs):
        assert f"grpcio>={version}" in declared
    gencode = set(re.findall(r"^# Protobuf Python Version: ([\d.]+)", _pb2(), re.MULTILINE))
    for version in gencode:
        assert any(line.startswith(f"protobuf>={version.removesuffix('0')}") for line in declared)


def _pb2() -> str:
    return "".join(_text(n) for n in _files() if n.startswith(GENERATED) and n.endswith("_pb2.py"))


def test_no_file_contains_machine_paths_or_registry_hosts():
    assert _lines_that_match(MACHINE_PATHS, _files()) == []
    assert _lines_that_match(REGISTRY_HOSTS, _files()) == []


def test_source_files_contain_no_unfinished_work_markers():
    sources = [
        n for n in _files() if n.endswith((".py", ".pyi", ".sh", ".proto")) or n == ".ci/run"
    ]
    assert _lines_that_match(MARKERS, sources) == []


@pytest.mark.parametrize(
    ("pattern", "line"),
    [
        (MARKERS, "# TO" + "DO: later"),
        (MACHINE_PATHS, "cd /wo" + "rk/main"),
        (REGISTRY_HOSTS, "https://py" + "pi.org/project/x"),
    ],
)
def test_forbidden_text_patterns_match_sample_violations(pattern, line):
    assert pattern.search(line)


@pytest.mark.parametrize(
    "line", ["/var/lib/mesos/wo" + "rk/", "${DIR}/wo" + "rk/x", "network/working", "TODOS"]
)
def test_forbidden_text_patterns_ignore_similar_harmless_text(line):
    assert not MARKERS.search(line)
    assert not MACHINE_PATHS.search(line)
