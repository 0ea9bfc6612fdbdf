r"""Train a small network with PyTorch's DistributedDataParallel, and resume after a stop.

    mesos-py run --torch -n 2 --mem 1GB --retry 3 --upload examples/training/ddp.py \
        -- python3 ddp.py /shared/model.pt

Every agent must see the checkpoint's directory. The program saves a checkpoint regularly, and on
SIGTERM, which a preemption or a time limit sends. Each batch depends only on the step and the rank,
so a resumed run ends with the same weights as an uninterrupted one.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import threading
import uuid
from pathlib import Path

import torch
import torch.distributed as dist
from torch import nn
from torch.utils.data import DataLoader

FEATURES = 8
BATCH_SIZE = 64
CHECKPOINT_STEPS = 100
LOADER_WORKERS = 2


class Batches:
    """A map-style dataset of this rank's inputs and targets, by step."""

    def __init__(self) -> None:
        self._rank, self._ranks = dist.get_rank(), dist.get_world_size()

    def __getitem__(self, step: int) -> tuple[torch.Tensor, torch.Tensor]:
        generator = torch.Generator().manual_seed(step * self._ranks + self._rank)
        inputs = torch.randn(BATCH_SIZE, FEATURES, generator=generator)
        return inputs, inputs.sin().sum(dim=1, keepdim=True)


def save(state: dict[str, object], path: Path) -> None:
    """Replace the checkpoint atomically, since the process can be killed at any time."""
    partial = path.with_name(f"{path.name}.{uuid.uuid4().hex}")
    with partial.open("wb") as file:
        torch.save(state, file)
        file.flush()
        os.fsync(file.fileno())
    partial.replace(path)


def is_any_set(event: threading.Event) -> bool:
    """Return whether the event is set in any rank, so that all ranks stop after the same step."""
    count = torch.tensor(int(event.is_set()))
    dist.all_reduce(count)
    return bool(count)


def train(checkpoint: Path, steps: int) -> bool:
    """Train up to step `steps`, from the checkpoint if it exists. Return False if stopped early."""
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    is_leader = dist.get_rank() == 0
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(FEATURES, 32), nn.Tanh(), nn.Linear(32, 1))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)

    # Only rank 0 reads the checkpoint, because a network file system may show other ranks a stale
    # file.
    loaded = [torch.load(checkpoint) if is_leader and checkpoint.exists() else None]
    dist.broadcast_object_list(loaded)
    done = 0
    if (state := loaded[0]) is not None:
        model.load_state_dict(state["model"])
        optimizer.load_state_dict(state["optimizer"])
        done = state["step"]
    print(f"rank {dist.get_rank()} of {dist.get_world_size()} starts after step {done}", flush=True)

    parallel = nn.parallel.DistributedDataParallel(model)
    todo = range(done + 1, steps + 1)
    loader = DataLoader(Batches(), batch_size=None, sampler=todo, num_workers=LOADER_WORKERS)
    is_stopped = False
    for step, (inputs, targets) in zip(todo, loader, strict=True):
        loss = nn.functional.mse_loss(parallel(inputs), targets)
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        is_stopped = is_any_set(stop) and step < steps
        if is_leader and (step % CHECKPOINT_STEPS == 0 or step == steps or is_stopped):
            state = {"model": model.state_dict(), "optimizer": optimizer.state_dict(), "step": step}
            save(state, checkpoint)
            print(f"step {step}: loss {loss.item():.8f}", flush=True)
        if is_stopped:
            print(f"rank {dist.get_rank()} stops after step {step}", flush=True)
            break
    dist.barrier()
    return not is_stopped


def main() -> None:
    """Join the process group that the environment describes, and train."""
    parser = argparse.ArgumentParser(description="Train a small network on CPUs.")
    parser.add_argument("checkpoint", type=Path)
    parser.add_argument("--steps", type=int, default=2000)
    arguments = parser.parse_args()
    dist.init_process_group("gloo")
    is_complete = train(arguments.checkpoint, arguments.steps)
    dist.destroy_process_group()
    sys.exit(0 if is_complete else 128 + signal.SIGTERM)


if __name__ == "__main__":
    main()
