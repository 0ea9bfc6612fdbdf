"""Records of cell-state watchers and transactions, used by `master.core.transactions`."""

from __future__ import annotations

import math
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from master.core.state.ledger import Holder
from master.core.state.revocations import MAX_RECENT, ActiveRevocation
from mesos_py.allocation import Outlook
from mesos_py.model.messages import Message
from mesos_py.policy import ancestors
from mesos_py.resources import Resources
from mesos_py.v1 import cell_pb2 as cell
from mesos_py.v1 import types_pb2 as pb

# The messages of a result's rejections that name tenants, by position. A `CommitResult` can hold
# only plain strings, so it has these messages without their names until it is sent.
type NamedReasons = dict[int, Message]


@dataclass(frozen=True, slots=True)
class TransactionLimits:
    """The limits of each framework. See `master.transaction_flags` for their meaning."""

    max_precedence: int = 1000
    role_precedence: Mapping[str, int] = field(default_factory=dict)
    max_claims: int = 10_000
    max_rate: float = 1000.0
    # In thousandths.
    max_held: Mapping[str, int] = field(default_factory=dict)
    max_jobs: int = 0
    offer_protection_s: float = 1.0
    update_interval_s: float = 0.05

    def precedence_for(self, role: str) -> int:
        """Return the highest precedence allowed in a role."""
        named = (self.role_precedence.get(name) for name in ancestors(role))
        return next((value for value in named if value is not None), self.max_precedence)


@dataclass(slots=True)
class Watcher:
    """A shared-state scheduler's subscription to the resources of all agents (the cell state).

    The memory used is bounded by the number of agents.

    Attributes:
        backlog: The agents whose state must be sent. The value says whether to send the agent's
            description too.
        known: The agents that the framework has been told about.
        restart: Whether the next update starts a snapshot.
        snapshot_left: The number of entries at the front of `backlog` that belong to the snapshot.
        unacknowledged: The number of updates in flight.
        settings: The framework's settings that decide which agents it may use.
        outlook: The allocator's latest decisions about the framework's waiting tasks.
        outlook_due: Whether the framework has yet to be sent `outlook`.
        is_urgent: Whether the next update goes out without waiting for the end of the interval.
    """

    tasks: bool
    backlog: dict[str, bool] = field(default_factory=dict)
    known: set[str] = field(default_factory=set)
    restart: bool = True
    snapshot_left: int = 0
    unacknowledged: int = 0
    settings: object = None
    outlook: Outlook = field(default_factory=Outlook)
    outlook_due: bool = False
    is_urgent: bool = False

    @property
    def wants_update(self) -> bool:
        """Whether an update is due at the end of the interval."""
        return not self.unacknowledged and (self.restart or self.outlook_due or bool(self.backlog))

    @property
    def wants_page(self) -> bool:
        """Whether a snapshot page is due now. One is encoded while the previous one is decoded."""
        return self.snapshot_left > 0 and self.unacknowledged < 2 and not self.restart

    @property
    def wants_urgent_update(self) -> bool:
        """Whether an update is due now."""
        return self.is_urgent and self.wants_update

    def on_own_exit(self, agent_id: str) -> None:
        """Queue an agent on which the framework's own task has ended, for an urgent update.

        A scheduler that runs a sweep fills each free slot with its next task. If it learned of the
        slot only with the next periodic update, every task would wait for that interval.
        """
        if agent_id in self.known:
            self.backlog.setdefault(agent_id, False)
            self.is_urgent = True

    def describe(self, agent_ids: Iterable[str]) -> None:
        """Queue the descriptions of agents."""
        self.backlog.update(dict.fromkeys(agent_ids, True))

    def set_outlook(self, outlook: Outlook) -> None:
        """Queue the allocator's latest decisions for sending, if they have changed."""
        if outlook is not self.outlook and outlook != self.outlook:
            # Booked resources stay idle until the framework learns of them.
            self.is_urgent |= bool(outlook.ready) and not self.outlook.ready
            self.outlook, self.outlook_due = outlook, True

    def restart_unless(self, settings: object) -> None:
        """Start a new snapshot if the framework's settings have changed."""
        if settings != self.settings:
            self.settings, self.restart = settings, True


@dataclass(slots=True, eq=False)
class Earmark:
    """The claims of one transaction on one agent, while they wait for their resources.

    The ledger charges what has been collected so far to `holder`.
    """

    commit: PendingCommit
    agent_id: str
    # Each task with the resources that it needs, by task ID.
    tasks: dict[str, tuple[pb.TaskInfo, Resources]]
    wanted: Resources
    revocations: list[ActiveRevocation] = field(default_factory=list)
    # Whether `wanted` includes the resources of a new executor.
    starts_executor: bool = False
    # By task ID, the volume operations to apply before launching the task.
    operations: dict[str, tuple[pb.Offer.Operation, ...]] = field(default_factory=dict)

    @property
    def holder(self) -> Holder:
        commit = self.commit
        return Holder(commit.framework_id, commit.role, "earmark", commit.result.transaction_id)


@dataclass(slots=True, eq=False)
class PendingCommit:
    """A transaction with unsettled claims.

    Attributes:
        result: The outcome so far.
        incomplete: The agents whose earmarks have never been complete.
        scanned_s: When its agents were last searched for offers and victims that hold its quota.
        rescan_s: When to search again; infinity if there were none.
    """

    framework_id: str
    role: str
    gang: bool
    precedence: int
    digest: bytes
    result: cell.CommitResult
    named: NamedReasons
    deadline_s: float
    agent_ids: list[str]
    earmarks: dict[str, Earmark] = field(default_factory=dict)
    incomplete: set[str] = field(default_factory=set)
    scanned_s: float = -math.inf
    rescan_s: float = math.inf


@dataclass(slots=True)
class History:
    """One framework's transactions in this leader term."""

    # Transaction ID -> (digest of the commit, serialized result, its named reasons), oldest first.
    results: OrderedDict[str, tuple[bytes, bytes, NamedReasons]] = field(
        default_factory=OrderedDict
    )
    result_bytes: int = 0
    pending: dict[str, PendingCommit] = field(default_factory=dict)
    pending_tasks: dict[str, Earmark] = field(default_factory=dict)
    # Task IDs by job; kept only if jobs are limited.
    jobs: defaultdict[str, deque[str]] = field(default_factory=lambda: defaultdict(deque))
    # The token bucket of the rate limit.
    tokens: float = math.inf
    refilled_s: float = 0.0
    commits: int = 0
    conflicts: int = 0
    rejected: Counter[str] = field(default_factory=Counter)
    # Conflicts by agent, for a bounded number of agents.
    contended: Counter[str] = field(default_factory=Counter)
    last_launch_s: float | None = None
    # Why the latest transaction did not launch all of its tasks; empty if it did.
    last_rejection: str = ""


class Rejected(NamedTuple):
    """A transaction that did not launch all of its tasks, with its first rejection."""

    wall_s: float
    framework_id: str
    transaction_id: str
    agent_id: str
    reason: str
    message: str
    rejected: int
    launched: int


@dataclass(slots=True)
class Transactions:
    """The shared-state records of one leader term. Frameworks and agents are keyed by ID."""

    epoch: str
    watchers: dict[str, Watcher] = field(default_factory=dict)
    updated_s: float = -math.inf
    histories: dict[str, History] = field(default_factory=dict)
    # Each agent's earmarks, oldest first, and the agents among them that have changed.
    earmarks: dict[str, list[Earmark]] = field(default_factory=dict)
    touched: dict[str, None] = field(default_factory=dict)
    recent: deque[Rejected] = field(default_factory=lambda: deque(maxlen=MAX_RECENT))

    def earmark_of(self, framework_id: str, task_id: str) -> Earmark | None:
        """Return the earmark that holds a task's pending claim, if any."""
        history = self.histories.get(framework_id)
        return history.pending_tasks.get(task_id) if history is not None else None
