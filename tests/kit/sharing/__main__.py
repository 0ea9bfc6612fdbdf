"""A command that runs one scenario of the sharing oracle, or summarizes a range of seeds."""

import argparse
import sys
from collections import Counter

from tests.kit.sharing import report
from tests.kit.sharing.generator import ALLOCATORS, allocator_of, generate
from tests.kit.sharing.runner import run
from tests.kit.sharing.shrink import shrink
from tests.kit.sharing.suite import run_all


def _one(seed, shrink_kind):
    result = run(generate(seed))
    if shrink_kind is not None and result.failures:
        kind = next((each for each in result.failures if shrink_kind in each), None)
        if kind is None:
            sys.exit(f"seed {seed} fails only with: {', '.join(result.failures)}")
        result = run(shrink(result.scenario, kind))
    return report.details(result, verbose=shrink_kind is None), bool(result.failures)


def _many(seeds):
    failed, applied = run_all(seeds)
    checks = Counter(number for each in failed for number in {k.split()[0] for k in each.failures})
    lines = [
        f"Applied: {dict(sorted(applied.items()))}",
        report.summary(failed),
        f"{len(failed)} of {len(seeds)} scenarios failed; by check: {dict(sorted(checks.items()))}",
    ]
    return "\n".join(filter(None, lines)), bool(failed)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.kit.sharing", description=__doc__)
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("seed", nargs="?", type=int)
    which.add_argument("--range", nargs=2, type=int, metavar=("A", "B"), help="seeds A to B - 1")
    parser.add_argument(
        "--allocator", choices=sorted(set(ALLOCATORS)), help="skip the range's other seeds"
    )
    parser.add_argument(
        "--shrink",
        nargs="?",
        const="",
        metavar="KIND",
        help="simplify the scenario while it has this kind of failure (default: its first)",
    )
    args = parser.parse_args()
    if args.range:
        seeds = [
            each for each in range(*args.range) if args.allocator in (None, allocator_of(each))
        ]
        text, failed = _many(seeds)
    else:
        text, failed = _one(args.seed, args.shrink)
    sys.stdout.write(text + "\n")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
