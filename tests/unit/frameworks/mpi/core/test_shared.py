"""The placement of `mesos-py mpi run --scheduling shared`."""

from frameworks.common.gang import GangRequest
from frameworks.mpi.core.shared import SharedGang
from mesos_py import CommitResult, Rejection, Resources, command_task
from mesos_py.v1.types_pb2 import Unavailability
from tests.kit.sdk.cell import agent, view

NOW_S = 1_800_000_000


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


def test_ranks_avoid_an_agent_whose_maintenance_the_time_limit_reaches():
    window = Unavailability(start={"nanoseconds": (NOW_S + 600) * 10**9})
    cell = view(agent("a")._replace(unavailability=window))
    request = GangRequest(1, Resources.of(cpus=1))

    assert SharedGang(request, 500).place(cell, "a", 0.0, NOW_S)
    assert SharedGang(request, 700).place(cell, "a", 0.0, NOW_S) is None


def test_ranks_claim_agents_with_one_value_of_the_attribute():
    cell = view(agent("a", "cpus:2"), agent("b", "cpus:2"), agent("c"))
    shared = SharedGang(GangRequest(4, Resources.of(cpus=1), same="hostname"))

    assert shared.place(cell, "ab", 0.0) is None
    assert [share.agent_id for share in shared.place(cell, "abc", 0.0)] == ["c"]
