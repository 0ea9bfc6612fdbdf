"""A command that prints the timeline of one job scenario, or the failures in a range of seeds."""

import argparse
import sys

from tests.kit.job_world.pipelines import PipelineScenario
from tests.kit.job_world.scenarios import Scenario


def _one(kind, seed):
    scenario = kind(seed)
    try:
        scenario.run()
    finally:
        sys.stdout.write("\n".join(scenario.world.timeline) + "\n")
        sys.stdout.flush()
    return 0


def _many(kind, seeds):
    failed = 0
    for seed in seeds:
        try:
            kind(seed).run()
        except Exception as error:
            failed += 1
            sys.stdout.write(f"{seed}: {error!r:.200}\n")
    sys.stdout.write(f"{failed} of {len(seeds)} scenarios failed\n")
    return int(failed > 0)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.kit.job_world", description=__doc__)
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("seed", nargs="?", type=int)
    which.add_argument("--range", nargs=2, type=int, metavar=("A", "B"), help="seeds A to B - 1")
    parser.add_argument("--pipeline", action="store_true", help="run nightly pipelines")
    args = parser.parse_args()
    kind = PipelineScenario if args.pipeline else Scenario
    return _many(kind, range(*args.range)) if args.range else _one(kind, args.seed)


if __name__ == "__main__":
    sys.exit(main())
