"""Apply each mutation of the allocator in turn, and list those that `tests.kit.sharing` misses.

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
_FAILURE: Final = re.compile(r"^FAILED (.+): (\d+)$", re.MULTILINE)


class NoVerdict(Exception):
    """The test oracle (`tests.kit.sharing`) failed without reporting a violated sharing rule."""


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


def _run_oracle(copy: Path, *, caches_bytecode: bool) -> str:
    environment = {**os.environ, "PYTHONPATH": str(copy)}
    # Do not cache a mutant's bytecode. Python could reuse it for the next mutant if both source
    # files have the same size.
    environment["PYTHONDONTWRITEBYTECODE"] = "" if caches_bytecode else "1"
    done = subprocess.run(
        _ORACLE, cwd=copy, env=environment, capture_output=True, text=True, check=False
    )
    return read_verdict(done.returncode, done.stdout + done.stderr)


def _run(mutations: list[Mutation], copy: Path) -> int:
    mutated = [each.apply((copy / each.path).read_text()) for each in mutations]
    if failure := _run_oracle(copy, caches_bytecode=True):
        raise NoVerdict(f"the oracle fails without a mutation: {failure}")
    survivors = 0
    for mutation, text in zip(mutations, mutated, strict=True):
        file = copy / mutation.path
        original = file.read_text()
        replace_file(file, text)
        _say(f"{mutation.name}: ")
        failure = _run_oracle(copy, caches_bytecode=False)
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
