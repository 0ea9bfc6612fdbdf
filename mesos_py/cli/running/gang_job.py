"""The life cycle of `mesos-py run --together`. This module does no I/O.

An attempt starts all members in one transaction. The first failure kills the other members. When
all members have ended, the gang either ends or waits for its next attempt.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from mesos_py.base.exit_codes import Exit
from mesos_py.cli.running.job import Heard, Instance, Job, OfferCapacity, Spec, Stage
from mesos_py.model.task_states import TASK_FAILED, TASK_KILLED, is_preempted
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources, dynamic_ports
from mesos_py.resources.usable import usable
from mesos_py.scheduler.gang_verdict import Verdict, new_verdict
from mesos_py.scheduler.gangs import GangLayout
from mesos_py.scheduler.needs import Need
from mesos_py.scheduler.outcomes import AGENT_LOST, is_overdue, is_retryable
from mesos_py.scheduler.retry import Retry
from mesos_py.v1.types_pb2 import ContainerInfo, Offer, TaskInfo, TaskStatus


@dataclass
class _Attempt:
    """The state and the outcome so far of one attempt to run the gang."""

    leader_port: int = 0
    verdict: Verdict | None = None
    code: int = Exit.OK
    retry: Retry | None = None
    # Whether a retry is ruled out, whatever the other members report.
    final: bool = False
    preempted: bool = False
    # Whether the members run different image digests, so that their results do not count.
    is_mixed: bool = False
    suspects: set[str] = field(default_factory=set)

    @property
    def stopping(self) -> bool:
        return self.verdict is not None


class GangJob(Job):
    """A job whose instances start, fail and are retried as one unit.

    Attributes:
        failures_on: The number of failed attempts that each agent may have caused.
    """

    def __init__(self, spec: Spec) -> None:
        super().__init__(spec)
        assert spec.together is not None
        self.together = spec.together
        self.failures_on: Counter[str] = Counter()
        self._attempt = _Attempt()
        self._number = self._failures = 0
        # Maps each port of the gang's leader to the number of the latest attempt that used it.
        self._used_ports: dict[int, int] = {}

    @property
    def exit_code(self) -> int:
        """The exit code of the run.

        Unless the run was aborted, this is the code of the first failure in the latest attempt.
        """
        return self._attempt.code if self.given_up is None else self.given_up

    def needs(self, *, gang: bool = True, avoid: Collection[str] = ()) -> list[Need]:
        """Return the demand of the gang, with its limit per agent."""
        per_agent = self.together.per_agent if gang else 0
        return [replace(n, per_agent=per_agent) for n in super().needs(gang=gang, avoid=avoid)]

    def launch_all(self, shares: Sequence[tuple[Offer, int]]) -> list[TaskInfo]:
        """Build the gang's tasks from (offer, member count) pairs, with consecutive ranks.

        The first offer must have a spare port for the gang's leader.
        """
        capacities = [each for offer, count in shares for each in [OfferCapacity(offer)] * count]
        self._queue.clear()
        tasks = [self._launch(*pair) for pair in zip(self.instances, capacities, strict=True)]
        self._add_leader_port(tasks[0], capacities[0])
        layout = GangLayout(
            self.members(),
            self.spec.each,
            leader_port=self._attempt.leader_port,
            attempt=self._number,
            torch=self.together.torch,
        )
        for rank, task in enumerate(tasks):
            layout.apply(rank, task)
            _publish_ports(task)
        return tasks

    def _add_leader_port(self, task: TaskInfo, capacity: OfferCapacity) -> None:
        # Members of an earlier attempt may still run on unreachable agents. Choose the least
        # recently used port, so that they do not connect to the new leader.
        spans = dynamic_ports.preferred(usable(capacity.remaining).ranges["ports"])
        free = (port for low, high in spans for port in range(low, high + 1))
        port = self._attempt.leader_port = min(free, key=lambda p: self._used_ports.get(p, -1))
        resources = Resources.from_proto("resources", task.resources)
        resources += capacity.take_exactly(Resources.of(ports=[(port, port)]))
        del task.resources[:]
        task.resources.extend(resources.to_proto())

    def _unit(self) -> UnitLabels:
        # Give each attempt its own gang label, because members of an earlier attempt may still run
        # on an agent that was unreachable.
        return super()._unit()._replace(gang=f"{self.spec.ids}-{self._number}")

    def _attempt_number(self, instance: Instance) -> int:
        return instance.launches

    def on_rejected(self, task_id: str) -> None:
        """Handle a rejected launch. The gang is requeued once all its members are rejected."""
        if not (self._attempt.stopping and self.is_live(task_id)):
            super().on_rejected(task_id)
            return
        # The attempt is already stopping, because reconciliation reported a member as lost before
        # the master answered the transaction.
        self._finish(self._by_task[task_id], Exit.NOT_RUN, "never ran")
        self._attempt.retry = Retry(self._failures, 0.0)
        self._restart_if_due()

    def release(self, instance: Instance) -> None:
        """Queue the whole gang for launch, once every member is waiting."""
        if not self.queued and self._counts[Stage.WAITING] == len(self.instances):
            for each in self.instances:
                super().release(each)

    def on_status(self, status: TaskStatus, now_s: float = 0.0) -> Heard | None:
        """Apply a status update, and stop or restart the gang if necessary."""
        cut_off = dict(self.unreachable)
        outcome = super().on_status(status, now_s)
        if outcome is None or self.given_up is not None:
            return outcome
        if outcome.conflict:
            self._discard_mixed_attempt()
            outcome = replace(outcome, kill=tuple(self.live))
        if not outcome.ended:
            self._settle_unreachable()
            has_returned = outcome.instance.index in cut_off.keys() - self.unreachable.keys()
            if has_returned and self._attempt.stopping:
                return replace(outcome, kill=(outcome.instance,))
            return outcome
        attempt, was_stopping = self._attempt, self._attempt.stopping
        # The master preempts all members at once, so report only the first preemption.
        first_preempted = is_preempted(status) and not attempt.preempted
        attempt.preempted |= first_preempted
        self._record_exit(outcome.instance, status)
        if (
            status.state == TASK_FAILED
            and not is_overdue(status)
            and outcome.instance.index in cut_off
        ):
            # The member crashed while its agent was cut off, probably because it lost its peers.
            self._record_exit(outcome.instance, cut_off[outcome.instance.index])
        self._settle_unreachable()
        if was_stopping:
            killed = (status.state == TASK_KILLED or is_preempted(status)) and not first_preempted
            outcome = replace(outcome, expected=killed or attempt.is_mixed or not attempt.code)
        elif attempt.stopping:
            outcome = replace(outcome, kill=tuple(self.live))
        if (retry := self._restart_if_due()) is not None:
            return replace(outcome, again=True, delay_s=retry.delay_s)
        return outcome

    def _settle_unreachable(self) -> None:
        """Account for the unreachable members of a gang that is stopping."""
        for index, status in list(self.unreachable.items()) if self._attempt.stopping else ():
            # The others probably crashed because they lost this member, so that uses no retry.
            self._record_exit(self.instances[index], status)
            if self._attempt.verdict is Verdict.SUCCEEDED:
                self._finish(self.instances[index], Exit.NOT_RUN, "unreachable")

    def _discard_mixed_attempt(self) -> None:
        """Restart a gang whose members run different image digests, without counting a retry."""
        attempt = self._attempt
        was_killed = attempt.final and attempt.verdict is not Verdict.SUCCEEDED
        attempt.final = was_killed or self.spec.is_session
        attempt.is_mixed, attempt.code = True, attempt.code or Exit.NOT_RUN
        attempt.verdict, attempt.retry = Verdict.RESTART, Retry(self._failures, 0.0)

    def _prepare_retry(self, instance: Instance, status: TaskStatus) -> None:
        """Never retry a member by itself."""

    def _record_exit(self, member: Instance, status: TaskStatus) -> None:
        attempt = self._attempt
        retry = self._policy.after(status, self._failures, ran=member.ran)
        # With --until-leader-exits, the leader's success completes the gang. This holds even if a
        # worker noticed the leader's exit and reported a failure first.
        completes = member.index == 0 and self.together.until_leader_exits and not attempt.is_mixed
        verdict = new_verdict(
            attempt.verdict, status, retry, failures=self._failures, completes_gang=completes
        )
        if verdict is None:
            if status.state in AGENT_LOST:
                attempt.suspects.add(member.agent_id)
            return
        if verdict is Verdict.SUCCEEDED:
            attempt.code, attempt.final = Exit.OK, True
        elif not attempt.stopping:
            attempt.code = member.code or Exit.NOT_RUN
            attempt.final = retry is None and not is_retryable(status)
            attempt.final |= self.spec.is_session and member.ran
            attempt.suspects.add(member.agent_id)
        attempt.verdict, attempt.retry = verdict, retry

    def _restart_if_due(self) -> Retry | None:
        attempt, retry = self._attempt, self._attempt.retry
        if not self.done or retry is None or attempt.final or self.given_up is not None:
            return None
        if retry.failures > self._failures:
            self.failures_on.update(attempt.suspects)
        self._has_conflict = False
        self._used_ports[attempt.leader_port] = self._number
        self._attempt, self._number, self._failures = _Attempt(), self._number + 1, retry.failures
        for each in self.instances:
            self._renew(each)
        if not retry.delay_s:
            self.release(self.instances[0])
        return retry


def _publish_ports(task: TaskInfo) -> None:
    """Make the ports of a bridged Docker container reachable at its agent's address."""
    docker = task.container.docker
    if docker.network in (ContainerInfo.DockerInfo.BRIDGE, ContainerInfo.DockerInfo.USER):
        resources = Resources.from_proto("resources", task.resources).plain
        for low, high in resources.ranges.get("ports", ()):
            for port in range(low, high + 1):
                docker.port_mappings.add(host_port=port, container_port=port)
