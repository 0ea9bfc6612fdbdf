"""The list of modules that `make compiled` passes to mypyc."""

import importlib

import pytest

from master.compiled.manifest import MODULES, ROOT

pytestmark = pytest.mark.long


def module_name(path):
    return str(path).removesuffix(".py").replace("/", ".")


def test_no_interpreted_class_of_the_master_extends_a_compiled_one():
    for path in (ROOT / "master").rglob("[!_]*.py"):
        if "node_modules" not in path.parts:
            importlib.import_module(module_name(path.relative_to(ROOT)))
    assert not [
        child
        for name in MODULES
        for base in vars(importlib.import_module(name)).values()
        if isinstance(base, type) and base.__module__ == name
        for child in base.__subclasses__()
        if child.__module__.startswith(("master.", "mesos_py.")) and child.__module__ not in MODULES
    ]
