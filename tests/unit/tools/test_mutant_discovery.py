"""`make mutants` must know every way in which the source can deny a request."""

import inspect
import re
from pathlib import Path

import pytest

from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.caller import Caller
from tools.mutants import discovery
from tools.mutants.switch import DECISIONS

ROOT = Path(__file__).parents[3]
HEADER = """
from mesos_py.http import access
from mesos_py.security.authorization.actions import Action
"""
SHARED = {
    "mesos_py/http/access.py": HEADER + "FLAGS: Final = Access(None, Action.VIEW_FLAGS)",
    "master/visibility.py": "class Visibility:\n def role(self, name): ...",
}


def public_methods(kind):
    return {name for name, _ in inspect.getmembers(kind, inspect.isfunction) if name[0] != "_"}


def test_every_method_of_the_authorizer_is_a_known_decision():
    assert public_methods(Authorizer) == set(DECISIONS)


def test_every_method_of_a_caller_is_known_to_decide_or_not():
    assert public_methods(Caller) == discovery.CALLER_DECISIONS | {"hold", "denied", "record"}


@pytest.mark.long
def test_every_action_has_a_check():
    # Parsing only the files that name an action keeps this quick.
    modules = discovery.read_modules(ROOT, re.compile(r"\bAction\.[A-Z]"))
    checked = {name for each in discovery.discover(modules) for name in each.actions}
    assert checked == set(Action.__members__)


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("caller.require(Action.RUN_TASKS, u)", ["call caller.require(Action.RUN_TASKS, u)"]),
        ("caller.hold(action, u)", ["hold caller.hold(action, u)"]),
        ("TABLE = {1: Action.VIEW_FLAGS}", ["action Action.VIEW_FLAGS"]),
        ("add('/flags', access=access.FLAGS)", ["route access.FLAGS"]),
        ("def f(seen: Visibility): filter(seen.role, x)", ["call seen.role"]),
        ("if owner != caller.principal: pass", ["refuses owner != caller.principal"]),
        ("if a or b: raise caller.denied(Action.RUN_TASKS)", ["refuses a", "refuses b"]),
        (
            "def may_stop(c): return c.may(x)\ndef stop(c): may_stop(c)",
            ["call c.may(x)", "call may_stop(c)"],
        ),
        ("lock.hold(key); policy.decide(now); rules.require.items(); job.role", []),
    ],
)
def test_each_kind_of_check_is_discovered(code, expected):
    files = {**SHARED, "master/new.py": HEADER + code}
    checks = discovery.discover([discovery.Module(*each) for each in files.items()])
    assert [f"{e.kind} {e.source}" for e in checks if e.path == "master/new.py"] == expected
