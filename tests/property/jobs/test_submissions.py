"""Random requests, crashes and failovers, with records checked against the agents' processes."""

import contextlib
import random
from collections import Counter

import pytest

from frameworks.jobs.client.submissions import _whole_rows
from frameworks.jobs.core.state import state
from frameworks.jobs.core.submissions.conditions import OUTCOMES
from frameworks.jobs.core.submissions.progress import ENDED
from mesos_py.errors import Conflict
from tests.kit.job_world.submissions import SubmissionWorld

pytestmark = pytest.mark.long


class Scenario:
    def __init__(self, seed):
        self.random, self.world = random.Random(seed), SubmissionWorld(2, 2, seed=seed)
        self.counts, self.after, self.gangs = {}, {}, set()
        # By number and index: the requeues, and the state in which the index was seen to end.
        self.requeues, self.ended = Counter(), {}

    def run(self):
        self.submit()
        steps = [self.submit, self.act, self.crash, self.world.fail_over]
        for step in self.random.choices(steps, [4, 6, 2, 0.5], k=40):
            step()
            self.world.run_for(self.random.choice([0, 0.003, 0.1, 2, 6]))
            self.check()

    def submit(self):
        pick = self.random.choice
        fields = pick([{}, {}, {"gang": True}, {"parallel": 1}, {"max_failures": 2}])
        extra = pick([{}, {"ports": 2}, {"pipe": True, "health": {"command": "up"}}])
        limits = pick([{}, {}, {"attach": {}}, {"attach": {"lease": "9s"}}, {"cancel_after": "9s"}])
        instances = pick([1, 2] if "gang" in fields else [1, 3, 6])
        after = []
        if self.counts and pick([0, 0, 1]):
            parent = pick(list(self.counts))
            after = [{"number": parent, "outcome": pick(list(OUTCOMES)), "index": pick([None, 0])}]
        number = self.world.submit(
            f"run_s={pick([0.2, 3, 8])} code={pick([0, 0, 1])} stop_s={pick([0.1, 2])}",
            {"credential": True, "secrets": {"files": {"f": pick("AB") * 400}}, **limits},
            after,
            instances=instances,
            secret_files={"f": "f"},
            delete_after=pick(["1s", "100s"]),
            **fields,
            **extra,
        )
        assert number == 1 + sum(self.counts.values())
        self.counts[number], self.after[number] = 1 if "gang" in fields else instances, after
        self.gangs |= {number} if "gang" in fields else set()

    def act(self):
        number = self.random.choice(list(self.counts)[-5:])
        count = self.counts[number]
        chosen = self.random.sample(range(count), self.random.randint(1, count))
        indices = ",".join(map(str, chosen))
        if self.random.random() < 0.4:
            self.world.act(number, "cancel", indices=indices)
            states = self.world.column(number, "state")
            assert {states[index] for index in chosen} <= {"stopping", *ENDED}
            return
        with contextlib.suppress(Conflict):
            self.world.act(number, "requeue", indices=indices, failed=self.random.random() < 0.3)
            for index in chosen:
                self.requeues[number, index] += 1
                self.ended.pop((number, index), None)

    def crash(self):
        self.world.shell.crash_at = self.world.shell.effects + self.random.randrange(6)

    def check_deltas(self):
        whole = self.world._peek("/submissions")["submissions"]
        deltas = self.world._peek("/submissions", delta="true")["submissions"]
        assert list(_whole_rows(deltas)) == whole

    def check(self):
        self.check_deltas()
        for number in self.counts:
            for index, found in enumerate(self.world.column(number, "state")):
                tasks = [each for each in self.world.tasks_of(number) if each.index == index]
                assert self.ended.get((number, index), found) == found
                assert sum(each.alive for each in tasks) <= (found not in ENDED)
                whole = [each for each in tasks if not each.signals]
                assert number in self.gangs or len(whole) <= 1 + self.requeues[number, index]
                if found in ENDED:
                    self.ended[number, index] = found
                if found in ("succeeded", "failed"):
                    assert (tasks[-1].wait_status == 0) == (found == "succeeded")

    def check_end(self, number):
        found, states = self.world.finish(number), set(self.world.column(number, "state"))
        assert states <= set(ENDED)
        assert found in states
        assert (found == "succeeded") == (states == {"succeeded"})
        for each in self.after[number] if self.world.tasks_of(number) else ():
            parent = each["number"]
            if not any(self.requeues[parent, index] for index in range(self.counts[parent])):
                view = self.world.get(parent)
                view = view if each["index"] is None else view["records"][0]
                assert view["state"] in OUTCOMES[each["outcome"]]


@pytest.mark.parametrize(
    "seed", [*range(20), *(pytest.param(n, marks=pytest.mark.extended) for n in range(20, 300))]
)
def test_records_match_what_ran_and_nothing_is_left_behind(seed, monkeypatch):
    monkeypatch.setattr(state, "SHAPE_WIDTH", 2)
    monkeypatch.setattr(state, "FRAMEWORK_WIDTH", 3)
    scenario = Scenario(seed)
    world = scenario.world
    scenario.run()
    for number in scenario.counts:
        scenario.check_end(number)
    world.run_for(120)
    scenario.check()
    s = world.shell.core.state
    assert (s.jobs, s.ledger.active.total, s.ended.total, s.ledger.waiters) == ({}, 0, 0, {})
    assert world.stored("file") == world.stored("token") == []
