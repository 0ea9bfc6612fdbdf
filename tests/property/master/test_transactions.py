"""Offers, commits, preemption and faults in random order, on the master's core."""

import random
from collections import Counter

import pytest
from hypothesis import settings

from master.core.state.cluster import Options
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, TASK_RUNNING
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import CommitResult
from mesos_py.v1.scheduler_pb2 import Event
from tests.kit.master.core import World
from tests.kit.master.transactions import SharedFramework, reasons, snapshot

pytestmark = pytest.mark.long

SIZE = "cpus:4;mem:400;ports:[1-3]"
LIMIT = 5000


class Run:
    """One history. The agents keep their own account of what runs, independent of the ledger."""

    def __init__(self, seed, seen):
        self.rng = random.Random(seed)
        self.seen = seen
        # Without pings, only the history disconnects agents.
        self.world = World(Options(agent_ping_s=1e9))
        self.c = self.world.cluster
        now = self.world.clock.now()
        self.world.core.set_policy("limited", RolePolicy(limit={"cpus": LIMIT}), now)
        if seed % 2:
            self.world.core.set_policy("owed", RolePolicy(guarantee={"cpus": 2000}), now)
        self.agents = [self.world.agent(resources=SIZE) for _ in range(3)]
        self.running = {agent: {} for agent in self.agents}
        self.dying = []
        roles = ("limited", "owed", "free")
        self.shared = [SharedFramework(self.world, role=r, failover_timeout=1e6) for r in roles]
        self.offered = self.world.framework(role=self.rng.choice(roles))
        self.offers = []
        self.sent = []
        self.launched = Counter()
        self.count = 0

    def shape(self):
        rng = self.rng
        port = f";ports:[{(n := rng.randint(1, 3))}-{n}]" if rng.random() < 0.2 else ""
        return f"cpus:{rng.choice((0.5, 1, 1, 2, 3))};mem:{rng.choice((10, 100, 200))}{port}"

    def name(self):
        self.count += 1
        return f"task{self.count}"

    def commit(self):
        rng = self.rng
        f = rng.choice(self.shared)
        view = f.replica.view()
        versions = view is not None and rng.random() < 0.3
        claims = []
        for _ in range(rng.randint(1, 4)):
            agent = rng.choice(self.agents)
            known = versions and agent.id in view.agents
            version = view.agents[agent.id].version if known else None
            claims.append(f.claim(self.name(), agent, self.shape(), version))
        message = f.message(
            *claims,
            gang=rng.random() < 0.4,
            precedence=rng.choice((-1, 0, 0, 1, 2)),
            preempt=rng.random() < 0.5,
        )
        self.world.advance(0)
        before, revoking = snapshot(self.world), set(self.c.revocations.by_name)
        earmarked = self.c.counters["revocations/planned"], self.c.counters["offers_rescinded"]
        result = f.send(message)
        self.sent.append((f, message))
        self.seen[CommitResult.Outcome.Name(result.outcome)] += 1
        if result.outcome == CommitResult.REJECTED:
            assert earmarked == (
                self.c.counters["revocations/planned"],
                self.c.counters["offers_rescinded"],
            )
            assert snapshot(self.world) == before
        for name in self.c.revocations.by_name.keys() - revoking:
            plan = self.c.revocations.by_name[name].plan
            for task_id in plan.task_ids:
                assert message.preempt
                assert (
                    self.c.frameworks[plan.framework_id].tasks[task_id].precedence
                    < message.precedence
                )

    def repeat(self):
        if self.sent:
            f, message = self.rng.choice(self.sent)
            self.world.advance(0)
            before = snapshot(self.world)
            assert f.send(message).duplicate
            assert snapshot(self.world) == before

    def answer_offer(self):
        for event in self.offered.take():
            self.offers += event.offers.offers if event.type == Event.OFFERS else ()
        if self.offers:
            offer = self.offers.pop(self.rng.randrange(len(self.offers)))
            if self.rng.random() < 0.5:
                self.offered.decline(offer, refuse_s=self.rng.choice((0, 3)))
            else:
                self.offered.launch(
                    offer, self.world.task(self.name(), text=self.shape()), refuse_s=2
                )

    def end_task(self, key=None):
        if key is None:
            keys = [(a, k) for a in self.agents for k in self.running[a]]
            key = self.dying.pop() if self.dying else self.rng.choice(keys) if keys else None
        if key is not None and key[1] in self.running[key[0]] and self.connected(key[0]):
            agent, (framework_id, task_id) = key
            del self.running[agent][framework_id, task_id]
            agent.report(task_id, self.rng.choice((TASK_FINISHED, TASK_KILLED)), framework_id)

    def connected(self, agent):
        return agent.link in self.c.agent_of_link

    def kill(self):
        if self.sent:
            f, message = self.sent[-1]
            f.kill(self.rng.choice(message.claims).task.task_id.value)

    def toggle_agent(self):
        agent = self.rng.choice(self.agents)
        if self.connected(agent) and self.rng.random() < 0.5:
            agent.disconnect()
        else:
            self.register(agent)

    def register(self, agent):
        infos = [f.info for f in (*self.shared, self.offered)]
        events = agent.register(list(self.running[agent].values()), frameworks=infos)
        self.world.stored()
        self.obey(agent, events)

    def reconnect(self):
        f = self.rng.choice(self.shared)
        f.receive()
        f.disconnect()
        f.connect()

    def watch(self):
        self.rng.choice(self.shared).receive()

    def wait(self):
        self.world.advance(self.rng.choice((0.01, 0.06, 0.5, 2, 6)))
        self.world.stored()
        for agent in self.agents:
            if not self.connected(agent) and self.rng.random() < 0.3:
                self.register(agent)

    def obey(self, agent, events):
        for event in events:
            if event.type == agent_pb2.Event.KILL_TASK:
                kill = event.kill_task
                self.dying.append((agent, (kill.framework_id.value, kill.task_id.value)))
            for info in event.run_tasks.tasks:
                framework = event.run_tasks.framework_info
                self.launched[info.task_id.value] += 1
                self.running[agent][framework.id.value, info.task_id.value] = pb.Task(
                    task_id=info.task_id,
                    framework_id=framework.id,
                    agent_id=info.agent_id,
                    state=TASK_RUNNING,
                    resources=info.resources,
                    labels=info.labels,
                    allocation_role=framework.role,
                )

    def check(self):
        self.world.check()
        for agent in self.agents:
            self.obey(agent, agent.take())
            left = Resources.parse(SIZE)
            for task in self.running[agent].values():
                left -= Resources.from_proto("task", task.resources)  # raises if overcommitted
        if not self.c.counters["agents_unreachable"]:
            assert self.c.ledger.held_under("limited").get("cpus", 0) <= LIMIT

    def play(self, steps):
        actions = [self.commit] * 6 + [self.end_task, self.wait, self.answer_offer] * 4
        actions += [self.watch] * 3 + [self.repeat, self.kill, self.toggle_agent, self.reconnect]
        for _ in range(steps):
            self.rng.choice(actions)()
            self.check()
        self.finish()

    def finish(self):
        self.world.advance(60)
        self.check()
        assert not self.c.transactions.earmarks
        for f, message in self.sent:
            result = f.send(message)
            self.seen.update(reasons(result).values())
            ids = [claim.task.task_id.value for claim in message.claims]
            assert [self.launched[each] for each in ids] == [
                int(each not in reasons(result)) for each in ids
            ]
            assert result.launched == len(ids) - len(result.rejections)
            assert not message.gang or result.outcome != CommitResult.PARTIAL
        ledger = self.c.ledger
        for f in self.shared:
            view = {a.id: (a.free, a.version, a.inactive) for a in f.view()}
            assert view == {
                a.agent_id: (
                    ledger.unallocated(a.agent_id),
                    ledger.version(a.agent_id),
                    a.why_inactive,
                )
                for a in self.c.agents.values()
                if ledger.has(a.agent_id)
            }
        self.seen["preempted"] += self.c.counters["tasks_preempted"]


def test_interleaved_offers_and_shared_state_commits_keep_the_invariants():
    seen = Counter()
    for seed in range(settings().max_examples):
        try:
            Run(seed, seen).play(200)
        except Exception as error:
            raise AssertionError(f"seed {seed}") from error
    expected = "COMMITTED PARTIAL PENDING REJECTED preempted"
    expected += " VERSION RESOURCES LIMIT GUARANTEE GANG WITHDRAWN"
    assert [name for name in expected.split() if not seen[name]] == []


def lone_world():
    world = World()
    agents = [world.agent(resources=SIZE) for _ in range(3)]
    return world, agents, SharedFramework(world), SharedFramework(world)


@pytest.mark.parametrize("versions", [False, True])
def test_sole_shared_state_scheduler_gets_no_commit_conflicts_even_with_a_stale_view(versions):
    rng = random.Random(1)
    _, agents, f, _ = lone_world()
    f.view()
    running = []
    for number in range(10 * settings().max_examples):
        if running and rng.random() < 0.5:
            agent, name = running.pop(rng.randrange(len(running)))
            agent.report(name, TASK_FINISHED, f)
        view = f.view() if rng.random() < 0.3 else f.replica.view()
        agent = rng.choice(agents)
        row = view.agents[agent.id]
        if row.free.scalar("cpus"):
            assert f.commit(
                f.claim(str(number), agent, version=row.version if versions else None)
            ).launched
            running.append((agent, str(number)))


def test_incremental_commit_accepts_each_task_that_fits_and_version_checks_only_reject_more():
    for seed in range(settings().max_examples):
        rejected = {}
        for versions in (False, True):
            rng = random.Random(seed)
            _, agents, f, rival = lone_world()
            view = f.view()
            free, seen = dict.fromkeys(agents, 4), dict.fromkeys(agents, 4)
            for number in range(3):
                agent, cpus = rng.choice(agents), rng.randint(1, 3)
                free[agent] -= (
                    cpus * rival.commit(rival.claim(str(number), agent, f"cpus:{cpus}")).launched
                )
            claims, expected = [], set()
            for number in range(8):
                agent, cpus = rng.choice(agents), rng.randint(1, 2)
                if seen[agent] >= cpus:
                    seen[agent] -= cpus
                    version = view.agents[agent.id].version if versions else None
                    claims.append(f.claim(str(number), agent, f"cpus:{cpus}", version))
                    if free[agent] >= cpus:
                        free[agent] -= cpus
                    else:
                        expected.add(str(number))
            rejected[versions] = set(reasons(f.commit(*claims)))
        assert rejected[False] == expected
        assert rejected[False] <= rejected[True]
