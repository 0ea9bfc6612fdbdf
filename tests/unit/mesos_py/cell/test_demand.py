"""The needs and reconciliation of `SharedStateScheduler`, on a driver that is never started."""

from dataclasses import replace

import pytest

from mesos_py import (
    TASK_FINISHED,
    CommitResult,
    FrameworkInfo,
    Job,
    MasterInfo,
    Need,
    Rejection,
    Resources,
    SchedulerDriver,
    SharedStateScheduler,
    TaskID,
    TaskStatus,
    UnitLabels,
    command_task,
)
from mesos_py.allocation import Outlook
from mesos_py.cell import scheduler as scheduler_module
from mesos_py.cell.demand import Running, total_needs
from mesos_py.cell.transaction import Transaction
from mesos_py.model.task_units import unit_labels
from mesos_py.scheduler.needs import MAX_BYTES, MAX_NEEDS, requests_of
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.sdk.cell import agent, task, view

CPU = Resources.of(cpus=1)
FULL = view(agent("a", "mem:1"))


class FirstFit(SharedStateScheduler):
    def __init__(self, *jobs):
        super().__init__()
        self.updates, self.sent = [], []
        self.driver = SchedulerDriver(self, FrameworkInfo(name="test"), "127.0.0.1:1")
        self.driver.commit = self.sent.append
        for job in jobs:
            self.submit(job)

    def place(self, transaction, tasks):
        for each in tasks:
            for candidate in transaction.agents():
                if (fitted := transaction.fit(each, candidate)) is not None:
                    transaction.launch(fitted, candidate)
                    break

    def status_update(self, driver, status):
        self.updates.append(status.task_id.value)

    def declared(self, cell=FULL):
        self.cell_changed(self.driver, cell)
        return self.driver._shared.session.wants.needs

    def counts(self, cell=FULL):
        return [(need.name, need.count) for need in self.declared(cell)]

    def answer(self, reason=None):
        commit = self.sent[-1].message
        result = CommitResult(transaction_id=commit.transaction_id)
        for each in (claim.task for claim in commit.claims if reason):
            ids = {"task_id": each.task_id.value, "agent_id": each.agent_id.value}
            result.rejections.add(reason=reason, **ids)
        self.commit_result(self.driver, result)

    def finish(self, task_id):
        status = TaskStatus(task_id=TaskID(value=task_id), state=TASK_FINISHED)
        self.status_update(self.driver, status)


class OnlyOnB(FirstFit):
    def place(self, transaction, tasks):
        if (b := transaction.view.agents.get("b")) and transaction.fit(tasks[0], b):
            transaction.launch(tasks[0], b)


class DescribedOnlyOnB(OnlyOnB):
    def need_for(self, job, task):
        return replace(super().need_for(job, task), hosts=["b"])


@pytest.fixture(autouse=True)
def _no_coalescing(monkeypatch):
    monkeypatch.setattr(scheduler_module, "RESTATE_S", 0.0)


def job(names, **options):
    return Job(names, [task(name) for name in names], **options)


def test_declared_resource_needs_track_task_state_even_if_status_update_is_overridden():
    scheduler = FirstFit(job("xyz"))
    assert scheduler.counts(view(agent("a", "cpus:2"))) == [("xyz", 3)]
    scheduler.answer()
    assert scheduler.counts() == [("running", 2), ("xyz", 1)]
    scheduler.finish("x")
    assert (scheduler.counts(), scheduler.updates) == ([("running", 1), ("xyz", 1)], ["x"])


def test_task_that_ends_before_its_commit_result_is_not_declared_as_a_resource_need():
    scheduler = FirstFit(job("x"))
    scheduler.declared(view(agent("a")))
    scheduler.finish("x")
    scheduler.answer()
    assert scheduler.counts() == []


def test_resource_needs_exclude_cancelled_jobs_and_tasks_on_unknown_agents():
    scheduler = FirstFit(work := job("xy"))
    scheduler.declared(view(agent("gone", "cpus:1")))
    scheduler.answer()
    scheduler.cancel(work)
    assert scheduler.counts() == []


def test_gang_is_declared_as_a_resource_need_only_if_its_tasks_are_uniform():
    mixed = Job("mixed", [task("p"), task("q", cpus=2)], gang=True)
    needs = FirstFit(job("xy", gang=True), mixed).declared()
    assert [(need.name, need.count, need.gang) for need in needs] == [("xy", 2, True)]


def test_explicit_resource_requests_are_not_overwritten_by_automatic_ones():
    scheduler = FirstFit(job("xy"))
    scheduler.declared()
    scheduler.driver.request_resources([("own", CPU, 7)])
    scheduler.submit(job("z"))
    assert scheduler.counts() == [("own", 7)]


def test_resource_needs_are_withdrawn_if_custom_placement_skips_a_fitting_agent():
    scheduler = OnlyOnB(job("x"))
    assert scheduler.counts() == [("x", 1)]
    assert scheduler.counts(view(agent("a"), revision=2)) == []


def test_scheduler_subclass_can_add_host_constraints_to_its_declared_resource_needs():
    scheduler = DescribedOnlyOnB(job("xy"))
    assert [need.hosts for need in scheduler.declared(view(agent("a")))] == [["b"]]
    scheduler.declared(view(agent("b"), revision=2))
    scheduler.answer()
    running, waiting = scheduler.declared(view(agent("b", "mem:1"), revision=3))
    assert (running.agent_id.value, waiting.hosts) == ("b", ["b"])


def test_rejected_job_tries_another_agent_before_retrying_the_first():
    scheduler, tried = FirstFit(job("x")), []
    scheduler.loop.jitter = lambda: 0.0
    for _ in range(3):
        scheduler.declared(view(agent("a"), agent("b")))
        tried.append(scheduler.sent[-1].message.claims[0].task.agent_id.value)
        scheduler.answer(Rejection.GUARANTEE)
    assert tried == ["a", "b", "a"]


def test_transaction_fits_a_task_without_using_other_roles_reservations():
    mixed = agent("a", "cpus:1;cpus(edge):1;cpus(other):4")
    transaction = Transaction(replace(view(mixed), max_precedence={"edge": 0}))
    exact = Resources.parse_reserved("cpus:1;cpus(edge):1")
    fitted = transaction.fit(task("x", cpus=2), mixed)
    assert Resources.from_proto("resources", fitted.resources) == exact
    assert transaction.fit(task("x", cpus=3), mixed) is None


@pytest.mark.parametrize("hosts", [1, 1000])
def test_total_resource_needs_stay_within_the_limits_of_the_master(hosts):
    running = {Running(CPU, "", f"agent-{number}"): 1 for number in range(2000)}
    waiting = Need("waiting", CPU, hosts=[f"host-{number}" for number in range(hosts)])
    needs = total_needs(running, [waiting] * 2000)
    assert needs[:2] == [Need("running", CPU, 2000), waiting]
    assert len(needs) <= MAX_NEEDS
    assert Call.Request(requests=requests_of(needs)).ByteSize() <= MAX_BYTES


def reconciled(scheduler):
    asked = []
    scheduler.driver.reconcile_tasks = lambda tasks, until_answered: asked.extend(tasks)
    scheduler.reregistered(scheduler.driver, MasterInfo())
    return asked


def test_shared_state_scheduler_reconciles_tasks_from_launch_until_they_end():
    scheduler = FirstFit(job("xyz"))
    scheduler.declared(view(agent("a", "cpus:2")))
    assert reconciled(scheduler) == []
    scheduler.answer()
    assert reconciled(scheduler) == [("x", "a"), ("y", "a")]
    scheduler.finish("x")
    assert reconciled(scheduler) == [("y", "a")]


def test_rejected_commit_does_not_change_which_tasks_are_reconciled():
    scheduler = FirstFit(job("x"), repeated := job("xy"))
    scheduler.declared(view(agent("a", "cpus:1")))
    scheduler.answer()
    scheduler.declared(view(agent("b", "cpus:2"), revision=2))
    scheduler.cancel(repeated)
    scheduler.answer(Rejection.INVALID)
    assert reconciled(scheduler) == [("x", "a")]


def test_need_of_a_waiting_task_has_the_tasks_priority_and_class():
    web = command_task("w", "w", None, "true", cpus=1, unit=UnitLabels(service="web", priority=2))
    cheap = command_task("c", "c", None, "true", cpus=1, revocation_cost=0)
    dear = command_task("d", "d", None, "true", cpus=1, revocation_cost=60)
    needs = FirstFit(Job("j", [web, cheap, dear])).declared()
    assert [(each.priority, each.service, each.preemptible) for each in needs] == [
        (2, True, False),
        (0, False, True),
        (0, False, False),
    ]


@pytest.mark.parametrize(("label", "name"), [("", "job"), ("own", "own")])
def test_claim_names_the_need_that_was_declared_for_its_task(label, name):
    waiting = command_task("t", "t", None, "true", cpus=1, unit=UnitLabels(need=label))
    scheduler = FirstFit(Job("job", [waiting]))
    assert scheduler.counts() == [(name, 1)]
    scheduler.declared(replace(view(agent("a", "cpus:1")), revision=FULL.revision + 1))
    (claim,) = scheduler.sent[-1].message.claims
    assert [each.value for each in claim.task.labels.labels] == [name]
    assert unit_labels(waiting.labels).need == label


def test_blocked_job_commits_nothing_and_then_claims_its_booked_agent():
    scheduler = FirstFit(Job("job", [command_task("t", "t", None, "true", cpus=1)]))
    cell = view(agent("a", "cpus:1"), agent("b", "cpus:1"))
    assert scheduler.counts(replace(cell, outlook=Outlook(blocked=frozenset({"job"}))))
    assert not scheduler.sent
    booked = Outlook({"job": {"b": 1}})
    scheduler.declared(replace(cell, outlook=booked, revision=cell.revision + 1))
    assert [claim.task.agent_id.value for claim in scheduler.sent[-1].message.claims] == ["b"]
