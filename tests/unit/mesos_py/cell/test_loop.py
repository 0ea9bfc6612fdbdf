"""The retry loop."""

import pytest

from mesos_py import CommitResult, InvalidValue, Job, JobLoop, Rejection, Resources
from mesos_py.cell.backoff import backoff_s
from tests.kit.sdk.cell import agent, task, view

CELL = view(agent("a", "cpus:2"))


def first_fit(transaction, tasks):
    for each in tasks:
        need = Resources.from_proto("resources", each.resources)
        for candidate in transaction.agents():
            if transaction.free(candidate).contains(need):
                transaction.launch(each, candidate)
                break


class Loop(JobLoop):
    def __init__(self, *jobs):
        self.failed = []
        super().__init__(
            first_fit, "p", lambda: 0.5, lambda job, why: self.failed.append((job.name, why))
        )
        for each in jobs:
            self.submit(each)

    def next_ids(self, cell=CELL, now_s=0.0):
        transaction = self.step(cell, now_s)
        if transaction is None:
            return None
        self.sent = transaction
        return "".join(claim.task.task_id.value for claim in transaction.message.claims)

    def answer(self, rejected="", reason=Rejection.RESOURCES, now_s=0.0, **fields):
        result = CommitResult(
            transaction_id=self.sent.message.transaction_id,
            launched=len(self.sent) - len(rejected),
            **fields,
        )
        for name in rejected:
            result.rejections.add(task_id=name, reason=reason, message="why")
        self.on_result(result, now_s)


def job(names, **options):
    return Job(names, [task(name) for name in names], **options)


def test_unplaced_tasks_are_requeued_behind_other_jobs():
    loop = Loop(job("abc"), job("x"))
    assert loop.next_ids() == "ab"
    assert loop.next_ids() is None
    loop.answer("b")
    assert loop.next_ids() == "x"
    loop.answer()
    assert loop.next_ids() == "bc"
    loop.answer()
    assert (loop.idle, loop.commits, loop.conflicts) == (True, 3, 1)


def test_unplaceable_gang_waits_for_a_cell_state_change_without_blocking_others():
    loop = Loop(job("abc", gang=True), job("x"))
    assert loop.next_ids() == "x"
    loop.answer()
    assert loop.next_ids(view(agent("a"))) is None
    assert loop.next_ids(view(agent("a"), revision=2)) == "abc"


def test_first_transaction_retry_is_immediate_and_later_ones_back_off():
    loop = Loop(job("a"))
    for _ in range(2):
        assert loop.next_ids() == "a"
        loop.answer("a")
    assert (loop.next_ids(), loop.next_s(0)) == (None, 0.025)
    assert loop.next_ids(now_s=0.025) == "a"
    assert backoff_s(10_000, 1) == 5


def test_pending_transaction_does_not_block_scheduling_of_the_next_job():
    loop = Loop(job("a"), job("x"))
    loop.next_ids()
    loop.answer(outcome=CommitResult.PENDING)
    assert loop.next_ids() == "x"
    loop.answer()
    assert not loop.idle


def test_shared_state_scheduler_fails_invalid_jobs_without_blocking_others():
    loop = Loop(job("a", precedence=11), job("bc", gang=True), job("d"), job("e"))
    small = view(agent("a"), max_claims=1)
    assert loop.next_ids(small) == "d"
    loop.answer("d", Rejection.INVALID)
    assert loop.next_ids(small) == "e"
    assert [name for name, _ in loop.failed] == ["a", "bc", "d"]


def test_shared_state_scheduler_does_not_retry_cancelled_or_withdrawn_tasks():
    cancelled = job("a")
    loop = Loop(cancelled, job("b"))
    loop.next_ids()
    loop.cancel(cancelled)
    loop.answer("a")
    loop.next_ids()
    loop.answer("b", Rejection.WITHDRAWN)
    assert loop.idle


@pytest.mark.parametrize("names", ["", "aa"])
def test_job_without_tasks_or_with_duplicate_ids_is_rejected(names):
    with pytest.raises(InvalidValue):
        Loop(job(names))
