"""The division of the tests among `make test`, `make test-system` and `make release-check`.

python -m tests.kit.targets smoke    print the real-process tests of `make test`
python -m tests.kit.targets frozen   print the test directories of the frozen engines
python -m tests.kit.targets left     describe what `make test` leaves to `make test-system`
"""

import re
import sys
import textwrap
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
TARGETS = ("test", "test-system", "release-check")
CLAIMS = tomllib.loads((ROOT / "tests/claims.toml").read_text())

_FROZEN = re.compile(
    r"\btests/(unit/frameworks|property|integration|system)/(flow|mapreduce|rdd|torque|webfarm)(/|$)"
)
_IN_PROCESS = ("tests/unit/", "tests/property/", "tests/compat/")


def guards(target):
    """Return the pytest IDs of the tests that claims.toml assigns to a target."""
    return [f"tests/{test}" for tests in CLAIMS[target].values() for test in tests]


_SMOKE = frozenset(guards("test"))
_GUARDS = _SMOKE.union(guards("test-system"))


def is_frozen(path):
    """Return whether a path or pytest ID belongs to a frozen engine."""
    return _FROZEN.search(path) is not None


def is_left_to_the_release_check(test_id):
    """Return whether a test runs real processes of a frozen engine, and guards no claim."""
    return is_frozen(test_id) and not test_id.startswith(_IN_PROCESS) and test_id not in _GUARDS


def has_no_quick_test(path):
    """Return whether `make test` can leave out a file or directory without importing it."""
    is_long = path.match("test_*.py") and "\npytestmark = pytest.mark.long\n" in path.read_text()
    return is_long or is_frozen(str(path))


def target_of(test_id, markers):
    """Return the first of TARGETS that runs a test, given the names of the test's markers."""
    if "extended" in markers:
        return "release-check"
    if {"needs", "long"} & markers or is_frozen(test_id):
        return "test-system"
    return "test" if test_id.startswith(_IN_PROCESS) or test_id in _SMOKE else "test-system"


def frozen_directories():
    found = (*ROOT.glob("tests/*/*"), *ROOT.glob("tests/unit/frameworks/*"))
    return sorted(filter(is_frozen, (str(path.relative_to(ROOT)) for path in found)))


def left_to_test_system():
    parts = (
        f"real-process tests of {', '.join(CLAIMS['test-system'])}",
        "the other real-process tests of the master, the agent, the commands and the HTTP APIs",
        "the unit and property tests that are slow, or need root or a system package",
        "the frozen engines, such as MapReduce (all of their tests: make test-frozen)",
        "the build of the manual, and the lowest supported versions of the dependencies",
    )
    return [
        "Left to `make test-system`, which needs root and installs Debian packages:",
        *(
            textwrap.fill(part, 100, initial_indent="  - ", subsequent_indent="    ")
            for part in parts
        ),
    ]


if __name__ == "__main__":
    lines = {
        "smoke": lambda: guards("test"),
        "frozen": frozen_directories,
        "left": left_to_test_system,
    }
    sys.stdout.writelines(f"{line}\n" for line in lines[sys.argv[1]]())
