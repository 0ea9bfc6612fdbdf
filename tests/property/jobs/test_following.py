"""However seldom the client of an attached run polls, it follows every task that ran."""

import contextlib
import random

import pytest

from frameworks.jobs.cli.run.tracker import Follow, GiveUp
from frameworks.jobs.core.api.submissions import following
from mesos_py.errors import Conflict
from tests.kit.job_world.following import Follower
from tests.kit.job_world.submissions import SubmissionWorld

pytestmark = pytest.mark.long

GANGS = (False, False, True, {"independent": True})


class History:
    def __init__(self, seed):
        self.random, self.world = random.Random(seed), SubmissionWorld(3, 2, seed=seed)
        pick = self.random.choice
        instances, gang = pick([1, 3, 4]), pick(GANGS)
        fields = {"instances": instances, "gang": gang, "retries": 3, "ports": pick([0, 1])}
        fields |= pick([{}, {"replace_after": "5s"}])
        command = f"run_s={pick([3, 20, 60])} code={pick([0, 0, 1])} stop_s={pick([0.1, 3])}"
        number = self.world.submit(command, {"attach": {}}, **fields)
        # One client polls after each step, one sometimes, and one only at the end.
        self.followers = {
            Follower(self.world, number, "work", instances, is_together=gang is True): chance
            for chance in (1, 0.3, 0)
        }
        self.number = number

    def run(self):
        world = self.world
        weights = {self.fail: 3, self.cut_or_heal: 2, self.crash: 2, self.requeue: 1}
        weights |= {self.reboot: 0.5, world.fail_over: 0.5, self.cancel: 0.1}
        for step in self.random.choices(list(weights), list(weights.values()), k=15):
            step()
            world.run_for(self.random.choice([0, 0.003, 0.1, 2, 6, 30]))
            for follower, chance in self.followers.items():
                if self.random.random() < chance:
                    follower.poll()
        for host in world.hosts.values():
            host.heal()
        return {follower.finish() for follower in self.followers}

    def host(self):
        return self.random.choice(list(self.world.hosts.values()))

    def fail(self):
        if started := [each for each in self.world.alive() if each.started_s]:
            self.random.choice(started).exit(1)

    def cut_or_heal(self):
        host = self.host()
        (host.heal if host.partitioned else host.partition)()

    def reboot(self):
        self.host().reboot()

    def crash(self):
        self.world.shell.crash_at = self.world.shell.effects + self.random.randrange(6)

    def requeue(self):
        # The client of a run that has ended is gone.
        if self.world.get(self.number)["state"] == "running":
            with contextlib.suppress(Conflict):
                self.world.act(self.number, "requeue", indices="0")

    def cancel(self):
        self.world.act(self.number, "cancel")

    def check(self, follower):
        tracker, processes = follower.tracker, self.world.processes
        reply = follower.read(**{"from": "0"})
        endings = list(self.world.shell.core.state.ledger.all[self.number].endings.values())
        ended = [reply["task_prefix"] + each.task for each in endings]
        assert (len(set(ended)), tracker.position) == (len(ended), len(ended))
        assert (tracker.live, tracker.has_gaps) == ([], False)

        # `Copies.follow` ignores a task that it already follows.
        actions = [each for each in follower.actions if isinstance(each, Follow)]
        followed = list(dict.fromkeys(each.task.task_id for each in actions))
        lost = {e.task.task_id for e in follower.actions if isinstance(e, GiveUp)}
        assert not any(map(tracker.is_live, followed))
        # Nobody can know that a task has started on an agent that was cut off at that moment.
        started = {task_id for task_id, each in processes.items() if each.started_s}
        assert started - lost <= set(followed)
        assert {each.task.task_id for each in actions if each.has_output} <= started
        for index in range(tracker.instances):
            launched = [e.task_id for e in processes.values() if e.index == index]
            own = [each for each in followed if each in launched]
            assert own == [each for each in launched if each in followed]
        return {each.kind for each in endings}


@pytest.mark.parametrize(
    "first", [0, *(pytest.param(n, marks=pytest.mark.extended) for n in range(25, 500, 25))]
)
def test_every_task_that_ran_is_followed_in_the_order_of_its_attempts(first, monkeypatch):
    monkeypatch.setattr(following, "_PAGE_ENDINGS", 3)
    kinds = set()
    for seed in range(first, first + 25):
        try:
            history = History(seed)
            assert len(history.run()) == 1
            for follower in history.followers:
                kinds |= history.check(follower)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
    assert kinds >= {"exit", "stopped", "lost"}
