"""The mesos-py SDK for writing schedulers and executors.

Subclass `Scheduler` and run it with a `SchedulerDriver`, or iterate over a `SchedulerClient` in
asyncio code. `SharedStateScheduler` places tasks without offers. For a custom executor, subclass
`Executor` and run it with an `ExecutorDriver`. Messages are the protobuf types of the Mesos v1 API.

Exports are imported lazily, so code that only needs errors or `Resources` does not load gRPC.

Importing this package sets GRPC_ENABLE_FORK_SUPPORT=0 unless the variable is already set. gRPC's
fork support starts threads in the child process, which can abort when descriptors are closed before
`exec` (for example with the `preexec_fn` of subprocess). A forked child that continues in Python
must open its own channels in either case.
"""

from __future__ import annotations

import importlib
import os
from typing import TYPE_CHECKING, Any

from mesos_py import version

if TYPE_CHECKING:
    from mesos_py.builders.containers import docker_container, image_container, plain_container
    from mesos_py.builders.offer_matching import Room, match_offers, resources_of
    from mesos_py.builders.reservations import reserve, reserved_for, reserved_in, unreserve
    from mesos_py.builders.tasks import (
        command_info,
        command_task,
        custom_executor,
        default_executor,
        executor_task,
        health_command,
        health_http,
        health_tcp,
        launch,
        task_status,
        uri,
    )
    from mesos_py.builders.volumes import (
        create_volume,
        destroy_volume,
        disk_of_volume,
        grow_volume,
        resized_volume,
        shrink_volume,
        volume_at,
        volume_on,
        volumes_in,
    )
    from mesos_py.cell.job import Job
    from mesos_py.cell.loop import JobLoop
    from mesos_py.cell.scheduler import SharedStateScheduler
    from mesos_py.cell.transaction import Transaction
    from mesos_py.cell.view import CellAgent, CellTask, CellView, NetworkUsage
    from mesos_py.errors import (
        AlreadyExists,
        Conflict,
        Forbidden,
        FrameworkRemoved,
        InsufficientResources,
        InternalError,
        InvalidResources,
        InvalidValue,
        MasterUnreachable,
        MesosPyError,
        NotFound,
        NotLeader,
        PortInUse,
        Refused,
        TooLarge,
        Unauthenticated,
        Unavailable,
        UnsupportedProtocol,
    )
    from mesos_py.executor.aio import ExecutorClient
    from mesos_py.executor.api import Executor
    from mesos_py.executor.driver import ExecutorDriver
    from mesos_py.executor.environment import ExecutorEnvironment
    from mesos_py.model.stopping import Notice, ordered_stop
    from mesos_py.model.task_states import (
        TASK_DROPPED,
        TASK_ERROR,
        TASK_FAILED,
        TASK_FINISHED,
        TASK_GONE,
        TASK_GONE_BY_OPERATOR,
        TASK_KILLED,
        TASK_KILLING,
        TASK_LOST,
        TASK_RUNNING,
        TASK_STAGING,
        TASK_STARTING,
        TASK_UNKNOWN,
        TASK_UNREACHABLE,
        TaskState,
        is_preempted,
        is_terminal,
        short_name,
    )
    from mesos_py.model.task_units import UnitLabels
    from mesos_py.resources import Resources
    from mesos_py.scheduler.aio import SchedulerClient
    from mesos_py.scheduler.api import Scheduler
    from mesos_py.scheduler.avoidance import Avoidance, agent_sizes
    from mesos_py.scheduler.driver import SchedulerDriver
    from mesos_py.scheduler.needs import AskedBack, Need, asked_back
    from mesos_py.scheduler.outcomes import (
        code_of,
        describe_status,
        has_ended,
        is_fault,
        is_maintenance,
        is_overdue,
        is_retryable,
        is_unhealthy,
        never_arrived,
    )
    from mesos_py.scheduler.retry import Backoff, Retry, RetryPolicy
    from mesos_py.security.identity import Identity
    from mesos_py.v1.cell_pb2 import CommitResult, Rejection
    from mesos_py.v1.types_pb2 import (
        AgentID,
        AgentInfo,
        Attribute,
        CheckInfo,
        CommandInfo,
        ContainerInfo,
        Environment,
        ExecutorID,
        ExecutorInfo,
        Filters,
        FrameworkID,
        FrameworkInfo,
        HealthCheck,
        InverseOffer,
        KillPolicy,
        Label,
        Labels,
        MasterInfo,
        Offer,
        OfferID,
        OperationStatus,
        Resource,
        TaskID,
        TaskInfo,
        TaskStatus,
    )

__version__ = version.VERSION

# gRPC reads this variable once, on import.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

_HOMES = {
    "builders.containers": "docker_container image_container plain_container",
    "cell.job": "Job",
    "cell.loop": "JobLoop",
    "cell.scheduler": "SharedStateScheduler",
    "cell.transaction": "Transaction",
    "cell.view": "CellAgent CellTask CellView NetworkUsage",
    "v1.cell_pb2": "CommitResult Rejection",
    "errors": (
        "AlreadyExists Conflict InsufficientResources InternalError InvalidResources "
        "InvalidValue MasterUnreachable MesosPyError NotFound NotLeader PortInUse Refused "
        "Forbidden FrameworkRemoved TooLarge Unauthenticated Unavailable UnsupportedProtocol"
    ),
    "security.identity": "Identity",
    "executor.aio": "ExecutorClient",
    "executor.api": "Executor",
    "executor.driver": "ExecutorDriver",
    "executor.environment": "ExecutorEnvironment",
    "builders.offer_matching": "Room match_offers resources_of",
    "builders.reservations": "reserve reserved_for reserved_in unreserve",
    "resources": "Resources",
    "scheduler.aio": "SchedulerClient",
    "scheduler.api": "Scheduler",
    "scheduler.driver": "SchedulerDriver",
    "scheduler.needs": "AskedBack Need asked_back",
    "scheduler.outcomes": (
        "code_of describe_status has_ended is_fault is_maintenance is_overdue is_retryable "
        "is_unhealthy never_arrived"
    ),
    "scheduler.avoidance": "Avoidance agent_sizes",
    "scheduler.retry": "Backoff Retry RetryPolicy",
    "model.stopping": "Notice ordered_stop",
    "model.task_units": "UnitLabels",
    "model.task_states": (
        "TASK_DROPPED TASK_ERROR TASK_FAILED TASK_FINISHED TASK_GONE TASK_GONE_BY_OPERATOR "
        "TASK_KILLED TASK_KILLING TASK_LOST TASK_RUNNING TASK_STAGING TASK_STARTING "
        "TASK_UNKNOWN TASK_UNREACHABLE TaskState is_preempted is_terminal short_name"
    ),
    "builders.tasks": (
        "command_info command_task custom_executor default_executor executor_task "
        "health_command health_http health_tcp launch task_status uri"
    ),
    "builders.volumes": (
        "create_volume destroy_volume disk_of_volume grow_volume resized_volume shrink_volume "
        "volume_at volume_on volumes_in"
    ),
    "v1.types_pb2": (
        "AgentID AgentInfo Attribute CheckInfo CommandInfo ContainerInfo Environment ExecutorID "
        "ExecutorInfo Filters FrameworkID FrameworkInfo HealthCheck InverseOffer KillPolicy Label "
        "Labels MasterInfo Offer OfferID OperationStatus Resource TaskID TaskInfo TaskStatus"
    ),
}
_HOME = {name: module for module, names in _HOMES.items() for name in names.split()}


def __getattr__(name: str) -> Any:
    if name not in _HOME:
        raise AttributeError(f"module 'mesos_py' has no attribute {name!r}")
    value = getattr(importlib.import_module(f"mesos_py.{_HOME[name]}"), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


__all__ = [
    "TASK_DROPPED",
    "TASK_ERROR",
    "TASK_FAILED",
    "TASK_FINISHED",
    "TASK_GONE",
    "TASK_GONE_BY_OPERATOR",
    "TASK_KILLED",
    "TASK_KILLING",
    "TASK_LOST",
    "TASK_RUNNING",
    "TASK_STAGING",
    "TASK_STARTING",
    "TASK_UNKNOWN",
    "TASK_UNREACHABLE",
    "AgentID",
    "AgentInfo",
    "AlreadyExists",
    "AskedBack",
    "Attribute",
    "Avoidance",
    "Backoff",
    "CellAgent",
    "CellTask",
    "CellView",
    "CheckInfo",
    "CommandInfo",
    "CommitResult",
    "Conflict",
    "ContainerInfo",
    "Environment",
    "Executor",
    "ExecutorClient",
    "ExecutorDriver",
    "ExecutorEnvironment",
    "ExecutorID",
    "ExecutorInfo",
    "Filters",
    "Forbidden",
    "FrameworkID",
    "FrameworkInfo",
    "FrameworkRemoved",
    "HealthCheck",
    "Identity",
    "InsufficientResources",
    "InternalError",
    "InvalidResources",
    "InvalidValue",
    "InverseOffer",
    "Job",
    "JobLoop",
    "KillPolicy",
    "Label",
    "Labels",
    "MasterInfo",
    "MasterUnreachable",
    "MesosPyError",
    "Need",
    "NetworkUsage",
    "NotFound",
    "NotLeader",
    "Notice",
    "Offer",
    "OfferID",
    "OperationStatus",
    "PortInUse",
    "Refused",
    "Rejection",
    "Resource",
    "Resources",
    "Retry",
    "RetryPolicy",
    "Room",
    "Scheduler",
    "SchedulerClient",
    "SchedulerDriver",
    "SharedStateScheduler",
    "TaskID",
    "TaskInfo",
    "TaskState",
    "TaskStatus",
    "TooLarge",
    "Transaction",
    "Unauthenticated",
    "Unavailable",
    "UnitLabels",
    "UnsupportedProtocol",
    "__version__",
    "agent_sizes",
    "asked_back",
    "code_of",
    "command_info",
    "command_task",
    "create_volume",
    "custom_executor",
    "default_executor",
    "describe_status",
    "destroy_volume",
    "disk_of_volume",
    "docker_container",
    "executor_task",
    "grow_volume",
    "has_ended",
    "health_command",
    "health_http",
    "health_tcp",
    "image_container",
    "is_fault",
    "is_maintenance",
    "is_overdue",
    "is_preempted",
    "is_retryable",
    "is_terminal",
    "is_unhealthy",
    "launch",
    "match_offers",
    "never_arrived",
    "ordered_stop",
    "plain_container",
    "reserve",
    "reserved_for",
    "reserved_in",
    "resized_volume",
    "resources_of",
    "short_name",
    "shrink_volume",
    "task_status",
    "unreserve",
    "uri",
    "volume_at",
    "volume_on",
    "volumes_in",
]
