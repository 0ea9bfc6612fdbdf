"""Apply each mutation of the allocator in turn, and list those that the tests miss.

A mutation that names a test must fail that test. Any other must fail `tests.kit.sharing`.
The exit status is 0 if every mutant was killed, 1 if any survived, and 2 if there is no verdict.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from tools.mutants.instrumentation import copy_tree, replace_file
from tools.mutants.scheduler_mutations import MUTATIONS, Mutation

ALL_KILLED, SURVIVORS, NO_VERDICT = 0, 1, 2
_ROOT: Final = Path(__file__).parents[2]
_ORACLE: Final = (sys.executable, "-m", "tests.kit.sharing", "--quick", "--stop")
_PYTEST: Final = (sys.executable, "-m", "pytest", "-q", "-x", "-p", "no:cacheprovider")
_FAILURE: Final = re.compile(r"^FAILED (.+): (\d+)$", re.MULTILINE)


class NoVerdict(Exception):
    """The oracle or a test could not run, so it says nothing about a mutation."""


def read_verdict(status: int, output: str) -> str:
    """Return the violated rule and the seed from the test oracle's output, or "" if it passed."""
    if status == 0:
        return ""
    failure = _FAILURE.search(output)
    # Do not count an exception as detecting the mutant. Any test would catch an exception, so it
    # does not show that the sharing rules are checked.
    if failure is None or failure[1] == "error":
        raise NoVerdict(f"the oracle crashed:\n{output}")
    return f"{failure[1]} on seed {failure[2]}"


def read_test_verdict(status: int, output: str) -> str:
    """Return the name of the first test that failed in pytest's output, or "" if all passed."""
    if status == 0:
        return ""
    failure = re.search(r"^FAILED \S+?::(\w+)", output, re.MULTILINE)
    if status != 1 or failure is None:
        raise NoVerdict(f"pytest could not run the test:\n{output}")
    return failure[1]


def _first_failure(tests: list[str], copy: Path, *, caches_bytecode: bool) -> str:
    """Run the tests, or the oracle if there are none. Return what failed, or ""."""
    environment = {**os.environ, "PYTHONPATH": str(copy)}
    # Do not cache a mutant's bytecode. Python could reuse it for the next mutant if both source
    # files have the same size.
    environment["PYTHONDONTWRITEBYTECODE"] = "" if caches_bytecode else "1"
    command, read = ((*_PYTEST, *tests), read_test_verdict) if tests else (_ORACLE, read_verdict)
    done = subprocess.run(
        command, cwd=copy, env=environment, capture_output=True, text=True, check=False
    )
    return read(done.returncode, done.stdout + done.stderr)


def _require_passing(mutations: list[Mutation], copy: Path) -> None:
    """Raise NoVerdict unless everything that is to judge the mutations passes without them."""
    tests = sorted({each.test for each in mutations if each.test})
    if tests and (failure := _first_failure(tests, copy, caches_bytecode=True)):
        raise NoVerdict(f"a test fails without a mutation: {failure}")
    needs_oracle = not all(each.test for each in mutations)
    if needs_oracle and (failure := _first_failure([], copy, caches_bytecode=True)):
        raise NoVerdict(f"the oracle fails without a mutation: {failure}")


def _run(mutations: list[Mutation], copy: Path) -> int:
    mutated = [each.apply((copy / each.path).read_text()) for each in mutations]
    _require_passing(mutations, copy)
    survivors = 0
    for mutation, text in zip(mutations, mutated, strict=True):
        file = copy / mutation.path
        original = file.read_text()
        replace_file(file, text)
        _say(f"{mutation.name}: ")
        tests = [mutation.test] if mutation.test else []
        failure = _first_failure(tests, copy, caches_bytecode=False)
        replace_file(file, original)
        survivors += not failure
        _say(f"killed by {failure}\n" if failure else "SURVIVED\n")
    _say(f"{len(mutations)} mutants: {len(mutations) - survivors} killed, {survivors} survived\n")
    return SURVIVORS if survivors else ALL_KILLED


def _say(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.mutants.scheduler", description=__doc__)
    parser.add_argument("only", nargs="*", metavar="TEXT", help="Part of a mutation's name")
    parser.add_argument("--list", action="store_true", help="Print the mutations and run nothing")
    options = parser.parse_args(arguments)
    for text in options.only:
        if not any(text in each.name for each in MUTATIONS):
            parser.error(f"no mutation matches {text!r}; --list shows all of them")
    selected = [each for each in MUTATIONS if any(x in each.name for x in options.only or [""])]
    if options.list:
        sys.stdout.writelines(f"{each.name} ({each.path})\n" for each in selected)
        return ALL_KILLED
    with tempfile.TemporaryDirectory(prefix="mutants-") as directory:
        copy_tree(_ROOT, copy := Path(directory, "tree"))
        try:
            return _run(selected, copy)
        except (NoVerdict, ValueError) as error:
            sys.stderr.write(f"mutants: {error}\n")
            return NO_VERDICT


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
