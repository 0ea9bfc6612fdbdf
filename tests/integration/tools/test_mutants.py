"""The verdicts of `make mutants` on a small source tree."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
AUTHORIZER = """
class Authorizer:
    def allows_all(self):
        return False
    decide = is_administrator = has_administrator = grants_object = allows_all
"""
NAMES = ("tested", "in_daemon", "unasserted", "unreached", "hangs", "imports", "crashes")
CHECKS = "from mesos_py.security.authorization.authorizer import Authorizer\n" + "".join(
    f"def {name}():\n    return Authorizer().allows_all()\n" for name in NAMES
)
CHECKS += """
def require_owner(owner, caller):
    if owner != caller.principal:
        raise PermissionError
def wrapped(caller):
    require_owner("ann", caller)
"""
TESTS = """
import os, subprocess, sys, types, pytest
from master import checks

def test_tested():
    assert not checks.tested()

def test_wrapped():
    with pytest.raises(PermissionError):
        checks.wrapped(types.SimpleNamespace(principal="eve"))

def test_in_daemon():
    code = "from master import checks; raise SystemExit(checks.in_daemon())"
    assert subprocess.run([sys.executable, "-c", code], cwd="/").returncode == 0

def test_unasserted():
    checks.unasserted()

def test_hangs():
    if checks.hangs():
        raise TimeoutError

def test_imports():
    if checks.imports():
        import missing_module

def test_crashes():
    if checks.crashes():
        os._exit(1)
"""


@pytest.fixture
def tree(tmp_path):
    files = {
        "mesos_py/__init__.py": "",
        "mesos_py/security/authorization/authorizer.py": AUTHORIZER,
        "master/__init__.py": "",
        "master/checks.py": CHECKS,
        "tests/unit/security/test_checks.py": TESTS,
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


def mutants(tree, *arguments):
    command = [sys.executable, "-m", "tools.mutants", "--root", tree, *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout


def contents(tree):
    return {path: path.read_bytes() for path in tree.rglob("*") if path.is_file()}


def test_only_a_test_that_fails_on_the_mutants_behaviour_kills_it(tree):
    before = contents(tree)
    status, output = mutants(tree)
    survivors = output.partition("Survivors:")[2]
    assert [name for name in NAMES if f" {name}: " not in survivors] == ["tested", "in_daemon"]
    assert "master/checks.py:9 unreached: Authorizer().allows_all()" in survivors
    assert (status, contents(tree)) == (1, before)


def test_selected_mutants_that_are_all_killed_exit_with_zero(tree):
    status, output = mutants(tree, " wrapped:")
    assert (status, output.splitlines()[-1]) == (0, "1 mutants: 1 killed, 0 survived")


def test_failure_without_a_mutant_gives_no_verdict(tree):
    (tree / "tests/unit/security/test_broken.py").write_text("def test_broken(): assert False")
    status, output = mutants(tree)
    assert (status, "test_broken fails without a mutant" in output) == (2, True)
    assert "killed" not in output
