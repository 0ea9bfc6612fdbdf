"""A scenario's cluster, with a simulated operator."""

from master.core import explain
from master.core.agents import draining
from master.core.roles import policies
from master.core.state.cluster import Options
from master.simulator.cluster import NEVER_S, allocator_factory
from mesos_py.allocation import AllocatorOptions
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.virtual import VirtualMaster
from tests.kit.sharing import sizes
from tests.kit.sharing.agents import ModelAgent
from tests.kit.sharing.plan_file import plan_file

# The default flags, without heartbeats and pings, which would only add events.
_OPTIONS = Options(durable=True, heartbeat_s=NEVER_S, agent_ping_s=NEVER_S)


class Cluster(VirtualMaster):
    """The leading master's core and its peers.

    Attributes:
        launching: The tasks that schedulers have sent and no agent has received yet, by ID.
    """

    def __init__(self, books, loop, **allocator_options):
        self.books = books
        self.agents, self.schedulers, self.launching = {}, {}, {}
        factory = allocator_factory(books.scenario.allocator.removeprefix("no-"))
        options = AllocatorOptions(seed=books.scenario.seed, **allocator_options)
        super().__init__(loop, _OPTIONS, lambda: factory(options))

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
            self.apply_plan(plan_file(books.plan, wanted))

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

    def close(self, link, reason):
        assert self._peers[link].link is None, f"the master closed a stream: {reason}"

    def dropped(self, reason, **ids):
        self.books.log(f"the master dropped an input: {reason} {ids}")
        assert "fail" not in reason, f"{reason}: {ids}"
