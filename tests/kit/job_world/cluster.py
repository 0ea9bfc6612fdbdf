"""A master and its agents in virtual time, with an operator's actions."""

import functools
import math
import random

from master.core import service_addresses
from master.core.agents import decommission, draining, maintenance
from master.core.roles import policies
from master.core.state.cluster import Options
from master.simulator.cluster import NEVER_S, allocator_factory
from master.simulator.events import EventLoop
from mesos_py.allocation import AllocatorOptions
from mesos_py.v1 import maintenance_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.job_world.hosts import Host
from tests.kit.master import operators, reserving
from tests.kit.master.virtual import START_WALL_S, VirtualMaster

AGENT_TIMEOUT_S = 20


class Cluster(VirtualMaster):
    """Everything but the job scheduler.

    Attributes:
        processes: Every process that an agent has launched, by task ID.
        missing_uris: The URIs that agents fail to fetch.
    """

    # The agents' `service_forwarding`. Without it, `endpoint()` returns one instance.
    forwarding = ""

    def __init__(
        self,
        seed=0,
        allocator="drf",
        latency_s=0.002,
        start_wall_s=START_WALL_S,
        fair_share_wait_s=math.inf,
        **options,
    ):
        allocation = AllocatorOptions(seed=seed, fair_share_wait_s=fair_share_wait_s)
        self.random, self.latency_s = random.Random(seed), latency_s
        self.hosts, self.processes = {}, {}
        self.missing_uris = set()
        # The IDs of the tasks whose outputs no agent can fetch, for good and for now.
        self.lost_outputs, self.away_outputs = set(), set()
        self.timeline = []
        super().__init__(
            EventLoop(),
            Options(durable=True, agent_ping_s=NEVER_S, agent_timeout_s=AGENT_TIMEOUT_S, **options),
            lambda: allocator_factory(allocator)(allocation),
            start_wall_s,
        )

    @property
    def now_s(self):
        return self.loop.now_s

    def log(self, text):
        self.timeline.append(f"{self.now_s:9.3f} {text}")

    def launched(self, process):
        self.log(f"{process} is launched")
        self.processes[process.task_id] = process

    def add_host(self, cpus=4, extra="", ports="31000-31099", **attributes):
        """Register an agent. The hosts are named h0, h1 and so on."""
        name = f"h{len(self.hosts)}"
        resources = f"cpus:{cpus};mem:{1024 * cpus};disk:1000;ports:[{ports}];{extra}"
        host = self.hosts[name] = Host(self, name, resources.rstrip(";"), attributes)
        host.register()
        self.run_for(3 * self.latency_s)
        return host

    def disconnect_agent(self, link):
        self.core.agent_disconnected(link, self.now())
        self._deliver()

    def fail_over(self):
        self.log("the master fails over")
        for link, peer in self._peers.items():
            if peer.link == link:
                peer.closed("the leader changed")
        self._peers.clear()
        self._elect(self.core.cluster.epoch + 1)

    # --- Operator --------------------------------------------------------------------------------

    def _operate(self, request, *arguments):
        request(self.core.cluster, *arguments, lambda _: None, self.now())
        self._deliver()

    def publish(self, update):
        service_addresses.publish(self.core.cluster, update, self.now())
        self._deliver()

    def drain(self, host, deadline_s=None, **config):
        self.log(f"{host.name} is drained with the deadline {deadline_s}")
        request = functools.partial(draining.drain, deadline_s=deadline_s)
        self._operate(request, host.id, pb.DrainConfig(**config))

    def is_drained(self, host):
        agent = self.core.cluster.agents.get(host.id)
        return agent is not None and agent.drain is not None and not agent.draining

    def reactivate(self, host):
        self.log(f"{host.name} is reactivated")
        self._operate(draining.reactivate, host.id)

    def mark_gone(self, host):
        self._operate(decommission.mark_gone, host.id)

    def schedule_maintenance(self, *hosts, in_s=300, duration_s=None):
        """Replace the maintenance schedule."""
        names, start_s = [host.name for host in hosts], self.now().wall_s + in_s
        self.log(f"maintenance is scheduled for {names}")
        window = operators.window(*names, start_s=start_s, duration_s=duration_s)
        schedule = maintenance_pb2.Schedule(windows=[window] if hosts else [])
        self._operate(maintenance.update_schedule, schedule)

    def set_role(self, role, limits=None, guarantees=None, **settings):
        policy = pb.RolePolicy(**settings)
        for amounts, field in ((limits, policy.limits), (guarantees, policy.guarantees)):
            for name, value in (amounts or {}).items():
                field[name].value = value
        self._operate(policies.update, [policies.Change(role, policy)], True)

    def create_volume(self, host, role, volume_id):
        stack = reserving.by(role)
        for operation in (
            reserving.reserve(reserving.amount(stack, disk=100)),
            reserving.create(reserving.volume(stack, 100, volume_id)),
        ):
            self.core.operate(host.id, operation, self.now())
            self._deliver()
            self.run_for(3 * self.latency_s)

    def teardown(self, framework_id):
        self.log(f"{framework_id} is torn down")
        self.core.teardown(framework_id, self.now())
        self._deliver()

    # --- Outbox of the core ----------------------------------------------------------------------

    def close(self, link, reason):
        peer = self._peers[link]
        self._deliveries.append((lambda: peer.link == link and peer.closed(reason),))

    def dropped(self, reason, **ids):
        self.log(f"the master dropped an input: {reason} {ids}")
        assert "fail" not in reason, f"{reason}: {ids}"
