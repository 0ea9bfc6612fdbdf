"""The random histories of other tests, played with a `Reader` that reads after every step.

    python -m tests.kit.master.read_histories sharing 0 100

plays the seeds 0 to 99 of one kind of history, and prints each distinct failure.

The histories' own schedulers tidy up before they leave, but people press Ctrl-C. Each history is
therefore interrupted at a random step, and its cluster is then taken apart piece by piece.
"""

import argparse
import random
import sys
import traceback
from contextlib import contextmanager, suppress
from functools import partial
from unittest.mock import patch

from master.core.agents import liveness
from mesos_py.base.clock import ManualClock
from mesos_py.policy import DEFAULT_POLICY
from tests.kit.job_world.pipelines import PipelineScenario
from tests.kit.job_world.planned import PlannedScenario
from tests.kit.job_world.releases import History
from tests.kit.job_world.scenarios import Scenario
from tests.kit.master.core import RecordingOutbox
from tests.kit.master.reader import Reader
from tests.kit.master.virtual import VirtualMaster
from tests.kit.sharing import runner
from tests.kit.sharing.generator import generate
from tests.property.jobs import test_submissions
from tests.property.master.model.history import history
from tests.property.master.model.operators import OperatorRun

_MAX_REMOVALS = 20


class _Enough(BaseException):
    """Ends a history early. The histories catch every `Exception`."""


class _Polling:
    """Reads after each step that has changed the cluster, up to a number of rounds."""

    def __init__(self, reader, max_rounds):
        self._reader, self._max_rounds = reader, max_rounds
        self._seen = self._latest = None

    def after_step(self, core, clock, job_shell=None):
        self._latest = core, clock, job_shell
        # Most steps only deliver an acknowledgement or fire a timer.
        summary = _summary(core.cluster), job_shell and job_shell.core and job_shell.core.changes
        if summary != self._seen:
            self._seen = summary
            self._reader.read(core, clock, job_shell)
        if self._reader.rounds >= self._max_rounds:
            raise _Enough

    def dismantle(self, rng):
        """Remove the frameworks, agents and role policies in random order, reading after each."""
        core, clock, job_shell = self._latest
        c, clock = core.cluster, ManualClock(*clock.now())
        c.outbox = RecordingOutbox()

        def remove_agent(agent_id, now):
            if agent_id in c.agents:
                liveness.remove(c, c.agents[agent_id], "removed by the test", now)

        def teardown(framework_id, now):
            if framework_id in c.frameworks:
                core.teardown(framework_id, now)

        steps = [partial(teardown, each) for each in c.frameworks]
        steps += [partial(remove_agent, each) for each in c.agents]
        steps += [partial(core.set_policy, each, DEFAULT_POLICY) for each in c.policies]
        for step in rng.sample(steps, min(len(steps), _MAX_REMOVALS)):
            step(clock.now())
            self._reader.read(core, clock, job_shell)
            # Several changes often arrive before the next allocation cycle.
            if rng.random() < 0.3:
                clock.advance(0.1)
                core.tick(clock.now())
                self._reader.read(core, clock, job_shell)


def _summary(c):
    frameworks = [
        (c.framework_row(each), [(task.task_id, task.state) for task in each.tasks.values()])
        for each in c.frameworks.values()
    ]
    agents = [(each.agent_id, each.why_inactive, each.total) for each in c.agents.values()]
    pending = len(c.offers), len(c.revocations.by_name), len(c.inverse.offers)
    return c.epoch, frameworks, agents, dict(c.policies), pending


@contextmanager
def _after_every_input(polling):
    """Treat each call, disconnection and timer of a `VirtualMaster` as a step."""
    deliver = VirtualMaster._deliver

    def read_and_deliver(master):
        polling.after_step(master.core, master, _job_shell(master))
        deliver(master)

    with patch.object(VirtualMaster, "_deliver", read_and_deliver):
        yield


def _job_shell(master):
    shells = (getattr(each, "_shell", None) for each in getattr(master, "schedulers", {}).values())
    return getattr(master, "shell", None) or next(filter(None, shells), None)


def _master(seed, polling):
    run = OperatorRun(seed)
    try:
        for number in history(seed, 2000):
            run.step(number)
            polling.after_step(run.core, run.world.clock)
    finally:
        # The history's checks do not know the steps of `dismantle`.
        run.net.on_event = lambda *_: None


def _sharing(seed, polling):
    with _after_every_input(polling):
        result = runner.run(generate(seed))
    assert not result.violation, result.violation


def _job_world(kind):
    def play(seed, polling):
        with _after_every_input(polling):
            kind(seed).run()

    return play


KINDS = {
    "master": _master,
    "sharing": _sharing,
    "jobs": _job_world(Scenario),
    "planned": _job_world(PlannedScenario),
    "pipelines": _job_world(PipelineScenario),
    "releases": _job_world(History),
    "submissions": _job_world(test_submissions.Scenario),
}


def play(kind, seed, max_rounds):
    """Play one history with its own checks, and return the reader."""
    rng = random.Random(seed)
    try:
        with Reader(seed, is_large=rng.random() < 0.5) as reader:
            polling = _Polling(reader, rng.randint(max_rounds // 4, max_rounds))
            with suppress(_Enough):
                KINDS[kind](seed, polling)
            polling.dismantle(rng)
    except Exception as error:
        command = f"python -m {__spec__.name} {kind} {seed} {seed + 1} --rounds {max_rounds}"
        error.add_note(f"To repeat it, run: {command}")
        raise
    return reader


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=KINDS)
    parser.add_argument("first", type=int)
    parser.add_argument("end", type=int)
    parser.add_argument("--rounds", type=int, default=300, help="the most rounds per history")
    args = parser.parse_args()
    places, failed, rounds = set(), 0, 0
    for seed in range(args.first, args.end):
        try:
            rounds += play(args.kind, seed, args.rounds).rounds
        except Exception as error:
            failed += 1
            last = traceback.extract_tb(error.__traceback__)[-1]
            place = last.filename, last.lineno, str(error)[-200:] if last.name == "_sharing" else ""
            text = f"{error!r:.100}\n" if place in places else traceback.format_exc(limit=-8)
            places.add(place)
            sys.stdout.write(f"seed {seed}: {text}")
            sys.stdout.flush()
    sys.stdout.write(f"{failed} of {args.end - args.first} histories failed; {rounds} rounds\n")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
