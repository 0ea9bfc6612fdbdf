"""Run the sharing oracle on one seed, or on a range of seeds."""

import argparse
import multiprocessing
import sys
import time
from collections import Counter, defaultdict

from tests.kit.sharing.generator import QUICK_SEEDS, fresh_seeds, generate
from tests.kit.sharing.runner import run
from tests.kit.sharing.shrink import shrink


def _verdict(seed):
    started_s = time.process_time()
    result = run(generate(seed))
    rule = result.violation.rule if result.violation else ""
    return seed, rule, result.reached, time.process_time() - started_s


def _run_range(seeds, processes, stop):
    failed, reached, count, cpu_s = defaultdict(list), Counter(), 0, 0.0
    with multiprocessing.get_context("fork").Pool(processes) as pool:
        for seed, rule, counts, seconds in pool.imap(_verdict, seeds):
            reached += counts
            count, cpu_s = count + 1, cpu_s + seconds
            if rule:
                failed[rule].append(seed)
                if stop:
                    break
    lines = [f"reached {number:7} {name}" for name, number in sorted(reached.items())]
    lines += [f"FAILED {rule}: {' '.join(map(str, each))}" for rule, each in sorted(failed.items())]
    failures = sum(map(len, failed.values()))
    lines.append(f"{failures} of {count} seeds failed, in {cpu_s:.1f} s of CPU time")
    return "\n".join(lines), failures > 0


def _run_one(seed, shrinks):
    result = run(generate(seed))
    if shrinks and result.violation:
        return shrink(result).report(), True
    return result.report(lines=len(result.timeline)), result.violation is not None


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.kit.sharing", description=__doc__)
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("seed", nargs="?", type=int, help="print this seed's scenario and timeline")
    which.add_argument("--range", nargs=2, type=int, metavar=("A", "B"), help="seeds A to B - 1")
    which.add_argument("--quick", action="store_true", help="the seeds of CI")
    which.add_argument("--fresh", type=int, metavar="N", help="600 untested seeds, chosen by N")
    parser.add_argument("--shrink", action="store_true", help="simplify a failing seed's scenario")
    parser.add_argument("--processes", type=int, help="run a range in N processes (default: 1)")
    parser.add_argument("--stop", action="store_true", help="end a range at its first failure")
    args = parser.parse_args()
    if args.processes is not None and args.processes < 1:
        parser.error(f"--processes must be at least 1, not {args.processes}")
    if args.seed is not None:
        if args.processes or args.stop:
            parser.error("--processes and --stop need --range")
        text, failed = _run_one(args.seed, args.shrink)
    else:
        if args.fresh is not None:
            seeds = fresh_seeds(args.fresh)
        else:
            seeds = QUICK_SEEDS if args.quick else range(*args.range)
        if args.shrink or not seeds:
            parser.error("--range needs A < B, and cannot be combined with --shrink")
        text, failed = _run_range(seeds, args.processes or 1, args.stop)
    sys.stdout.write(text + "\n")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
