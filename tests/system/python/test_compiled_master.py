"""Wheels with and without the compiled master, and the master's choice of modules."""

import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile

import pytest

from master.compiled import manifest
from tests.kit.wheels import ROOT, copy_sources, pip_wheel

pytestmark = pytest.mark.needs("gcc")

MASTER = ("-m", "mesos_py.cli", "master", "--ip", "127.0.0.1", "--port", "0", "--http-port", "0")
REPORT = """
import master.compiled.command
from master.compiled import loader
from master.core.offers.accept import accept
print(type(accept).__name__, loader.activate())
"""


def python(site, *args, **variables):
    env = {**os.environ, manifest.VARIABLE: "", "PYTHONPATH": str(site), **variables}
    return subprocess.run(
        [sys.executable, *args], cwd=site, env=env, capture_output=True, text=True, timeout=120
    )


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    directory = tmp_path_factory.mktemp("compiled")
    sources = copy_sources(directory)
    if not manifest.problem():
        # The build then finds its result up to date, which saves two minutes.
        build = f"build/lib.{sysconfig.get_platform()}-{sys.implementation.cache_tag}"
        shutil.copytree(manifest.DIRECTORY, sources / build / "master/compiled/lib")
    return pip_wheel(sources, directory, MESOS_PY_COMPILED="")


@pytest.fixture
def site(wheel, tmp_path):
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(tmp_path)
    return tmp_path


def test_default_wheel_runs_the_master_compiled_and_the_sdk_from_source(wheel, site):
    assert not wheel.name.endswith("none-any.whl")
    assert python(site, "-c", REPORT).stdout == "builtin_function_or_method \n"
    sdk = python(site, "-c", "import mesos_py.resources.vector as v; print(v.__file__)")
    assert sdk.stdout.strip() == str(site / "mesos_py/resources/vector.py")
    forbidden = python(site, "-c", REPORT, MESOS_PY_COMPILED="0")
    assert forbidden.stdout == "function MESOS_PY_COMPILED is 0\n"


@pytest.mark.extended
@pytest.mark.parametrize(
    ("path", "text", "reason"),
    [
        ("master/core/__init__.py", "# edited", "has changed since the master was compiled"),
        (f"master/compiled/lib/modules__mypyc{manifest.SUFFIX}", "junk", "cannot be loaded"),
        ("x-1.dist-info/entry_points.txt", "[mesos_py.victims]\nx = x:x", "plug-in 'x'"),
    ],
)
def test_master_falls_back_to_the_source_unless_compiling_is_required(site, path, text, reason):
    (site / "x-1.dist-info").mkdir()
    (site / "x-1.dist-info/METADATA").write_text("Name: x\nVersion: 1\n")
    (site / path).write_text(text)
    kind, _, problem = python(site, "-c", REPORT).stdout.partition(" ")
    assert kind == "function"
    assert reason in problem
    required = python(site, *MASTER, MESOS_PY_COMPILED="1")
    assert required.returncode == 2
    assert reason in required.stderr


def test_master_rejects_an_unknown_setting():
    ended = python(ROOT, *MASTER, MESOS_PY_COMPILED="maybe")
    assert ended.returncode == 2
    assert "MESOS_PY_COMPILED" in ended.stderr
    assert "maybe" in ended.stderr


@pytest.mark.extended
def test_host_without_a_compiler_builds_a_pure_wheel_unless_compiling_is_required(tmp_path):
    sources = copy_sources(tmp_path)
    with pytest.raises(subprocess.CalledProcessError):
        pip_wheel(sources, tmp_path, CC="/nonexistent", MESOS_PY_COMPILED="1")
    wheel = pip_wheel(sources, tmp_path, CC="/nonexistent", MESOS_PY_COMPILED="")
    assert wheel.name.endswith("py3-none-any.whl")


def test_compiler_version_matches_the_constraints():
    assert manifest.COMPILER in (ROOT / "constraints.txt").read_text().split()
