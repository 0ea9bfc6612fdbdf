"""The real master core in virtual time, with a simulated operator and registry."""

import itertools
import math
from collections import deque

from master.core import explain
from master.core.agents import draining
from master.core.master import Master
from master.core.roles import plans, policies
from master.core.state.cluster import Options
from master.plans import checks, parser
from master.plans.problems import raise_first
from master.simulator.cluster import NEVER_S, allocator_factory
from mesos_py.allocation import AllocatorOptions
from mesos_py.base.clock import Now
from mesos_py.base.ids import MasterIds
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.plan_pb2 import Revision
from tests.kit.sharing import sizes
from tests.kit.sharing.agents import ModelAgent
from tests.kit.sharing.plan_file import plan_file

# The default flags, without heartbeats and pings, which would only add events.
_OPTIONS = Options(durable=True, heartbeat_s=NEVER_S, agent_ping_s=NEVER_S)
_START_WALL_S = 1.8e9
_MAX_TICKS_AT_ONCE = 1000


class Cluster:
    """The leading master's core and its peers. It is also the core's outbox.

    Attributes:
        launching: The tasks that schedulers have sent and no agent has received yet, by ID.
    """

    def __init__(self, books, loop, **allocator_options):
        self.books, self.loop = books, loop
        self.agents, self.schedulers, self.launching = {}, {}, {}
        self._allocator_options = AllocatorOptions(seed=books.scenario.seed, **allocator_options)
        self._numbers = itertools.count(1)
        self._records = {}
        self._peers = {}
        # The core must not be called while it runs, so its output waits here.
        self._deliveries = deque()
        self._delivering = False
        self._tick_s = math.inf
        self._last_tick = (0.0, 0)
        self._elect(0)

    def _elect(self, epoch):
        name = self.books.scenario.allocator.removeprefix("no-")
        allocator = allocator_factory(name)(self._allocator_options)
        ids = MasterIds(f"m{epoch}", self.uuid)
        self.core = Master(_OPTIONS, pb.MasterInfo(id=f"m{epoch}"), ids, self, allocator, epoch)
        self.core.recover(dict(self._records), self.now())
        plans.restore(self.core.cluster, parser.load, self.now())
        self._deliver()

    def now(self):
        return Now(self.loop.now_s, _START_WALL_S + self.loop.now_s)

    def uuid(self):
        return next(self._numbers).to_bytes(16, "big")

    def after(self, delay_s, callback):
        self.loop.after(delay_s, lambda _: callback(), None)

    def run_for(self, seconds):
        until_s = self.loop.now_s + seconds
        self.loop.run(until_s)
        self.loop.now_s = until_s

    def connect(self, peer):
        """Open a stream for an agent or a scheduler, and return its link."""
        link = next(self._numbers)
        self._peers[link] = peer
        return link

    def framework_call(self, link, call):
        self.core.framework_call(link, call, self.now())
        self._deliver()

    def agent_call(self, link, call):
        self.core.agent_call(link, call, self.now())
        self._deliver()

    def _deliver(self):
        if self._delivering:
            return
        self._delivering = True
        while self._deliveries:
            receiver, *arguments = self._deliveries.popleft()
            receiver(*arguments)
        self._delivering = False
        due_s = self.core.next_deadline_s()
        if due_s is not None and due_s < self._tick_s:
            self._tick_s = max(due_s, self.loop.now_s)
            self.loop.at(self._tick_s, self._tick, None)

    def _tick(self, _):
        now_s = self.loop.now_s
        if self._tick_s > now_s:
            return
        last_s, count = self._last_tick
        assert count < _MAX_TICKS_AT_ONCE, "the master's deadlines never advance"
        self._last_tick = now_s, count + 1 if now_s == last_s else 0
        self._tick_s = math.inf
        self.core.tick(self.now())
        self._deliver()

    # --- Operator ------------------------------------------------------------------------------

    def add_agent(self, agent):
        self.books.add_agent(agent)
        self.books.changed(f"{agent.host} joins")
        self.agents[agent.host] = ModelAgent(self, agent)
        self.agents[agent.host].register()

    def set_policies(self, wanted):
        """Put role policies in force. With a plan, most settings become part of it."""
        books, changes = self.books, []
        books.policies = {each.role: each for each in wanted}
        books.changed("policies are set")
        for each in wanted:
            policy = pb.RolePolicy(priority=each.priority, agents=each.dedicated)
            if books.plan is None:
                policy.weight = each.weight
                for name, value in sizes.named(each.guarantee).items():
                    policy.guarantees[name].value = value
                for name, value in sizes.named(each.limit).items():
                    policy.limits[name].value = value
            changes.append(policies.Change(each.role, policy))
        self.core.update_roles(changes, self.now(), lambda: None, force=True)
        self._deliver()
        if books.plan is not None:
            text = plan_file(books.plan, wanted)
            checked = checks.check_text(text, self.now().wall_s)
            raise_first(checked.problems)
            revision = Revision(text=text)
            plans.apply(self.core.cluster, checked.plan, revision, lambda: None, self.now())
            self._deliver()

    def drain(self, host):
        self.books.inactive.add(host)
        self.books.changed(f"{host} is drained")
        agent_id = self.agents[host].id
        draining.drain(self.core.cluster, agent_id, pb.DrainConfig(), lambda _: None, self.now())
        self._deliver()

    def reactivate(self, host):
        self.books.inactive.remove(host)
        self.books.changed(f"{host} is reactivated")
        self.agents[host].draining = False
        draining.reactivate(self.core.cluster, self.agents[host].id, lambda _: None, self.now())
        self._deliver()

    def fail_over(self):
        """Replace the master. Schedulers reconnect first, so that they miss no status update."""
        self.books.recovering, self.books.failed_over_s = True, self.loop.now_s
        self.books.changed("the master fails over")
        for peer in self._peers.values():
            peer.link = None
        self._peers.clear()
        self._elect(self.core.cluster.epoch + 1)
        for scheduler in self.schedulers.values():
            self.after(0.5, scheduler.subscribe)
        for number, agent in enumerate(self.agents.values()):
            self.after(1 + 0.25 * number, agent.register)
        self.after(1 + 0.25 * len(self.agents), self._recovered)

    def _recovered(self):
        self.books.recovering = False
        self.books.changed("all agents have re-registered")

    def explain(self, name):
        """Return the findings of `mesos-py explain` for a framework."""
        state = self.core.cluster
        framework = state.frameworks[self.books.framework_ids[name]]
        return explain.findings(state, framework, self.now())

    # --- Outbox of the core --------------------------------------------------------------------

    def to_framework(self, link, event):
        self._deliveries.append((self._peers[link].receive, event))

    to_agent = to_framework

    def store(self, number, changes):
        for key, value in changes.items():
            if value is None:
                self._records.pop(key, None)
            else:
                self._records[key] = value
        self._deliveries.append((self.core.stored, number, self.now()))

    def close(self, link, reason):
        assert self._peers[link].link is None, f"the master closed a stream: {reason}"

    def newer_epoch(self, epoch):
        raise AssertionError(f"an agent reported epoch {epoch}")

    def dropped(self, reason, **ids):
        self.books.log(f"the master dropped an input: {reason} {ids}")
        assert "fail" not in reason, f"{reason}: {ids}"
