"""The control loop that scales batch nodes to match the job queue.

Each round reads the jobs and nodes from the batch server and compares them with the known tasks, so
the next round corrects any missed or repeated action.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from frameworks.torque.backend import Backend, BatchError
from frameworks.torque.cluster import (
    NO_LIMIT,
    Cluster,
    build_task,
    node_name,
    offer_capacity,
    resources_for,
    to_size,
)
from frameworks.torque.core.demand import shortfalls
from frameworks.torque.core.feasibility import Bounds, infeasibility_reason
from frameworks.torque.core.planning import Capacity, Limits, Plan, PlannedNode, ends_within, plan
from frameworks.torque.core.records import NOTHING, Job, Node, Size, size_of
from frameworks.torque.options import TorqueOptions
from frameworks.torque.state_file import NodeEntry, WrapperState
from frameworks.torque.views import NodeView, View
from mesos_py import Need, Offer, Resources, Room, TaskStatus
from mesos_py.pools.core.demand import DemandReporter
from mesos_py.pools.core.pool import Member, Phase, Pool, held_needs
from mesos_py.scheduler.outcomes import describe_status, has_ended, is_fault
from mesos_py.scheduler.retry import Backoff
from mesos_py.telemetry import logs
from mesos_py.wait_reasons import main_reason

log = logs.get("torque")

# How long to hold offers, so that a job can collect several agents.
HOLD_S: Final = 3.0
# Filter duration for unusable offers. A new job shape revives them earlier.
REFUSE_S: Final = 10.0
# Size of a node started only for --min-nodes. With one node per agent, it fills the offer.
_MIN_NODE_CPUS: Final = 1
COMMENT_PREFIX: Final = "mesos-py: "
_NO_LIMIT: Final = Size(NO_LIMIT, NO_LIMIT)


@dataclass(frozen=True, slots=True)
class ClusterInfo:
    """Cluster information from the operator API that offers do not provide.

    Attributes:
        agents: The total size of each agent, or None if unknown.
        limit: The role's limit, or None if unknown or unlimited.
        findings: The master's explanation of the current allocation.
        reserved: The total that is reserved for the role.
    """

    agents: Sequence[Size] | None = None
    limit: Size | None = None
    findings: Sequence[str] = ()
    reserved: Size = NOTHING


class Engine:
    """The node autoscaler for one batch server. Not thread-safe.

    `now_s` arguments are monotonic time, and `wall_s` is wall-clock time.
    """

    def __init__(
        self,
        options: TorqueOptions,
        backend: Backend,
        state: WrapperState,
        cluster: Cluster,
        now_s: float,
    ) -> None:
        self._options = options
        self._backend = backend
        self._state = state
        self._cluster = cluster
        self._pool = Pool(options.rules(backend.one_per_agent))
        self._offers: dict[str, tuple[Offer, float]] = {}
        # The job shapes for which offers were requested, or None while offers are suppressed.
        self._wanted: frozenset[tuple[int, Size]] | None = None
        self._refused_until_s = 0.0
        self._down_since_s: dict[str, float] = {}
        self._restart_backoff = Backoff(first_s=1.0, cap_s=60.0)
        self._connected = False
        self._demand = DemandReporter(cluster.request_resources)
        self.cluster_info = ClusterInfo()
        self.view = View()
        for entry in state.nodes.values():
            member = Member(
                entry.name,
                entry.agent_id,
                entry.hostname,
                self._resources(entry.size),
                Phase.STARTING,
                now_s,
            )
            self._pool.adopt(member)

    @property
    def needs_cluster_info(self) -> bool:
        """Whether jobs are waiting, so that fresh `cluster_info` could explain why."""
        return self._connected and bool(self.view.waiting)

    @property
    def framework_id(self) -> str:
        """The framework id, or "" before the first subscription."""
        return self._state.framework_id

    # --- Master events ---------------------------------------------------------------------------

    def subscribed(self, framework_id: str) -> None:
        """Handle a subscription or resubscription: drop stale offers and reconcile tasks."""
        self._connected = True
        self._offers.clear()
        self._wanted = None
        self._cluster.set_needs_offers(False)
        if framework_id != self._state.framework_id:
            self._state.framework_id = framework_id
            self._state.save()
        # Implicit reconciliation finds tasks that are missing from the state file.
        self._cluster.reconcile_tasks()
        known = [(member.task_id, member.agent_id) for member in self._pool]
        self._cluster.reconcile_tasks(known, until_answered=True)

    def disconnected(self) -> None:
        self._connected = False
        self._offers.clear()

    def offered(self, offers: Iterable[Offer], now_s: float) -> None:
        """Hold the offers in which a waiting job's node fits, and decline the others."""
        held = False
        for offer in offers:
            self._pool.offered(offer.agent_id.value)
            if self._is_too_small(offer):
                # Held offers count towards our dominant share. Spare memory on busy agents would
                # rank us behind the other frameworks for every CPU that becomes free.
                self._cluster.decline_offers([offer], REFUSE_S)
            else:
                self._offers[offer.id.value], held = (offer, now_s), True
        multi_node = any(nodes > 1 for nodes, _ in self._wanted or ())
        if held and multi_node and now_s < self._refused_until_s:
            # Revive declined offers: a multi-node job may need them together with this one.
            self._refused_until_s = 0.0
            self._cluster.set_needs_offers(True)

    def _is_too_small(self, offer: Offer) -> bool:
        if self._wanted is None:
            return False  # The next round finds out whether a job needs it.
        # Only the size is used, so the time does not matter.
        capacity, overhead = offer_capacity(offer, 0.0), Size(0, self._backend.overhead_mb)
        return capacity is None or not any(
            capacity.size.contains(size + overhead) for _, size in self._wanted
        )

    def rescinded(self, offer_id: str) -> None:
        self._offers.pop(offer_id, None)

    def status(self, status: TaskStatus, now_s: float) -> None:
        """Apply a status update, which may be a duplicate, late or for an unknown task."""
        task_id = status.task_id.value
        if not has_ended(status):
            if task_id not in self._pool:
                log.warning("killing task that belongs to no known node", task=task_id)
                self._cluster.kill_task(task_id, status.agent_id.value or None)
            return
        member = self._pool.ended(task_id, now_s, fault=is_fault(status))
        if member is None:
            return
        expected = member.phase == Phase.ENDING
        log_exit = log.info if expected else log.warning
        log_exit("node exited", node=task_id, host=member.hostname, how=describe_status(status))
        self._down_since_s.pop(task_id, None)
        del self._state.nodes[task_id]
        self._state.save()

    # ---- Rounds --------------------------------------------------------------------

    def round(self, now_s: float, wall_s: float) -> None:
        if not self._ensure_server(now_s):
            return
        try:
            jobs, nodes = self._backend.jobs(), self._backend.nodes()
            self._sync_nodes(nodes, now_s)
            node_plan, infeasible = self._plan(jobs, nodes, now_s, wall_s)
            self._update_drains(nodes, node_plan, now_s, wall_s)
            self._start(node_plan.starts, now_s, wall_s)
            # Demand updates are rate-limited. If this update is deferred, the next round sends it.
            self._demand.update(lambda: self._needs(node_plan, now_s, wall_s), now_s)
            self._update_comments(jobs, infeasible)
            self._update_demand(node_plan, now_s)
            self._update_view(jobs, infeasible, node_plan, now_s)
        except BatchError as error:
            # The server may be busy or shutting down. Retry in the next round.
            log.warning("batch server request failed", why=error.message)
            self.view.problem = error.message

    def _ensure_server(self, now_s: float) -> bool:
        if self._backend.alive():
            return True
        if now_s < self._restart_backoff.until_s:
            return False
        log.warning("restarting batch server")
        # Back off even if the start succeeds, to avoid a tight crash loop.
        self._restart_backoff.failed(now_s)
        try:
            self._backend.start()
        except BatchError as error:
            log.error("failed to start batch server", why=error.message)
            self.view.problem = error.message
            return False
        return True

    def _sync_nodes(self, nodes: Sequence[Node], now_s: float) -> None:
        """Reconcile the server's node list with the known tasks."""
        known = {node.name: node for node in nodes}
        for node in nodes:
            if node.name not in self._pool:
                self._remove(node.name)
        for member in self._pool:
            seen = known.get(member.task_id)
            if seen is None or seen.state == "down":
                self._on_node_down(member, now_s)
                continue
            self._down_since_s.pop(member.task_id, None)
            if self._pool.mark_serving(member.task_id, now_s):
                log.info("node ready", node=member.task_id, host=member.hostname)
            self._pool.set_busy(member.task_id, seen.busy, now_s)
            if seen.state == "draining":
                self._pool.drain(member.task_id, now_s)
                if not seen.busy:
                    self._kill(member, now_s)
            elif member.phase == Phase.DRAINING:
                # A restarted server may have lost the drain state.
                self._backend.drain(member.task_id, "idle")
        for member in self._pool.overdue(now_s):
            log.warning("node start timed out", node=member.task_id, host=member.hostname)
            if self._pool.give_up(member.task_id, now_s):
                self._cluster.kill_task(member.task_id, member.agent_id)

    def _remove(self, name: str) -> None:
        try:
            self._backend.lose(name, "its task has ended")
        except BatchError as error:
            # A job is still completing on the node. Retry in the next round.
            log.debug("node cannot be removed yet", node=name, why=error.message)
        else:
            log.info("node removed", node=name)

    def _on_node_down(self, member: Member, now_s: float) -> None:
        """Kill a node's task once the server has listed it as down or missing for too long."""
        if member.phase not in (Phase.SERVING, Phase.DRAINING):
            return
        since_s = self._down_since_s.setdefault(member.task_id, now_s)
        if now_s - since_s >= self._options.start_s:
            log.warning("killing unresponsive node", node=member.task_id)
            self._kill(member, now_s)

    def _kill(self, member: Member, now_s: float) -> None:
        if self._pool.ending(member.task_id, now_s):
            self._cluster.kill_task(member.task_id, member.agent_id)

    # --- Planning --------------------------------------------------------------------------------

    def _plan(
        self, jobs: Sequence[Job], nodes: Sequence[Node], now_s: float, wall_s: float
    ) -> tuple[Plan, dict[str, str]]:
        """Return the node plan and the reason for each infeasible job, by job id."""
        waiting = [job for job in jobs if job.state == "waiting"]
        bounds = self._bounds()
        infeasible = {
            job.job_id: why for job in waiting if (why := infeasibility_reason(job, bounds))
        }
        wanted = [job for job in waiting if job.job_id not in infeasible]
        missing = self._options.min_nodes - self._pool.count(Phase.STARTING, Phase.SERVING)
        if missing > 0:
            wanted.append(self._min_nodes_job(missing))
        capacities, limits = self._capacities(now_s, wall_s), self._limits(now_s)
        found = plan(wanted, self._free(nodes), capacities, limits, self._lifetimes_s(wall_s))
        return found, infeasible

    def _limits(self, now_s: float) -> Limits:
        return Limits(
            nodes=self._pool.missing(self._options.max_nodes, now_s),
            size=self._remaining(),
            overhead=Size(0, self._backend.overhead_mb),
            one_per_agent=self._backend.one_per_agent,
        )

    def _lifetimes_s(self, wall_s: float) -> dict[str, float]:
        """Return the time that is left to each node that has a deadline."""
        nodes = self._state.nodes.values()
        return {one.name: one.deadline_s - wall_s for one in nodes if one.deadline_s is not None}

    def _min_nodes_job(self, count: int) -> Job:
        mem_mb = self._options.job_mem_mb * _MIN_NODE_CPUS
        # Use an array of single-node jobs so that the minimum can be met partially.
        return Job("", "", "", "waiting", cpus=_MIN_NODE_CPUS, mem_mb=mem_mb, count=count)

    def _free(self, nodes: Sequence[Node]) -> dict[str, Size]:
        """Return the free capacity of starting and serving nodes.

        Draining nodes are excluded; `_update_drains` resumes them if they are needed.
        """
        known = {node.name: node for node in nodes}
        free = {}
        for member in self._pool:
            node = known.get(member.task_id)
            if member.phase == Phase.STARTING:
                free[member.task_id] = self._state.nodes[member.task_id].size
            elif member.phase == Phase.SERVING and node is not None and node.state == "up":
                free[member.task_id] = Size(node.free_cpus, node.free_mem_mb)
        return free

    def _capacities(self, now_s: float, wall_s: float) -> list[Capacity]:
        capacities = []
        for offer, _ in self._offers.values():
            capacity = offer_capacity(offer, wall_s)
            if capacity is None or not self._pool.allows(capacity.agent_id, now_s):
                continue
            if capacity.max_lifetime_s is None or self._backend.keeps_time:
                capacities.append(capacity)
        return sorted(capacities, key=lambda capacity: not capacity.reserved.cpus)

    def _share(self) -> Size | None:
        """Return the guaranteed share, or None with --beyond-guarantee."""
        if self._options.beyond_guarantee:
            return None
        return to_size(self._cluster.guaranteed_share())

    def _remaining(self) -> Size:
        share = self._share()
        if share is None:
            return _NO_LIMIT
        taken = Size(0, 0)
        for member in self._pool:
            taken += to_size(member.size) - self._state.nodes[member.task_id].reserved
        return share - taken

    def _bounds(self) -> Bounds:
        overhead = Size(0, self._backend.overhead_mb)
        agents = self.cluster_info.agents
        share = self._share()
        # The share is zero until subscribed, so treat zero as unknown.
        return Bounds(
            max_nodes=self._options.max_nodes,
            share=share + self.cluster_info.reserved if share is not None and share.cpus else None,
            limit=self.cluster_info.limit,
            agents=None if agents is None else [size - overhead for size in agents],
            one_per_agent=self._backend.one_per_agent,
        )

    # --- Starting and releasing nodes ------------------------------------------------------------

    def _update_drains(
        self, nodes: Sequence[Node], node_plan: Plan, now_s: float, wall_s: float
    ) -> None:
        lifetimes_s = self._lifetimes_s(wall_s)
        idle = {node.name for node in nodes if node.state == "up" and not node.busy}
        draining = {node.name for node in nodes if node.state == "draining"}
        for member in self._pool.unneeded(now_s):
            if member.task_id in idle and member.task_id not in node_plan.used:
                self._backend.drain(member.task_id, "idle")
                self._pool.drain(member.task_id, now_s)
                log.info("draining idle node", node=member.task_id, host=member.hostname)
        for member in self._pool:
            # A node that is still draining has a job; otherwise it would have been killed.
            resumable = member.phase == Phase.DRAINING and member.task_id in draining
            size = self._state.nodes[member.task_id].size
            if resumable and any(
                size.contains(size_of(job)) and ends_within(job, lifetimes_s.get(member.task_id))
                for job in node_plan.unplaced
            ):
                self._backend.resume(member.task_id)
                self._pool.resume(member.task_id, now_s)

    def _start(self, starts: Sequence[PlannedNode], now_s: float, wall_s: float) -> None:
        by_offer: dict[str, list[PlannedNode]] = {}
        for start in starts:
            by_offer.setdefault(start.capacity.offer_id, []).append(start)
        for offer_id, planned in by_offer.items():
            offer, _ = self._offers.pop(offer_id)
            entries: list[NodeEntry] = []
            room, reserved = Room(offer), planned[0].capacity.reserved
            for start in planned:
                left = reserved.above(to_size(self._resources(start.size)))
                if entry := self._register_node(start, reserved - left, now_s, wall_s):
                    entries.append(entry)
                    reserved = left
            daemons = [self._backend.daemon(e.name, e.size, e.address) for e in entries]
            tasks = [
                build_task(entry, room, daemon, self._backend.overhead_mb)
                for entry, daemon in zip(entries, daemons, strict=True)
            ]
            # An empty task list declines the offer.
            self._cluster.launch_tasks(offer, tasks)

    def _register_node(
        self, start: PlannedNode, reserved: Size, now_s: float, wall_s: float
    ) -> NodeEntry | None:
        """Persist a new node, then register it with the server. Return None if it is rejected."""
        self._state.last += 1
        capacity, number = start.capacity, self._state.last
        name = node_name(capacity.hostname, number)
        address = self._backend.place(number, capacity.hostname)
        entry = NodeEntry(name, capacity.agent_id, capacity.hostname, start.size, address, reserved)
        if capacity.max_lifetime_s is not None:
            entry = replace(entry, deadline_s=wall_s + capacity.max_lifetime_s)
        self._state.nodes[name] = entry
        self._state.save()
        try:
            self._backend.register(name, start.size, entry.address, capacity.max_lifetime_s)
        except BatchError as error:
            log.warning("batch server rejected node", node=name, why=error.message)
            del self._state.nodes[name]
            self._state.save()
            return None
        self._pool.begin(
            name, capacity.agent_id, capacity.hostname, self._resources(start.size), now_s
        )
        size = start.size
        log.info(
            "starting node", node=name, host=capacity.hostname, cpus=size.cpus, mem_mb=size.mem_mb
        )
        return entry

    def _resources(self, size: Size) -> Resources:
        return resources_for(size, self._backend.overhead_mb)

    def _needs(self, node_plan: Plan, now_s: float, wall_s: float) -> list[Need]:
        """Return the demand to declare to the master: nodes in use, then nodes for queued jobs."""
        missing = shortfalls(node_plan, self._limits(now_s), self._lifetimes_s(wall_s))
        # When asking for more nodes, declare the idle nodes too. Otherwise the master would count
        # the idle nodes' resources towards the new request.
        members = list(self._pool) if missing else self._in_use(node_plan)
        avoid, per_agent = self._pool.avoided(now_s), int(self._backend.one_per_agent)
        return held_needs("batch nodes", members) + [
            Need(
                f"job {one.job_id}" if one.gang else "batch jobs",
                Resources.of(cpus=one.size.cpus, mem=one.size.mem_mb),
                one.count,
                avoid=avoid,
                gang=one.gang,
                per_agent=per_agent if one.gang else 0,
            )
            for one in missing
        ]

    def _in_use(self, node_plan: Plan) -> list[Member]:
        """Return the nodes that have or expect a job, and idle ones up to --min-nodes."""
        used: list[Member] = []
        idle: list[Member] = []
        for member in self._pool:
            if member.phase != Phase.ENDING:
                is_used = member.idle_since_s is None or member.task_id in node_plan.used
                (used if is_used else idle).append(member)
        return used + idle[: max(0, self._options.min_nodes - len(used))]

    def _update_demand(self, node_plan: Plan, now_s: float) -> None:
        """Report unmet demand, suppress or revive offers, and decline offers held for too long."""
        can_grow = self._pool.missing(self._options.max_nodes, now_s) > 0
        shapes = Counter((job.nodes, size_of(job)) for job in node_plan.unplaced)
        # The driver sends this only when it changes.
        self._cluster.state_waiting(
            [
                Need("batch job", self._resources(size), count=nodes * times)
                for (nodes, size), times in shapes.items()
            ]
        )
        wanted = frozenset(shapes) if shapes and can_grow else None
        if wanted is None and self._wanted is not None:
            self._cluster.set_needs_offers(False)
        elif wanted is not None and (self._wanted is None or wanted - self._wanted):
            self._cluster.set_needs_offers(True)
        self._wanted = wanted
        cutoff_s = now_s - HOLD_S if wanted is not None else now_s
        for offer_id, (offer, since_s) in list(self._offers.items()):
            if since_s <= cutoff_s:
                del self._offers[offer_id]
                self._cluster.decline_offers([offer], REFUSE_S)
                self._refused_until_s = now_s + REFUSE_S

    # --- Reporting -------------------------------------------------------------------------------

    def _update_comments(self, jobs: Sequence[Job], infeasible: dict[str, str]) -> None:
        for job in jobs:
            if job.state not in ("waiting", "held"):
                continue
            why = infeasible.get(job.job_id, "")
            note = f"{COMMENT_PREFIX}{why}" if why else ""
            if note != job.note and (note or job.note.startswith(COMMENT_PREFIX)):
                self._backend.tell(job.job_id, note)
                if why:
                    log.warning("job cannot run", job=job.job_id, user=job.user, why=why)

    def _update_view(
        self, jobs: Sequence[Job], infeasible: dict[str, str], node_plan: Plan, now_s: float
    ) -> None:
        self.view = View(
            nodes=[
                NodeView(
                    name=member.task_id,
                    host=member.hostname,
                    agent_id=member.agent_id,
                    phase=member.phase.name.lower(),
                    cpus=self._state.nodes[member.task_id].size.cpus,
                    mem_mb=self._state.nodes[member.task_id].size.mem_mb,
                    idle_s=None if member.idle_since_s is None else now_s - member.idle_since_s,
                )
                for member in self._pool
            ],
            running=sum(job.state == "running" for job in jobs),
            waiting=sum(job.count for job in jobs if job.state == "waiting"),
            held=sum(job.count for job in jobs if job.state == "held"),
            never=dict(infeasible),
            waits_for=self._wait_reason(node_plan, now_s),
        )

    def _wait_reason(self, node_plan: Plan, now_s: float) -> str:
        """Explain why feasible jobs have no nodes, or return "" if all were placed."""
        if not node_plan.unplaced:
            return ""
        if not self._connected:
            return "a connection to the master"
        pause_s = self._pool.paused_until_s(now_s) - now_s
        if pause_s > 0:
            return f"backoff after repeated node failures: next launch in {pause_s:.0f} s"
        if len(self._pool) >= self._options.max_nodes:
            return f"there are {len(self._pool)} nodes, as many as --max-nodes allows"
        return (
            self._share_shortfall(node_plan.unplaced[0])
            or main_reason(self.cluster_info.findings)
            or "offers that are large enough"
        )

    def _share_shortfall(self, job: Job) -> str:
        """Explain why a node for this job would exceed the guaranteed share, or return ""."""
        share, left, role = self._share(), self._remaining(), self._options.role
        if share == NOTHING == self.cluster_info.reserved:
            return (
                f"a guaranteed share: role {role} has none, so no node can start "
                "(--beyond-guarantee: start nodes that may be revoked with their jobs)"
            )
        if (left + self.cluster_info.reserved).contains(
            size_of(job) + Size(0, self._backend.overhead_mb)
        ):
            return ""
        return (
            f"{max(0, left.cpus)} cpus and {max(0, left.mem_mb)} MB of the guaranteed share "
            f"are left for role {role} (--beyond-guarantee takes more)"
        )
