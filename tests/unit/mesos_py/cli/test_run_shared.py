"""The placement of `mesos-py run --scheduling shared`."""

import pytest

from mesos_py import CommandInfo, CommitResult, InvalidValue, Rejection, Resources
from mesos_py.cell.refusals import ELSEWHERE_S
from mesos_py.cli.commands.tasks.run import shared_options_of
from mesos_py.cli.running.job import Job, Spec
from mesos_py.cli.running.shared import SharedOptions, SharedPlacement
from mesos_py.v1.types_pb2 import Unavailability
from tests.kit.sdk.cell import agent, view


def placement(instances, ports=0, **options):
    job = Job(Spec("j", "j", CommandInfo(value="true"), Resources.of(cpus=1), instances, ports))
    return job, SharedPlacement(job, SharedOptions(**options))


def agents_of(transaction):
    return "".join(sorted(claim.task.agent_id.value for claim in transaction.message.claims))


def reject(shared, transaction, reason):
    result = CommitResult(outcome=CommitResult.REJECTED)
    for claim in transaction.message.claims:
        result.rejections.add(
            task_id=claim.task.task_id.value,
            agent_id=claim.task.agent_id.value,
            reason=reason,
            message="why",
        )
    return shared.on_result(result, 0, 0.5)


def test_run_transaction_packs_instances_onto_agents_up_to_its_task_limit():
    job, shared = placement(5)
    cell = view(agent("a"), agent("b", "cpus:3"), max_claims=4)
    assert agents_of(shared.decide(cell)) == "abbb"
    assert (job.queued, shared.decide(cell)) == (1, None)


def test_gang_waits_until_enough_ports_are_free():
    job, shared = placement(3, ports=2, gang=True)
    assert shared.decide(view(agent("a", "cpus:4;ports:[1-5]"))) is None
    assert (job.queued, shared.wait_reason) == (
        3,
        "the gang has 3 instances, and there is room for 2",
    )
    assert agents_of(shared.decide(view(agent("a", "cpus:4;ports:[1-6]")))) == "aaa"


def test_free_resources_are_used_before_preempting():
    _, shared = placement(3, precedence=1, preempt=True)
    cell = view(agent("a", "mem:1", tasks=(0, 0, 0, 0)), agent("b", "cpus:2"))
    assert agents_of(shared.decide(cell)) == "abb"
    assert shared.preempting


def test_rejected_transaction_is_retried_on_another_agent_first():
    _, shared = placement(1)
    cell = view(agent("a"), agent("b", "cpus:1"))
    tried = []
    for _ in range(3):
        tried.append(agents_of(transaction := shared.decide(cell)))
        assert reject(shared, transaction, Rejection.GUARANTEE) == ""
    assert tried == ["b", "a", "b"]
    assert reject(shared, shared.decide(cell), Rejection.INVALID) == "why"


def test_transaction_rejection_after_an_interrupt_ends_the_job():
    job, shared = placement(1)
    transaction = shared.decide(view(agent("a")))
    job.give_up(130)
    reject(shared, transaction, Rejection.WITHDRAWN)
    assert (job.done, job.exit_code) == (True, 130)


def test_shared_scheduling_options_are_parsed_and_validated():
    assert shared_options_of({}) is None
    assert shared_options_of({"precedence": 0}) == SharedOptions(False, 0, True)
    with pytest.raises(InvalidValue, match="--gang requires shared"):
        shared_options_of({"scheduling": "offers", "gang": True})
    with pytest.raises(InvalidValue, match="--instances: 2"):
        placement(2, gang=True)[1].decide(view(agent("a"), max_claims=1))


def test_waiting_gang_is_declared_as_one_gang_resource_need():
    _, shared = placement(3, gang=True)
    assert [(need.count, need.gang) for need in shared.needs()] == [(3, True)]


def test_gang_retries_until_it_avoids_resources_held_for_another_framework():
    _, shared = placement(3, gang=True)
    cell, ours = view(agent("a"), agent("b"), agent("c", "cpus:2")), {"a": 1, "b": 0, "c": 2}
    for _ in range(4):
        transaction = shared.decide(cell)
        if agents_of(transaction) == "acc":
            return
        result, left = CommitResult(outcome=CommitResult.REJECTED), dict(ours)
        for task in (claim.task for claim in transaction.message.claims):
            left[task.agent_id.value] -= 1
            reason = Rejection.GUARANTEE if left[task.agent_id.value] < 0 else Rejection.GANG
            ids = {"task_id": task.task_id.value, "agent_id": task.agent_id.value}
            result.rejections.add(reason=reason, **ids)
        shared.on_result(result, 0, 0.99)
        assert shared.not_before_s <= ELSEWHERE_S
    pytest.fail("the gang never claimed its own resources")


@pytest.mark.parametrize(
    ("agents", "message"),
    [
        ([], ""),
        ([agent("a", "mem:1"), agent("b", inactive="draining")], ""),
        ([agent("a"), agent("b", roles=())], "(1 of 2) have room for 4 when empty"),
        ([agent("a", roles=())], "the others do not match --host"),
        ([agent("a", total="cpus:9;gpus:1", roles=())], "the others accept only tasks with --gpus"),
        ([agent("a", "cpus:1", total="cpus:1;cpus(other):9")], "have room for 1 when empty"),
    ],
)
def test_gang_is_reported_as_too_large_only_if_it_would_not_fit_an_idle_cluster(agents, message):
    _, shared = placement(5, gang=True)
    assert shared.decide(view(*agents)) is None
    assert message in shared.too_large
    assert bool(shared.too_large) == bool(message)


def test_transaction_uses_a_machine_due_for_maintenance_last():
    due = agent("a")._replace(unavailability=Unavailability())
    assert agents_of(placement(1)[1].decide(view(due, agent("b", "cpus:2")))) == "b"
    assert agents_of(placement(3)[1].decide(view(due, agent("b", "cpus:2")))) == "abb"
