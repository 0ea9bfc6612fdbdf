"""Old module paths behave like the modules that they named (mesos_py/moved.py)."""

import importlib
import importlib.util
import subprocess
import sys
from unittest import mock

import pytest

from mesos_py.moved import MOVED
from tests.compat.release import ROOT


def test_old_module_path_imports_the_same_module_as_the_new_path():
    for old, new in MOVED.items():
        module = importlib.import_module(old)
        assert module is importlib.import_module(new)
        assert module.__spec__ is not None
        assert module.__name__ == module.__spec__.name == new


def test_no_old_path_alias_shadows_a_real_module():
    for old in MOVED:
        path = ROOT.joinpath(*old.split("."))
        assert not path.with_suffix(".py").exists()
        assert not (path / "__init__.py").exists()


def test_patching_an_old_module_path_patches_the_current_module():
    current = importlib.import_module(MOVED["mesos_py.ids"])
    with mock.patch("mesos_py.ids.check_id") as patched:
        assert current.check_id is patched
    assert current.check_id is not patched


@pytest.mark.parametrize(
    "program",
    [
        "import mesos_py.clock; mesos_py.clock.Now",
        "from mesos_py import clock; clock.Now",
        "from mesos_py.clock import *; Now",
        "from mesos_py.resources import *; Resources",
        "from mesos_py.config import *; flag",
        "import mesos_py; assert mesos_py.command_task is mesos_py.tasks.command_task",
        "import mesos_py.cli.main; mesos_py.cli.exits.Exit; assert not hasattr(mesos_py.cli, 'x')",
        "from frameworks import rdd; assert rdd.RDD is rdd.rdd.RDD; assert not hasattr(rdd, 'x')",
        "from frameworks.mapreduce.data.inputs import InputFile",
        r"import pickle; pickle.loads(b'cframeworks.rdd.pairs\nResultIterable\n.')",
        r"import pickle; pickle.loads(b'cmesos_py.address\nAddress\n.')",
    ],
)
def test_old_module_paths_import_on_first_use_in_a_new_interpreter(program):
    subprocess.run([sys.executable, "-W", "error", "-c", program], cwd=ROOT, check=True)


def test_old_module_path_is_runnable_with_python_m():
    program = (
        "import runpy, mesos_py.moved as moved; moved.MOVED['mesos_py.old'] = 'json.tool';"
        "runpy.run_module('mesos_py.old', run_name='__main__')"
    )
    assert subprocess.check_output([sys.executable, "-c", program], input=b" 1 ") == b"1\n"
    subprocess.run([sys.executable, "-m", "mesos_py.clock"], cwd=ROOT, check=True)


def test_partly_imported_old_module_path_resolves_attributes_of_the_new_module(monkeypatch):
    current = importlib.import_module("mesos_py.clock")
    monkeypatch.delitem(sys.modules, "mesos_py.clock")
    spec = importlib.util.find_spec("mesos_py.clock")
    assert spec is not None
    assert importlib.util.module_from_spec(spec).Now is current.Now
