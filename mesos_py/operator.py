"""A synchronous client for the master's operator API.

```python
with OperatorClient("127.0.0.1:5060") as master:
    for task in master.tasks():
        print(task.task_id.value)
```

Requests raise MasterUnreachable if no leader responds in time. Errors from the master are raised as
the matching class of `mesos_py.errors`.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar, cast

import grpc

from mesos_py.base import master_address
from mesos_py.base.address import Address
from mesos_py.election import leader_client
from mesos_py.errors import (
    InvalidValue,
    MasterTimedOut,
    MasterUnreachable,
    MesosPyError,
    NotFound,
    NotLeader,
    Unavailable,
    UnsupportedProtocol,
)
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1 import (
    agent_pb2,
    calendar_pb2,
    history_pb2,
    jobs_pb2,
    maintenance_pb2,
    plan_pb2,
    queue_pb2,
    security_pb2,
    types_pb2,
)
from mesos_py.v1 import operator_pb2 as pb
from mesos_py.v1.operator_pb2_grpc import OperatorServiceStub
from mesos_py.v1.transfer_pb2 import (
    GetUploadRequest,
    PutUploadRequest,
    PutUploadResponse,
    RelayRequest,
    UploadChunk,
)
from mesos_py.version import is_older

if TYPE_CHECKING:
    from mesos_py.resources import Resources

T = TypeVar("T")

DEFAULT_MASTER: Final = master_address.DEFAULT_MASTER
# How long `read_log` retries during a master or agent outage when following a log.
FOLLOW_PATIENCE_S: Final = 30.0
MAX_FILTER_IDS: Final = leader_client.MAX_FILTER_IDS
# A stream that lasted longer than gRPC's connect timeout was healthy, even without data.
_QUIET_STREAM_S: Final = 25.0


class LogPart(NamedTuple):
    """A chunk of a log file and its byte offset."""

    offset: int
    data: bytes


class OperatorClient(leader_client.LeaderClient):
    """A blocking client that sends operator calls to the leading master.

    Not thread-safe. Use it as a context manager or call `close`.

    Args:
        master: `host:port[,host:port...]` or `zk[+tls]://host:port[,...]/path`. Defaults to
            MESOS_PY_MASTER, the identity's master, or 127.0.0.1:5060.
        timeout_s: Timeout for each call, including finding the leader.
        election_timeout_s: Extra time to wait if an election is in progress, that is, if the leader
            in ZooKeeper does not respond or only standby masters do.
        identity: TLS settings and credentials. Defaults to `Identity.from_environment()`.

    Attributes:
        deadline: A `time.monotonic()` value that caps `timeout_s` and `election_timeout_s`.
    """

    def __init__(
        self,
        master: str | None = None,
        *,
        timeout_s: float = 10.0,
        election_timeout_s: float = 0.0,
        identity: Identity | None = None,
    ) -> None:
        super().__init__(master, timeout_s, election_timeout_s, identity)
        self._channels: dict[tuple[Address, object], grpc.Channel] = {}

    def __enter__(self) -> OperatorClient:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections. Idempotent."""
        channels, self._channels = self._channels, {}
        for channel in list(channels.values()):
            channel.close()

    # --- Queries ---------------------------------------------------------------------------------

    def version(self) -> types_pb2.VersionInfo:
        """Return the master's version information."""
        return self.execute(pb.Call(type=pb.Call.GET_VERSION)).get_version.version_info

    def leader(self) -> Address:
        """Return the gRPC address of the leading master."""
        # Find the leader with GET_WEIGHTS, because standbys redirect that call and it needs no
        # permission.
        self.execute(pb.Call(type=pb.Call.GET_WEIGHTS))
        assert self._leader is not None
        return self._leader

    def agents(
        self, *, agent_ids: Collection[str] = (), search: str = ""
    ) -> list[pb.Response.GetAgents.Agent]:
        """Return the registered agents and their resources.

        The arguments filter the reply, which helps on a large cluster. The result can still have
        other agents, because a long list of IDs is not sent.

        Args:
            agent_ids: The IDs of the agents that the caller needs.
            search: A host name, or a part of an ID.
        """
        call = pb.Call(type=pb.Call.GET_AGENTS)
        if 0 < len(agent_ids) <= MAX_FILTER_IDS:
            call.agent_filter.agent_ids.extend(agent_ids)
        if search:
            call.agent_filter.search = search
        return list(self.execute(call).get_agents.agents)

    def frameworks(self) -> pb.Response.GetFrameworks:
        """Return the current and completed frameworks, with their outstanding offers."""
        return self.execute(pb.Call(type=pb.Call.GET_FRAMEWORKS)).get_frameworks

    def tasks(
        self,
        framework_id: str | None = None,
        task_id: str | None = None,
        *,
        search: str = "",
        max_completed: int | None = None,
    ) -> list[types_pb2.Task]:
        """Return active, unreachable and completed tasks in that order, filtered by any ids.

        `search` is a task's name or a part of its ID, and `max_completed` limits the number of
        completed tasks.
        """
        call = pb.Call(type=pb.Call.GET_TASKS)
        if search:
            call.get_tasks.search = search
        if max_completed is not None:
            call.get_tasks.max_completed = max_completed
        if framework_id is not None:
            call.get_tasks.framework_id.value = framework_id
        if task_id is not None:
            call.get_tasks.task_id.value = task_id
        response = self.execute(call).get_tasks
        return [*response.tasks, *response.unreachable_tasks, *response.completed_tasks]

    def task_history(self, query: history_pb2.TaskQuery) -> history_pb2.Tasks:
        """Return one page of ended tasks, newest first.

        The result's `coverage` field lists any gaps in the history.
        """
        call = pb.Call(type=pb.Call.GET_TASK_HISTORY, get_task_history=query)
        return self.execute(call).get_task_history

    def usage_report(
        self,
        by: str = "role",
        *,
        since: float = 0.0,
        until: float | None = None,
        period_starts: Iterable[float] = (),
        wait_s: float = 0.0,
    ) -> history_pb2.Usage:
        """Return the resource hours allocated to each "role" or "user" between two Unix times.

        The result's `coverage` field lists any gaps in the history. Raises Conflict if the master
        has no usable history. `wait_s` extends the timeout, for a report over a long period.
        `period_starts`, which begin with `since`, split the window into the result's `periods`.
        """
        query = history_pb2.UsageQuery(by=by, since=since, until=until, period_starts=period_starts)
        call = pb.Call(type=pb.Call.GET_USAGE_REPORT, get_usage_report=query)
        if not wait_s:
            return self.execute(call).get_usage_report
        return self._call_leader(
            lambda stub, share_s: self._execute(call, stub, self._capped(share_s + wait_s))
        ).get_usage_report

    def roles(self) -> list[types_pb2.Role]:
        """Return the roles known to the master."""
        return list(self.execute(pb.Call(type=pb.Call.GET_ROLES)).get_roles.roles)

    def explain(
        self, framework_id: str | None = None, task_id: str | None = None
    ) -> list[pb.Response.Explain.Framework]:
        """Explain the allocation of a framework or task, by default of all connected frameworks."""
        call = pb.Call(type=pb.Call.EXPLAIN, explain=pb.Call.Explain())
        if framework_id is not None:
            call.explain.framework_id.value = framework_id
        if task_id is not None:
            call.explain.task_id.value = task_id
        return list(self.execute(call).explain.frameworks)

    def explain_role(self, role: str) -> pb.Response.Explain.Role:
        """Return a role's share and rank and its frameworks' unmet demand. Raises NotFound."""
        if not role:
            raise InvalidValue("role", role, "must not be empty")
        call = pb.Call(type=pb.Call.EXPLAIN, explain=pb.Call.Explain(role=role))
        return self.execute(call).explain.roles[0]

    def usage(
        self,
        framework_id: str | None = None,
        agent_id: str | None = None,
        *,
        agents_s: float | None = None,
    ) -> pb.Response.GetUsage:
        """Return the resource usage of containers, optionally for one framework or agent.

        Agents that do not respond within `agents_s` seconds (default 2) are listed in `missing`.
        """
        call = pb.Call(type=pb.Call.GET_USAGE, get_usage=pb.Call.GetUsage())
        if framework_id is not None:
            call.get_usage.framework_id.value = framework_id
        if agent_id is not None:
            call.get_usage.agent_id.value = agent_id
        if agents_s is not None:
            call.get_usage.timeout_seconds = agents_s
        return self.execute(call).get_usage

    # --- Commands --------------------------------------------------------------------------------

    def kill_task(self, framework_id: str, task_id: str, *, grace_s: float | None = None) -> None:
        """Kill a task, without waiting for it to exit.

        `grace_s` overrides the task's grace period between SIGTERM and SIGKILL.
        """
        call = pb.Call(type=pb.Call.KILL_TASK)
        call.kill_task.framework_id.value = framework_id
        call.kill_task.task_id.value = task_id
        if grace_s is not None:
            nanoseconds = _nanoseconds("grace_s", grace_s)
            call.kill_task.kill_policy.grace_period.nanoseconds = nanoseconds
        self.execute(call)

    def signal_task(self, framework_id: str, task_id: str, signal: str) -> None:
        """Send a signal, such as "SIGHUP", to the program of a running command task."""
        call = pb.Call(type=pb.Call.SIGNAL_TASK)
        call.signal_task.framework_id.value = framework_id
        call.signal_task.task_id.value = task_id
        call.signal_task.signal = signal
        self.execute(call)

    def queue(self) -> queue_pb2.Queue:
        """Return the running and waiting work, the free resources and the calendar."""
        return self.execute(pb.Call(type=pb.Call.GET_QUEUE)).get_queue

    def extend_tasks(
        self, tasks: Iterable[types_pb2.Task], seconds: float, *, force: bool = False
    ) -> None:
        """Add `seconds` to the time limits of running tasks, which the method `tasks` has listed.

        With `force`, an operator overrides the role's maximum, booked starts and the calendar.
        """
        request = _extensions(tasks, seconds, force)
        self.execute(pb.Call(type=pb.Call.EXTEND_TASKS, extend_tasks=request))

    def check_extension(
        self, tasks: Iterable[types_pb2.Task], seconds: float, *, force: bool = False
    ) -> list[str]:
        """Return sentences that say what `extend_tasks` would do, or raise as it would."""
        return self._check(pb.Call.CheckChange(extend_tasks=_extensions(tasks, seconds, force)))

    def check_kill(self, framework_id: str, task_id: str) -> list[str]:
        """Return sentences that say what `kill_task` would do, or raise as it would."""
        change = pb.Call.CheckChange()
        change.kill_task.framework_id.value, change.kill_task.task_id.value = framework_id, task_id
        return self._check(change)

    def check_teardown(self, framework_id: str) -> list[str]:
        """Return sentences that say what `teardown` would do, or raise as it would."""
        change = pb.Call.CheckChange()
        change.teardown.framework_id.value = framework_id
        return self._check(change)

    def check_agent_gone(self, agent_id: str) -> list[str]:
        """Return sentences that say what `mark_agent_gone` would do, or raise as it would."""
        change = pb.Call.CheckChange()
        change.mark_agent_gone.agent_id.value = agent_id
        return self._check(change)

    def _check(self, change: pb.Call.CheckChange) -> list[str]:
        call = pb.Call(type=pb.Call.CHECK_CHANGE, check_change=change)
        return list(self.execute(call).check_change.lines)

    def teardown(self, framework_id: str) -> None:
        """Remove a framework and kill all of its tasks."""
        call = pb.Call(type=pb.Call.TEARDOWN)
        call.teardown.framework_id.value = framework_id
        self.execute(call)

    def reserve_resources(
        self, agent_id: str, resources: Resources, source: Resources | None = None
    ) -> None:
        """Reserve resources on an agent, rescinding offers that contain them.

        Args:
            agent_id: Id of the agent.
            resources: The desired result, built with `mesos_py.reserved_for`.
            source: The resources as currently reserved. Defaults to `resources` without their last
                reservation.

        Raises:
            NotFound: The agent is unknown.
            InvalidValue: The resources are invalid.
            Conflict: The agent does not have enough unused resources.
        """
        call = pb.Call(type=pb.Call.RESERVE_RESOURCES)
        call.reserve_resources.agent_id.value = agent_id
        call.reserve_resources.resources.extend(resources.to_proto())
        call.reserve_resources.source.extend(() if source is None else source.to_proto())
        self.execute(call)

    def unreserve_resources(self, agent_id: str, resources: Resources) -> None:
        """Remove the last dynamic reservation from `resources`.

        Raises the same errors as `reserve_resources`.
        """
        call = pb.Call(type=pb.Call.UNRESERVE_RESOURCES)
        call.unreserve_resources.agent_id.value = agent_id
        call.unreserve_resources.resources.extend(resources.to_proto())
        self.execute(call)

    def create_volumes(self, agent_id: str, volumes: Resources) -> None:
        """Create persistent volumes, built with `mesos_py.volume_on`, from reserved disk.

        Raises the same errors as `reserve_resources`.
        """
        call = pb.Call(type=pb.Call.CREATE_VOLUMES)
        call.create_volumes.agent_id.value = agent_id
        call.create_volumes.volumes.extend(volumes.to_proto())
        self.execute(call)

    def destroy_volumes(self, agent_id: str, volumes: Resources) -> None:
        """Delete unused volumes and their data. The disk stays reserved.

        Pass `volumes` as the agent lists them. Raises the same errors as `reserve_resources`.
        """
        call = pb.Call(type=pb.Call.DESTROY_VOLUMES)
        call.destroy_volumes.agent_id.value = agent_id
        call.destroy_volumes.volumes.extend(volumes.to_proto())
        self.execute(call)

    def grow_volume(self, agent_id: str, volume: Resources, addition: Resources) -> None:
        """Grow an unused volume by `addition`, which is disk with the same reservation.

        Raises the same errors as `reserve_resources`.
        """
        from mesos_py.builders import volumes

        operation = volumes.grow_volume(volume, addition).grow_volume
        call = pb.Call(type=pb.Call.GROW_VOLUME)
        call.grow_volume.agent_id.value = agent_id
        call.grow_volume.volume.CopyFrom(operation.volume)
        call.grow_volume.addition.CopyFrom(operation.addition)
        self.execute(call)

    def shrink_volume(self, agent_id: str, volume: Resources, subtract_mb: float) -> None:
        """Shrink an unused volume by `subtract_mb`, which becomes reserved disk again.

        Raises the same errors as `reserve_resources`.
        """
        from mesos_py.builders import volumes

        operation = volumes.shrink_volume(volume, subtract_mb).shrink_volume
        call = pb.Call(type=pb.Call.SHRINK_VOLUME)
        call.shrink_volume.agent_id.value = agent_id
        call.shrink_volume.volume.CopyFrom(operation.volume)
        call.shrink_volume.subtract.CopyFrom(operation.subtract)
        self.execute(call)

    def update_role(
        self,
        role: str,
        policy: types_pb2.RolePolicy,
        fields: Iterable[str] = (),
        *,
        force: bool = False,
    ) -> None:
        """Update a role's policy, and return once the change is stored and in effect.

        Args:
            role: Role name.
            policy: New values.
            fields: Names of the `policy` fields to update. Defaults to all fields.
            force: Accept guarantees whose sum exceeds the current cluster capacity.
        """
        call = pb.Call(type=pb.Call.UPDATE_ROLES)
        call.update_roles.changes.add(role=role, policy=policy, fields=fields)
        call.update_roles.force = force
        self.execute(call)

    def check_role(
        self,
        role: str,
        policy: types_pb2.RolePolicy,
        fields: Iterable[str] = (),
        *,
        force: bool = False,
    ) -> list[str]:
        """Return sentences that say what `update_role` would do, or raise as it would."""
        call = pb.Call(type=pb.Call.CHECK_ROLES)
        call.check_roles.changes.add(role=role, policy=policy, fields=fields)
        call.check_roles.force = force
        return list(self.execute(call).check_roles.findings)

    # --- Resource plans --------------------------------------------------------------------------

    def plan(self, version: int | None = None) -> plan_pb2.Versions:
        """Return the latest plan, or the given version, and the history. Raises NotFound."""
        call = pb.Call(type=pb.Call.GET_PLAN, get_plan=plan_pb2.GetPlan(version=version))
        return self.execute(call).get_plan

    def plan_status(self) -> plan_pb2.Status:
        """Return what each consumer owns, uses and should get. Raises NotFound without a plan."""
        return self.execute(pb.Call(type=pb.Call.GET_PLAN_STATUS)).get_plan_status

    def check_plan(
        self,
        text: str,
        *,
        if_version: int | None = None,
        drop_roles: Iterable[str] = (),
        dry_run: bool = False,
    ) -> plan_pb2.Review:
        """Check a plan against the cluster and compare it with the latest one.

        Errors are listed in the result. `dry_run` adds the tasks that would be reclaimed.
        """
        proposal = plan_pb2.Proposal(
            text=text, if_version=if_version, drop_roles=drop_roles, dry_run=dry_run
        )
        return self.execute(pb.Call(type=pb.Call.CHECK_PLAN, check_plan=proposal)).check_plan

    def security_policy(self) -> security_pb2.Summary:
        """Return the applied security policy and its version. Requires administrator rights."""
        return self.execute(pb.Call(type=pb.Call.GET_SECURITY_POLICY)).get_security_policy

    def apply_security_policy(
        self, acls: str, tokens: str = "", crl: str = "", *, if_version: int | None = None
    ) -> security_pb2.Summary:
        """Apply the contents of the policy files, and return once the leader enforces them.

        Agents enforce the policy shortly afterwards; see `security_policy_current` in `agents`.

        Raises:
            InvalidValue: The policy has errors or would lock out the caller.
            Conflict: `if_version` is not current, or the revocation list is out of date.
        """
        policy = security_pb2.Policy(acls=acls, tokens=tokens, crl=crl, if_version=if_version)
        call = pb.Call(type=pb.Call.APPLY_SECURITY_POLICY, apply_security_policy=policy)
        return self.execute(call).apply_security_policy

    def apply_plan(
        self,
        text: str,
        *,
        if_version: int | None = None,
        message: str = "",
        drop_roles: Iterable[str] = (),
    ) -> plan_pb2.Review:
        """Apply a plan, and return once it is stored and in force.

        Args:
            text: The plan as TOML.
            if_version: The version to replace; 0 stands for no plan.
            message: A note for the history.
            drop_roles: Roles that may leave the plan although they hold resources.

        Raises:
            InvalidValue: The plan has errors.
            Conflict: `if_version` is stale, or the master does not use the plan allocator.
        """
        proposal = plan_pb2.Proposal(
            text=text, if_version=if_version, message=message, drop_roles=drop_roles
        )
        return self.execute(pb.Call(type=pb.Call.APPLY_PLAN, apply_plan=proposal)).apply_plan

    # --- Agent draining and removal --------------------------------------------------------------

    def drain_agent(
        self,
        agent_id: str,
        *,
        max_grace_s: float | None = None,
        mark_gone: bool = False,
        deadline_s: float | None = None,
    ) -> None:
        """Stop offering an agent, and empty it of tasks.

        Returns once the request is stored. Poll `agents` to see when draining is complete.

        Args:
            agent_id: Id of the agent.
            max_grace_s: Cap on kill grace periods, also used for tasks that have none.
            mark_gone: Remove the agent permanently once it is drained.
            deadline_s: How long batch tasks may run on, and services may take to move, before any
                task is killed. `math.inf` waits without a deadline, as `mesos-py drain` does. By
                default, tasks are killed at once, as in Mesos.

        Raises:
            UnsupportedProtocol: The master is too old to let batch tasks run until the deadline.
        """
        if deadline_s:
            self._require_waiting_drains()
        self.execute(drain_call(agent_id, deadline_s, max_grace_s, mark_gone=mark_gone))

    def check_drain(
        self, agent_id: str, *, deadline_s: float | None = None, mark_gone: bool = False
    ) -> list[str]:
        """Return the lines of `mesos-py drain --dry-run`, which say what a drain would do.

        Without `deadline_s`, a drain that is under way keeps its deadline, and a new one has none.
        """
        self._require_waiting_drains()
        call = pb.Call(type=pb.Call.CHECK_DRAIN)
        call.check_drain.agent_id.value = agent_id
        call.check_drain.mark_gone = mark_gone
        if deadline_s is not None:
            call.check_drain.deadline_seconds = deadline_s
        return list(self.execute(call).check_drain.lines)

    def _require_waiting_drains(self) -> None:
        # An older master would accept the request, and kill batch tasks long before the deadline.
        if is_older(version := self.version().version, "0.6"):
            raise UnsupportedProtocol(
                f"the master runs {version}, whose drains kill batch work before the deadline; "
                "upgrade it, or run `mesos-py deactivate`, let the work end and drain with --force"
            )

    def deactivate_agent(self, agent_id: str) -> None:
        """Stop offering an agent's resources. Its tasks keep running."""
        call = pb.Call(type=pb.Call.DEACTIVATE_AGENT)
        call.deactivate_agent.agent_id.value = agent_id
        self.execute(call)

    def reactivate_agent(self, agent_id: str) -> None:
        """Resume offers from a deactivated or drained agent."""
        call = pb.Call(type=pb.Call.REACTIVATE_AGENT)
        call.reactivate_agent.agent_id.value = agent_id
        self.execute(call)

    def deactivate_device(self, agent_id: str, device: str, reason: str = "") -> None:
        """Keep new tasks off one device, given by its `AgentDevice.name`. Its holder keeps it."""
        call = pb.Call(type=pb.Call.DEACTIVATE_DEVICE)
        hold = call.deactivate_device
        hold.agent_id.value, hold.device, hold.reason = agent_id, device, reason
        self.execute(call)

    def reactivate_device(self, agent_id: str, device: str) -> None:
        """Return a deactivated device, and forget its past errors and failed tasks."""
        call = pb.Call(type=pb.Call.REACTIVATE_DEVICE)
        call.reactivate_device.agent_id.value, call.reactivate_device.device = agent_id, device
        self.execute(call)

    def mark_agent_gone(self, agent_id: str) -> None:
        """Remove an agent permanently. It is shut down and its tasks become terminal."""
        call = pb.Call(type=pb.Call.MARK_AGENT_GONE)
        call.mark_agent_gone.agent_id.value = agent_id
        self.execute(call)

    # --- Maintenance -----------------------------------------------------------------------------

    def maintenance_schedule(self) -> maintenance_pb2.Schedule:
        """Return the cluster's maintenance schedule."""
        response = self.execute(pb.Call(type=pb.Call.GET_MAINTENANCE_SCHEDULE))
        return response.get_maintenance_schedule.schedule

    def maintenance_status(self) -> maintenance_pb2.ClusterStatus:
        """Return the draining machines, with inverse offer responses, and the down machines."""
        response = self.execute(pb.Call(type=pb.Call.GET_MAINTENANCE_STATUS))
        return response.get_maintenance_status.status

    def update_maintenance_schedule(self, schedule: maintenance_pb2.Schedule) -> None:
        """Replace the entire maintenance schedule."""
        call = pb.Call(type=pb.Call.UPDATE_MAINTENANCE_SCHEDULE)
        call.update_maintenance_schedule.schedule.CopyFrom(schedule)
        self.execute(call)

    def start_maintenance(self, machines: Iterable[types_pb2.MachineID]) -> None:
        """Mark scheduled machines as down. Their tasks are lost."""
        call = pb.Call(type=pb.Call.START_MAINTENANCE)
        call.start_maintenance.machines.extend(machines)
        self.execute(call)

    def stop_maintenance(self, machines: Iterable[types_pb2.MachineID]) -> None:
        """Mark machines as up again and remove them from the schedule."""
        call = pb.Call(type=pb.Call.STOP_MAINTENANCE)
        call.stop_maintenance.machines.extend(machines)
        self.execute(call)

    # --- Advance reservations --------------------------------------------------------------------

    def advance_reservations(self) -> list[calendar_pb2.Status]:
        """Return the advance reservations that have not ended, earliest first."""
        response = self.execute(pb.Call(type=pb.Call.GET_ADVANCE_RESERVATIONS))
        return list(response.get_advance_reservations.statuses)

    def create_advance_reservation(
        self, reservation: calendar_pb2.Reservation, *, force: bool = False
    ) -> calendar_pb2.Status:
        """Book hosts or resources for a role, and return where the master has placed them.

        With `force`, the reservation is created even if it names unknown hosts, or if running tasks
        may be preempted when it starts.
        """
        request = calendar_pb2.Create(reservation=reservation, force=force)
        call = pb.Call(type=pb.Call.CREATE_ADVANCE_RESERVATION, create_advance_reservation=request)
        return self.execute(call).create_advance_reservation

    def delete_advance_reservation(self, name: str) -> None:
        """Delete an advance reservation. Its tasks keep running."""
        call = pb.Call(type=pb.Call.DELETE_ADVANCE_RESERVATION)
        call.delete_advance_reservation.name = name
        self.execute(call)

    # ---- Files -----------------------------------------------------------

    def read_log(
        self,
        framework_id: str,
        task_id: str,
        path: str = "stdout",
        *,
        offset: int = 0,
        length: int = 0,
        follow: bool = False,
        resume: bool = True,
    ) -> Iterator[LogPart]:
        """Yield chunks of a file in a task's sandbox, resuming after connection failures.

        Args:
            framework_id: Id of the task's framework.
            task_id: Id of the task.
            path: File path relative to the sandbox.
            offset: First byte to read. A negative value counts from the end.
            length: Maximum number of bytes, or 0 for no limit.
            follow: Keep reading appended data until the task ends.
            resume: Continue after a connection failure instead of raising.

        Raises:
            NotFound: The task or file does not exist.
            Unavailable: Reading could not resume within `timeout_s` (30 s with `follow`).
        """
        request = agent_pb2.ReadLogRequest(path=path, offset=offset, length=length, follow=follow)
        request.framework_id.value = framework_id
        request.task_id.value = task_id
        retry = leader_client.Retry(FOLLOW_PATIENCE_S if follow else self.timeout_s)
        # Without `follow`, fail immediately unless some data has been read.
        may_retry = follow and resume
        # After a failover, NotFound is temporary until the task's agent re-registers.
        retry_not_found = False
        while True:
            began_s = time.monotonic()
            try:
                for chunk in self._chunks(request):
                    may_retry = retry_not_found = resume
                    retry.reset()
                    yield LogPart(chunk.offset, chunk.data)
                    if not advance(request, chunk):
                        return
                return
            except (Unavailable, NotLeader, NotFound) as error:
                lost = not isinstance(error, NotFound)
                if self._leader is not None and time.monotonic() - began_s > _QUIET_STREAM_S:
                    retry.reset()
                if not may_retry or not (lost or retry_not_found) or not retry.pause():
                    raise error
                retry_not_found = retry_not_found or lost
                self._leader = None

    def _chunks(self, request: agent_pb2.ReadLogRequest) -> Iterator[agent_pb2.LogChunk]:
        if self._leader is None:
            # A stream's first chunk can take arbitrarily long, so find the leader first with a call
            # that only the leader serves.
            self.execute(pb.Call(type=pb.Call.GET_WEIGHTS))
        leader = cast(Address, self._leader)
        tls = self.identity.tls()
        stream = self._stub(leader).ReadLog(request, metadata=self.identity.metadata())
        try:
            yield from stream
        except grpc.RpcError as error:
            if error.code() is grpc.StatusCode.UNAUTHENTICATED and tls is not self.identity.tls():
                raise Unavailable("the client certificate was replaced") from error
            raise _convert_error(error, leader) from error
        finally:
            stream.cancel()

    # ---- Finding the leader ----------------------------------------------

    def execute(self, call: pb.Call) -> pb.Response:
        """Send a raw operator `Call` to the leader and return its response."""
        return self._call_leader(partial(self._execute, call))

    def remove_sandbox(self, framework_id: str, task_id: str) -> bool:
        """Delete an ended task's sandbox with its results and logs. Return whether it existed."""
        request = agent_pb2.ReadLogRequest()
        request.framework_id.value, request.task_id.value = framework_id, task_id
        return self._call_leader(
            lambda stub, timeout_s: stub.RemoveSandbox(
                request, timeout=timeout_s, metadata=self.identity.metadata()
            )
        ).existed

    def put_upload(self, request: PutUploadRequest) -> PutUploadResponse:
        """Make a raw PutUpload call. Use `mesos_py.uploads.Upload` to send files."""
        return self._call_leader(
            lambda stub, timeout_s: stub.PutUpload(
                request, timeout=timeout_s, metadata=self.identity.metadata()
            )
        )

    def read_upload(self, request: GetUploadRequest) -> UploadChunk:
        """Read one chunk of an upload. The chunk at the upload's end has no data."""
        return self._call_leader(
            lambda stub, timeout_s: stub.ReadUpload(
                request, timeout=timeout_s, metadata=self.identity.metadata()
            )
        )

    def relay_ticket(self, request: RelayRequest) -> tuple[Address, bytes]:
        """Make a raw OpenRelay call. Return the address to connect to, and the bytes to send."""
        ticket = self._call_leader(
            lambda stub, timeout_s: stub.OpenRelay(
                request, timeout=timeout_s, metadata=self.identity.metadata()
            )
        )
        return cast(Address, self._leader), ticket.preamble

    def call_jobs(
        self, request: jobs_pb2.Request, wait_s: float = 0.0, *, is_probe: bool = False
    ) -> jobs_pb2.Response:
        """Make a raw call to the jobs API. `wait_s` extends the timeout for a long poll.

        Set `is_probe` for a quick call that should divide its timeout among the masters, as
        operator calls do.
        """
        timeout_s = self.timeout_s + wait_s
        return self._call_leader(
            lambda stub, share_s: stub.CallJobs(
                request,
                timeout=share_s if is_probe else self._capped(timeout_s),
                metadata=self.identity.metadata(),
            )
        )

    def _execute(self, call: pb.Call, stub: OperatorServiceStub, timeout_s: float) -> pb.Response:
        response = stub.Execute(call, timeout=timeout_s, metadata=self.identity.metadata())
        if self._known is not None:
            self._known.learn(response.master_list, self.identity.tls)
            self._masters = self._known.addresses()
        response.ClearField("master_list")
        return response

    def _call_leader(self, send: Callable[[OperatorServiceStub, float], T]) -> T:
        return self._ask_leader(partial(self._send, send))

    def _probe(self, address: Address, timeout_s: float) -> None:
        self._send(partial(self._execute, pb.Call(type=pb.Call.GET_WEIGHTS)), address, timeout_s)

    def _send(
        self, send: Callable[[OperatorServiceStub, float], T], address: Address, timeout_s: float
    ) -> T:
        try:
            return send(self._stub(address), timeout_s)
        except grpc.RpcError as raw:
            raise _convert_error(raw, address) from raw

    def _stub(self, address: Address) -> OperatorServiceStub:
        # Include the TLS settings in the cache key. An open channel keeps using its old
        # certificate, which may have been revoked.
        key = (address, self.identity.tls())
        if key not in self._channels:
            self._channels[key] = rpc.open_blocking_channel(address, self.identity)
        return OperatorServiceStub(self._channels[key])


def advance(request: agent_pb2.ReadLogRequest, chunk: agent_pb2.LogChunk) -> bool:
    """Update `request` to resume after `chunk`. Return False if nothing is left to read."""
    request.offset = chunk.offset + len(chunk.data)
    if request.length:
        request.length -= min(len(chunk.data), request.length)
        return request.length > 0
    return True


def _extensions(
    tasks: Iterable[types_pb2.Task], seconds: float, force: bool
) -> queue_pb2.Extensions:
    from mesos_py.model.time_limits import limit_of

    if not 0 < seconds < math.inf:
        raise InvalidValue("seconds", seconds, "must be a finite number above zero")
    request = queue_pb2.Extensions(force=force)
    for task in tasks:
        if (limit_s := round(limit_of(task) + seconds, 3)) == math.inf:
            raise InvalidValue("task", task.task_id.value, "has no time limit")
        request.tasks.add(
            framework_id=task.framework_id, task_id=task.task_id, limit_seconds=limit_s
        )
    return request


def drain_call(
    agent_id: str, deadline_s: float | None, max_grace_s: float | None, *, mark_gone: bool
) -> pb.Call:
    """Build the call of `OperatorClient.drain_agent`. Raises InvalidValue."""
    call = pb.Call(type=pb.Call.DRAIN_AGENT)
    call.drain_agent.agent_id.value = agent_id
    call.drain_agent.mark_gone = mark_gone
    if deadline_s == math.inf:
        call.drain_agent.no_deadline = True
    elif deadline_s is not None:
        call.drain_agent.deadline.FromNanoseconds(_nanoseconds("deadline_s", deadline_s))
    if max_grace_s is not None:
        call.drain_agent.max_grace_period.FromNanoseconds(_nanoseconds("max_grace_s", max_grace_s))
    return call


def _nanoseconds(field: str, seconds: float) -> int:
    if not abs(seconds * 1e9) < 2**63:
        raise InvalidValue(field, seconds, "must be a duration of at most 292 years")
    return round(seconds * 1e9)


def _convert_error(raw: grpc.RpcError, peer: Address) -> MesosPyError:
    # The synchronous errors have the methods of the asynchronous ones.
    call = cast(grpc.aio.AioRpcError, raw)
    error = rpc.from_rpc_error(call, peer)
    from_master = any(key == rpc.ERROR_KEY for key, _ in call.trailing_metadata() or ())
    if isinstance(error, Unavailable) and not from_master:
        if call.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
            return MasterTimedOut(error.message, **error.fields)
        return MasterUnreachable(error.message, **error.fields)
    return error
