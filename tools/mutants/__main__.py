"""Disable each authorization check in turn, and list those whose absence no test notices.

The exit status is 0 if every mutant was killed, 1 if any survived, and 2 if there is no verdict.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from tools.mutants import discovery, instrumentation

# Selects the unit and property test files that may exercise authorization.
_SETS_A_POLICY: Final = re.compile(
    r"Caller\b|acls|Authorizer|Forbidden|Secured|tenants|\.principal|principal=|Visibility"
    r"|kit.denials"
)
_REAL_PROCESS_TESTS: Final = ("security/test_*.py", "*/test_access.py", "*/test_visibility.py")


def candidate_tests(root: Path) -> list[str]:
    """Return the test files that may exercise an authorization denial."""
    files = [
        each
        for kind in ("unit", "property")
        for each in sorted((root / "tests" / kind).rglob("test_*.py"))
        if "security" in each.relative_to(root).parts or _SETS_A_POLICY.search(each.read_text())
    ]
    for pattern in _REAL_PROCESS_TESTS:
        files += sorted((root / "tests/integration").glob(pattern))
    return list(dict.fromkeys(each.relative_to(root).as_posix() for each in files))


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tools.mutants", description=__doc__)
    add = parser.add_argument
    add("only", nargs="*", metavar="TEXT", help="Part of a check's path, function or source")
    add("--tests", nargs="+", metavar="PATH", help="Tests to run instead of the candidates")
    add("--list", action="store_true", help="Print the checks and run nothing")
    add("--timeout", type=float, default=300, metavar="SECONDS", help="Time limit of one test")
    add("--root", type=Path, default=Path(__file__).parents[2], help="Source tree to test")
    return parser.parse_args()


def _isolation() -> list[str]:
    """Return the command prefix for a private network namespace, if the system allows one."""
    script = str(Path(__file__).parents[1] / "isolated.sh")
    probe = subprocess.run([script, "true"], capture_output=True, check=False)
    return [] if probe.returncode else [script]


def main() -> int:
    arguments = _parse_arguments()
    root = arguments.root.resolve()
    modules = discovery.read_modules(root)
    # Instrument all checks, because a selected check may call the others to make its decision.
    checks = discovery.discover(modules)
    mutants = [
        (number, str(each))
        for number, each in enumerate(checks)
        if any(text in str(each) for text in arguments.only or [""])
    ]
    if not mutants:
        sys.stderr.write("mutants: no check matches; --list shows all of them\n")
        return 2
    if arguments.list:
        sys.stdout.writelines(f"{description}\n" for _, description in mutants)
        return 0
    with tempfile.TemporaryDirectory(prefix="mutants-") as directory:
        # Tasks that run as other users must reach their sandboxes.
        Path(directory).chmod(0o755)
        copy, plan = Path(directory, "tree"), Path(directory, "plan.json")
        instrumentation.make_copy(root, copy, modules, checks)
        tests = arguments.tests or candidate_tests(root)
        plan.write_text(
            json.dumps({"mutants": mutants, "tests": tests, "timeout_s": arguments.timeout})
        )
        path = os.pathsep.join([str(copy), str(Path(__file__).parents[2])])
        environment = {"HYPOTHESIS_PROFILE": "ci", **os.environ, "PYTHONPATH": path}
        # Use a private TMPDIR, because killed test processes leave temporary files behind.
        (scratch := Path(directory, "tmp")).mkdir()
        scratch.chmod(0o1777)
        environment["TMPDIR"] = str(scratch)
        # Allow bytecode caching, or every daemon would compile the instrumented modules again.
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        command = [*_isolation(), sys.executable, "-m", "tools.mutants.campaign", str(plan)]
        with subprocess.Popen(command, cwd=copy, env=environment) as campaign:
            # Keep waiting after Ctrl-C. The subprocess gets the signal too, and needs the copied
            # source tree until it has stopped its tests.
            while campaign.returncode is None:
                with contextlib.suppress(KeyboardInterrupt):
                    campaign.wait()
        return campaign.returncode if campaign.returncode >= 0 else 2


if __name__ == "__main__":
    sys.exit(main())
