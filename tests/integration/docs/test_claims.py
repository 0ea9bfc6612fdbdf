"""Check that CI runs the tests that tests/claims.toml names, and that it loses no other test."""

import re
import subprocess
import sys

import pytest

from tests.kit.targets import ROOT, guards


def collected(*arguments):
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider"]
    ended = subprocess.run([*command, *arguments], cwd=ROOT, capture_output=True, text=True)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return set(re.findall(r"^tests/.*::.*", ended.stdout, re.MULTILINE))


@pytest.mark.parametrize("target", ["test", "test-system"])
def test_each_target_selects_the_tests_that_guard_its_claims(target):
    assert collected("--target", target, *guards(target)) == set(guards(target))


def test_the_two_targets_of_ci_share_out_all_tests_that_are_not_extended():
    # Between them, these hold tests that are frozen, extended, smoke tests or in need of root.
    paths = ("tests/unit/agent/os_level", "tests/property/webfarm", "tests/integration/plans")
    paths += ("tests/integration/dask",)
    quick, system = (collected("--target", each, *paths) for each in ("test", "test-system"))
    assert quick
    assert system
    assert not quick & system
    assert quick | system == collected("-m", "not extended", *paths)
