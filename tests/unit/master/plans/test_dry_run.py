"""The targets that the dry run of a plan lists."""

from master.api.operator.plans import add_dry_run
from master.api.operator.visibility import EVERYTHING
from master.plans import output
from master.plans.reports import as_dict
from mesos_py.v1.plan_pb2 import Review
from tests.kit.gpu_world import GpuWorld
from tests.kit.master.plans import load_plan

GPU_SLOTS = '[[group]]\nname = "gpu"\nslots = "gpus"'


def dry_run(*, other_cpus):
    """Give both GPUs of a server to `vision`, while `speech` uses one and has a CPU job."""
    world = GpuWorld(allocator="plan")
    world.add_gpu_host(2)
    for role, gpus, cpus in (("speech", 1, 1), ("speech", 0, other_cpus), *[("vision", 1, 1)] * 2):
        world.submit("run_s=1000", role=role, gpus=gpus, cpus=cpus, mem=64)
        world.run_for(2)
    plan = load_plan({"vision": "owned = 2, lend = true", "speech": "borrow = true"}, "", GPU_SLOTS)
    add_dry_run(review := Review(), world.core.cluster, plan, EVERYTHING, world.now())
    return review


def test_dry_run_lists_a_role_that_loses_a_gpu_although_its_cpus_fill_as_many_slots(capsys):
    review = dry_run(other_cpus=9)

    targets = {each.consumer: each for each in review.targets}
    assert [each.role for each in review.victims] == ["speech"]
    speech = targets["speech"]
    assert (speech.used["gpus"], speech.before["gpus"], speech.after["gpus"]) == (1, 1, 0)
    assert dict(targets["vision"].after) == {"slots": 2}
    output.dry_run(as_dict(review))
    assert "speech" in capsys.readouterr().out.partition("would be reclaimed")[2].split()


def test_dry_run_stays_in_slots_if_they_show_the_loss():
    targets = {each.consumer: each for each in dry_run(other_cpus=1).targets}

    assert targets["speech"].used["slots"] == 1 > targets["speech"].after["slots"]
