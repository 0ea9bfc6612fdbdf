"""Train for a few steps on data that differs by rank, and print the world and the weights.

The argument selects the library. Further arguments, such as num_nodes=2, go to its constructor.
"""

import os
import sys

import torch
from torch import nn
from torch.utils.data import DataLoader


def batch(rank):
    return torch.full((4, 2), rank + 1.0)


def train(model, rank, backward=torch.Tensor.backward):
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    for _ in range(3):
        optimizer.zero_grad()
        backward(model(batch(rank)).square().mean())
        optimizer.step()


def plain(model):
    torch.distributed.init_process_group("gloo")
    rank, size = torch.distributed.get_rank(), torch.distributed.get_world_size()
    train(nn.parallel.DistributedDataParallel(model), rank)
    return rank, size


def accelerate(model, **options):
    from accelerate import Accelerator

    accelerator = Accelerator(**options)
    train(accelerator.prepare(model), accelerator.process_index, accelerator.backward)
    return accelerator.process_index, accelerator.num_processes


def fabric(model, **options):
    from lightning import Fabric

    made = Fabric(**options)
    if "LT_CLI_USED" not in os.environ:
        made.launch()
    train(made.setup(model), made.global_rank, made.backward)
    return made.global_rank, made.world_size


def module_class(model):
    from lightning import LightningModule

    class Module(LightningModule):
        def __init__(self):
            super().__init__()
            self.model = model

        def training_step(self, _):
            return self.model(batch(self.global_rank)).square().mean()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), lr=0.01)

        def train_dataloader(self):
            return DataLoader(range(12))

    return Module


def trainer(model, **options):
    from lightning import Trainer

    made = Trainer(max_steps=3, barebones=True, **options)
    made.fit(module_class(model)())
    return made.global_rank, made.world_size


def cli(model, run):
    from lightning.pytorch.cli import LightningCLI

    arguments = ["fit"] * run + ["--trainer.max_steps=3", "--trainer.barebones=true"]
    made = LightningCLI(module_class(model), args=arguments, run=bool(run))
    if not run:
        made.trainer.fit(made.model)
    return made.trainer.global_rank, made.trainer.world_size


if __name__ == "__main__":
    torch.manual_seed(0)
    model = nn.Linear(2, 1)
    options = {name: int(value) for name, value in (each.split("=") for each in sys.argv[2:])}
    rank, size = globals()[sys.argv[1]](model, **options)
    sys.stdout.write(f"rank {rank} of {size} has the weights {model.weight.tolist()}\n")
    if torch.distributed.is_initialized():
        torch.distributed.barrier()
        torch.distributed.destroy_process_group()
