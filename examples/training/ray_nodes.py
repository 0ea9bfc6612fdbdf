"""Run a task on every node of a Ray cluster, and print the node's resources. See ray.sh."""

from __future__ import annotations

import os

import ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy


def main() -> None:
    """Print one line per node."""
    ray.init()
    read_rank = ray.remote(lambda: os.environ["MESOS_PY_INSTANCE"])
    for node in ray.nodes():
        here = NodeAffinitySchedulingStrategy(node["NodeID"], soft=False)
        rank = ray.get(read_rank.options(scheduling_strategy=here).remote())
        resources = node["Resources"]
        megabytes = (resources["memory"] + resources["object_store_memory"]) / 2**20
        print(f"node {rank}: {resources['CPU']:g} CPUs, {megabytes:g} MB")


if __name__ == "__main__":
    main()
