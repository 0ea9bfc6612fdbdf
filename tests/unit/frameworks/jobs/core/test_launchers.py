"""The refusal of commands with which a PyTorch gang would train separate models."""

import pytest

from frameworks.jobs.core.spec import intake
from frameworks.jobs.core.spec.job import parse_job
from mesos_py.errors import InvalidValue


def job(command, **fields):
    gang = {"name": "train", "type": "batch", "instances": 2, "gang": {"torch": True}}
    return gang | {"command": command} | fields


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        (["torchrun", "--standalone", "train.py"], "remove --standalone"),
        ("cd src && uv run /opt/bin/torchrun \\\n --nnodes=1 train.py", "remove --standalone"),
        (["sh", "-c", "python -m torch.distributed.run --nnodes 3 train.py"], "and --nnodes"),
        ("accelerate launch train.py --cpu", "accelerate launch --cpu"),
        ("cd src && deepspeed train.py", "with torchrun"),
        ("fabric run train.py", "--num-nodes $WORLD_SIZE --node-rank $RANK"),
    ],
)
def test_launcher_that_ignores_the_gang_is_refused_with_advice(command, advice):
    with pytest.raises(InvalidValue) as raised:
        intake.read(job(command))
    assert raised.value.field == "command"
    assert advice in raised.value.reason
    # A job that is already stored must still load.
    parse_job(job(command))


@pytest.mark.parametrize(
    ("command", "fields"),
    [
        ("torchrun train.py --standalone", {}),
        ("torchrun --nnodes 2 train.py", {}),
        ("pip install deepspeed && torchrun train.py --strategy deepspeed", {}),
        ("torchrun --nnodes $WORLD_SIZE train.py", {}),
        ("torchrun -m train; report --standalone", {}),
        ("torchrun --standalone train.py", {"instances": 1}),
        ("torchrun --standalone train.py", {"gang": True}),
        ("accelerate launch train.py", {"gpus": 1}),
        ("accelerate launch --cpu train.py", {}),
        ("accelerate launch --config_file=cpu.yaml train.py", {}),
        ("fabric run --num_nodes=$WORLD_SIZE --node_rank=$RANK train.py", {}),
    ],
)
def test_launcher_that_suits_the_job_is_accepted(command, fields):
    intake.read(job(command, **fields))
