"""The placement of `mesos-py mpi run --scheduling shared`."""

from frameworks.common.gang import GangRequest
from frameworks.mpi.core.shared import SharedGang
from mesos_py import CommitResult, Rejection, Resources, command_task
from tests.kit.sdk.cell import agent, view


def test_rejected_transaction_moves_ranks_to_other_agents():
    cell, shared = (
        view(agent("a"), agent("b", "cpus:2")),
        SharedGang(GangRequest(3, Resources.of(cpus=1))),
    )

    def place():
        return {share.agent_id: share.slots for share in shared.place(cell, "ab", 100.0)}

    assert place() == {"a": 3}
    assert shared.transaction(cell, [command_task("t", "t", "a", "true", cpus=3)])
    result = CommitResult(outcome=CommitResult.REJECTED)
    result.rejections.add(task_id="t", agent_id="a", reason=Rejection.GUARANTEE)
    shared.back_off(0.0, 0.5, result)
    assert sum(place().values()) == 3
    assert place()["a"] < 3
