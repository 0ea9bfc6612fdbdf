"""Operator calls that read, check and apply resource plans."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import compress
from operator import sub
from typing import Final

from master.allocator.engine import Engine
from master.allocator.plan import schedule
from master.allocator.plan.book import Book
from master.allocator.plan.model import Plan
from master.allocator.plan.report import Report
from master.allocator.plan.tree import UNLIMITED, Node
from master.allocator.quantities import Quantities
from master.api.operator.durable_changes import DurableChanges
from master.api.operator.visibility import Visibility
from master.api.runtime.shell import Shell
from master.core.calendar.report import made_short
from master.core.roles import plans
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.plans import checks, cluster_checks, diff, parser
from master.plans.host_checks import named
from master.plans.problems import NOT_FOLLOWED, Problem, raise_first
from master.plans.reports import review_of
from mesos_py.allocation import AllocatorOptions
from mesos_py.base.clock import Now
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.model.messages import HIDDEN
from mesos_py.resources.vector import MILLI
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.telemetry import logs
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import plan_pb2 as pl

log = logs.get("master.operator")

MAX_MESSAGE_CHARS: Final = 1000
MAX_LISTED_HOSTS: Final = 100
# Maps each leaf consumer's path to the (framework ID, role) pairs that belong to the consumer.
type _Members = dict[str, list[tuple[str, str]]]


class PlanCalls:
    """The handlers of OperatorService for plan calls."""

    def __init__(self, shell: Shell, changes: DurableChanges) -> None:
        self._shell = shell
        self._changes = changes
        # Large plans take seconds to check, so that happens in a thread, one at a time.
        self._checking = asyncio.Lock()

    def get(self, call: op.Call) -> op.Response:
        c, found = self._shell.core.cluster, pl.Versions()
        if call.get_plan.HasField("version") or plans.latest_version(c):
            given = call.get_plan.HasField("version")
            version = call.get_plan.version if given else plans.latest_version(c)
            found.revision.CopyFrom(plans.revision(c, version))
        for version in plans.versions(c):
            each = plans.revision(c, version)
            found.history.add(
                version=version, message=each.message, author=each.author, time=each.time
            )
        return op.Response(type=op.Response.GET_PLAN, get_plan=found)

    def get_status(self, view: Visibility) -> op.Response:
        found = status(self._shell.core.cluster, view, self._shell.now())
        return op.Response(type=op.Response.GET_PLAN_STATUS, get_plan_status=found)

    async def check(self, call: op.Call, view: Visibility) -> op.Response:
        c, proposal = self._shell.core.cluster, call.check_plan
        if proposal.dry_run:
            plans.require_allocator(c)
        checked, review = await self._review(proposal)
        if proposal.dry_run and checked.plan and not any(p.is_error for p in checked.problems):
            add_dry_run(review, c, checked.plan, view, self._shell.now())
        return op.Response(type=op.Response.CHECK_PLAN, check_plan=review)

    async def apply(self, call: op.Call, caller: Caller) -> op.Response:
        c, proposal = self._shell.core.cluster, call.apply_plan
        if proposal.dry_run:
            raise InvalidValue("apply_plan.dry_run", True, "is only for CHECK_PLAN")
        if len(proposal.message) > MAX_MESSAGE_CHARS:
            reason = f"must have at most {MAX_MESSAGE_CHARS} characters"
            raise InvalidValue("message", proposal.message, reason)
        plans.require_allocator(c)
        checked, review = await self._review(proposal)
        raise_first(checked.problems)
        plan = checked.plan
        assert plan is not None
        record = pl.Revision(
            text=proposal.text, message=proposal.message, author=caller.principal or ""
        )
        await self._changes.confirm_lease()
        # Another plan may have been applied during the check.
        plans.require_version(c, review.version)

        def in_force(done: Callable[[], None]) -> None:
            done()
            self._shell.core.recheck_roles(self._shell.now())

        await self._changes.done(
            lambda done: plans.apply(c, plan, record, partial(in_force, done), self._shell.now())
        )
        log.info("plan applied", plan=plan.name, version=record.version)
        review.version = record.version
        return op.Response(type=op.Response.APPLY_PLAN, apply_plan=review)

    async def _review(self, proposal: pl.Proposal) -> tuple[checks.Checked, pl.Review]:
        c = self._shell.core.cluster
        async with self._checking:
            version, wall_s = plans.latest_version(c), self._shell.now().wall_s
            if proposal.HasField("if_version"):
                plans.require_version(c, proposal.if_version)
            agents, old = cluster_checks.known_agents(c), c.plans.latest
            old_text = plans.revision(c, version).text if version and old is None else None

            options = c.allocator.options if isinstance(c.allocator, Engine) else AllocatorOptions()
            wait_s = options.fair_share_wait_s

            def run() -> tuple[checks.Checked, list[diff.Change]]:
                plan, problems = parser.parse(proposal.text)
                if plan is None:
                    return checks.Checked(None, problems, []), []
                capacities, problems = cluster_checks.survey(plan, agents)
                checked = checks.check(plan, capacities, wall_s, wait_s)
                checked.problems.extend(problems)
                return checked, diff.compare(parser.parse(old_text)[0] if old_text else old, plan)

            checked, changes = await asyncio.to_thread(run)
        if checked.plan is not None:
            dropped = {role.removeprefix("/") for role in proposal.drop_roles}
            checked.problems.extend(cluster_checks.check_roles(c, checked.plan, dropped))
            checked.problems.extend(
                Problem("W13", "owned_hosts", None, text)
                for text in made_short(c, checked.plan, self._shell.now())
            )
            if not c.options.durable:
                reason = "has neither --work-dir nor --zk, so the plan is lost when it stops"
                checked.problems.append(Problem("W09", "the master", None, reason))
        checked.problems.sort(key=lambda each: not each.is_error)
        if not plans.follows_plans(c):
            checked.problems.insert(
                0, Problem(NOT_FOLLOWED, "the master", None, plans.NOT_FOLLOWED)
            )
        review = review_of(checked, changes)
        review.version = version
        return checked, review


def add_dry_run(review: pl.Review, c: Cluster, plan: Plan, view: Visibility, now: Now) -> None:
    """Add the targets and victims that a plan would have if it were applied now."""
    allocator, now_s = plans.require_allocator(c), now.monotonic_s
    old = allocator.snapshot(c.ledger, now_s) if allocator.state is not None else None
    new = allocator.preview(plan, schedule.period_at(plan, now.wall_s).name, c.ledger, now_s)
    for name, book in new.books.items():
        old_book = old.books.get(name) if old is not None else None
        if book.owner and not (book.sizes or (old_book is not None and old_book.sizes)):
            continue
        for leaf in book.tree.leaves:
            show = _units_for(book, leaf)
            used, after = show(book, book.held(leaf)), show(book, book.usable_target(leaf))
            before = used
            if old_book is not None and (old_leaf := old_book.tree.by_path.get(leaf.path)):
                before = show(old_book, old_book.usable_target(old_leaf))
            if before != after or used != after:
                review.targets.add(
                    group=name, consumer=leaf.path, used=used, before=before, after=after
                )
    for each in allocator.would_reclaim(new, c.ledger, now_s):
        framework = c.frameworks[each.framework_id]
        for task_id in each.task_ids:
            visible = view.task(framework, framework.tasks[task_id])
            review.victims.add(
                framework_id=each.framework_id if visible else HIDDEN,
                task_id=task_id if visible else HIDDEN,
                role=each.role,
                agent_id=each.agent_id,
                hostname=c.agents[each.agent_id].info.hostname,
                grace_seconds=each.grace_s,
                reason=each.reason,
            )


def _units_for(book: Book, leaf: Node) -> Callable[[Book, Quantities], dict[str, float]]:
    """Choose the units of a consumer's row in a dry run, so that any loss is visible.

    A number of slots reflects only the resource of which the consumer has the most. It stays the
    same if, for example, a consumer with many CPUs loses a GPU.
    """
    held, target = book.held(leaf), book.usable_target(leaf)
    if not book.in_slots or all(target[name] >= milli for name, milli in held.items()):
        return _in_plan_units
    loses_slots = _in_plan_units(book, target)["slots"] < _in_plan_units(book, held)["slots"]
    return _in_plan_units if loses_slots else _in_resources


def _in_plan_units(book: Book, amounts: Quantities) -> dict[str, float]:
    return book.shown(amounts.values())


def _in_resources(_: Book, amounts: Quantities) -> dict[str, float]:
    return {name: milli / MILLI for name, milli in amounts.items()}


def status(c: Cluster, view: Visibility, now: Now) -> pl.Status:
    """Describe the plan in force and what each consumer holds. Raises Conflict or NotFound."""
    allocator, plan, period = plans.require_allocator(c), c.plans.plan, c.plans.period
    if plan is None:
        raise NotFound("plan", "current", "none has been applied; use `mesos-py plan apply FILE`")
    found = pl.Status(
        name=plan.name,
        version=c.plans.version,
        timezone=str(plan.zone),
        interval=period.name,
        until=period.until_s if period.until_s < float("inf") else None,
        warnings=plans.warnings(c, now),
    )
    report = allocator.report(c.ledger, now.monotonic_s)
    found.warnings.extend(
        t for role, t in plans.policy_warnings(c, plan) if _is_visible(view, role)
    )
    found.warnings.extend(
        text for path, text in _missing_hosts(c, report) if _is_visible(view, _role_of(path))
    )
    members: _Members = {}
    for framework in view.frameworks(c.frameworks.values()):
        for role in framework.roles:
            members.setdefault(plan.leaf_of(role), []).append((framework.framework_id, role))
    for name, book in report.state.books.items():
        if _is_listed(book, plan, view):
            group = found.groups.add(
                name=name,
                agents=len(book.sizes),
                capacity=book.shown(column.capacity for column in book.columns),
                owner=book.owner,
            )
            if book.owner:
                hosts = sorted(each.host.hostname for each in report.state.agents_in(book))
                group.hosts.extend(hosts[:MAX_LISTED_HOSTS])
            _add_consumers(group, c, report, book, members, view)
    return found


def _missing_hosts(c: Cluster, report: Report) -> Iterator[tuple[str, str]]:
    """Yield each consumer whose hosts are not all in the cluster, with a warning."""
    owners = report.state.host_owners
    for path, names in owners.missing(cluster_checks.known_agents(c) if owners.hosts else ()):
        if names:
            yield path, f"{path} owns hosts that are down or have not joined: {named(names)}"
        else:
            yield path, f"the owned_hosts of {path} match no agent"


def _is_listed(book: Book, plan: Plan, view: Visibility) -> bool:
    if book.owner:
        return bool(book.sizes) and _is_visible(view, _role_of(book.owner))
    return bool(book.sizes) or book.name == plan.default_group or book.group is not plan.groups[-1]


def _add_consumers(
    group: pl.Status.Group,
    c: Cluster,
    report: Report,
    book: Book,
    members: _Members,
    view: Visibility,
) -> None:
    labels = book.labels()
    columns = book.columns
    targets = [book.usable_target(node) for node in book.tree.nodes]
    sums: dict[str, list[Sequence[int]]] = {
        "used": [room.held for room in book.rooms],
        "own": [each.own for each in labels],
        "share": [each.share for each in labels],
        "borrow": [each.borrow for each in labels],
        "lent": [each.lent for each in labels],
        "target": [[each[name] for each in targets] for name in book.names],
        "want": [each.want for each in book.targets],
    }

    def message(node: Node) -> pl.Status.Consumer:
        span = slice(node.index, node.end)
        limits = [column.limit[node.index] for column in columns]
        shown = book.shown(0 if each == UNLIMITED else each for each in limits)
        is_limited = (each < UNLIMITED for each in limits)
        made = pl.Status.Consumer(
            path=node.path,
            leaf=not node.children,
            rank=node.settings.rank,
            share_ratio=node.settings.share_ratio,
            owned=book.shown([column.owned[node.index] for column in columns]),
            limit=dict(compress(shown.items(), is_limited)),
            wants_all=any(each.index in book.unbounded for each in book.tree.nodes[span]),
            framework_ids=dict.fromkeys(each for each, _ in members.get(node.path, ())),
            roles=sorted({role for _, role in members.get(node.path, ()) if view.role(role)}),
        )
        for key, table in sums.items():
            if key != "want" or not made.wants_all:
                getattr(made, key).update(book.shown([sum(each[span]) for each in table]))
        if not node.children and book.sizes:
            reason = report.why_waiting(book, node)
            made.reason = Disclosure(c, view.caller, [node.path]).text(reason)
        return made

    for node in book.tree.nodes[1:]:
        is_used = node.path in members or any(book.held(node).values())
        is_relevant = (is_used or not node.implied) and book.concerns(node)
        if is_relevant and _is_visible(view, _role_of(node.path)):
            group.consumers.append(message(node))
    top = [node for node in book.tree.root.children if not node.implied]
    if all(_is_visible(view, node.path) for node in top):
        owned = [sum(column.owned[node.index] for node in top) for column in columns]
        group.total.CopyFrom(message(book.tree.root))
        group.total.owned.update(book.shown(owned))
        group.balance.update(
            book.shown(map(sub, (column.capacity for column in columns), owned, strict=False))
        )


def _role_of(path: str) -> str:
    return path.removesuffix("/.")


def _is_visible(view: Visibility, role: str) -> bool:
    return view.role(role) and view.caller.may(Action.GET_QUOTAS, role)
