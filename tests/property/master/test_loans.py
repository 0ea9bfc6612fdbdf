"""Random pauses, kills, reports and re-registrations keep the master's records consistent."""

import itertools
import random

import pytest

from master.core.state.cluster import Options
from mesos_py.allocation import Grant
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from tests.kit.master.scripted import ScriptedWorld

pytestmark = pytest.mark.long

CPUS = 6


class Run:
    """One agent and one framework. `tasks` is the agent's own record."""

    def __init__(self, seed):
        self.rng, self.numbers = random.Random(seed), itertools.count()
        self.world = ScriptedWorld(Options(agent_ping_s=1e9))
        self.agent = self.world.agent(resources=f"cpus:{CPUS};mem:100000")
        self.framework = self.world.framework(failover_timeout=1e9)
        self.tasks, self.commands = {}, []

    def offer(self):
        free = self.world.cluster.ledger.free(self.agent.id).scalar("cpus")
        if not free:
            return
        text = f"cpus:{self.rng.randint(1, int(free))};mem:1"
        self.world.script.grants.append(
            Grant(self.framework.id, "*", self.agent.id, Resources.parse(text))
        )
        self.world.cluster.request_allocation(self.world.clock.now())
        offers = self.framework.offers()
        if offers and self.rng.random() < 0.7:
            task = self.world.task(name := f"t{next(self.numbers)}", text=text)
            UnitLabels(pausable=self.rng.random() < 0.8).add_to(task)
            self.framework.launch(offers[-1], task)
            self.agent.report(name, TASK_RUNNING, self.framework)
            self.tasks[name] = self.agent.task(
                name, self.framework, TASK_RUNNING, text, labels=task.labels
            )

    def pause(self):
        seconds = self.rng.choice([None, 1, 60, 600])
        self.world.pause(self.framework, self.agent, self.some_task(), seconds)

    def answer(self):
        self.commands += self.agent.pauses()
        if self.commands:
            command = self.commands.pop(0)
            if (task := self.tasks.get(command.task_id.value)) is not None:
                task.pause.paused = command.seconds > 0
                task.pause.left_seconds = command.seconds

    def kill(self):
        self.framework.kill(self.some_task())

    def finish(self):
        if self.tasks.pop(name := self.some_task(), None) is not None:
            self.agent.report(name, TASK_FINISHED, self.framework)

    def wait(self):
        self.world.advance(self.rng.choice([0.5, 30, 700]))

    def reconnect(self):
        self.agent.disconnect()
        self.commands.clear()
        self.rng.choice([self.pause, self.kill, self.wait])()
        events = self.agent.register(list(self.tasks.values()))
        assert events[0].type == agent_pb2.Event.REGISTERED
        self.commands += [each.pause_task for each in events if each.HasField("pause_task")]

    def some_task(self):
        return self.rng.choice([*self.tasks] or ["none"])


@pytest.mark.parametrize("seed", range(20))
def test_ledger_stays_consistent_and_ends_with_all_cpus_free(seed):
    run = Run(seed)
    steps = [run.offer, run.pause, run.answer] * 3 + [run.kill, run.finish, run.wait, run.reconnect]
    for _ in range(200):
        run.rng.choice(steps)()
        run.world.check()
    while run.tasks:
        run.finish()
    ledger = run.world.cluster.ledger
    assert (ledger.unallocated(run.agent.id).scalar("cpus"), ledger.loans()) == (CPUS, {})
    assert run.world.cluster.counters["pauses/begun"] > 0
