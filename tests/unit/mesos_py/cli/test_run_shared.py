"""The placement of `mesos-py run --scheduling shared`."""

import pytest

from mesos_py import CommandInfo, CommitResult, InvalidValue, Rejection, Resources
from mesos_py.cli.commands.tasks.run import shared_options_of
from mesos_py.cli.running.job import Job, Spec
from mesos_py.cli.running.shared import SharedOptions, SharedPlacement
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


def test_instances_are_spread_within_the_masters_limit():
    job, shared = placement(5)
    cell = view(agent("a"), agent("b"), max_claims=4)
    assert agents_of(shared.decide(cell)) == "aabb"
    assert (job.queued, shared.decide(cell)) == (1, None)


def test_gang_counts_ports_too():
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


def test_agent_with_a_hidden_rule_is_avoided_while_there_is_another():
    _, shared = placement(1)
    cell = view(agent("a"), agent("b", "cpus:1"))
    tried = []
    for _ in range(3):
        tried.append(agents_of(transaction := shared.decide(cell)))
        assert reject(shared, transaction, Rejection.GUARANTEE) == ""
    assert tried == ["a", "b", "a"]
    assert reject(shared, shared.decide(cell), Rejection.INVALID) == "why"


def test_rejection_after_an_interrupt_ends_the_job():
    job, shared = placement(1)
    transaction = shared.decide(view(agent("a")))
    job.give_up(130)
    reject(shared, transaction, Rejection.WITHDRAWN)
    assert (job.done, job.exit_code) == (True, 130)


def test_options():
    assert shared_options_of({}) is None
    assert shared_options_of({"precedence": 0}) == SharedOptions(False, 0, True)
    with pytest.raises(InvalidValue, match="--gang requires shared"):
        shared_options_of({"scheduling": "offers", "gang": True})
    with pytest.raises(InvalidValue, match="--instances: 2"):
        placement(2, gang=True)[1].decide(view(agent("a"), max_claims=1))
