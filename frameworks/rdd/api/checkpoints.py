"""RDD checkpoints: partitions saved to files so that the lineage can be truncated."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from frameworks.rdd.api import output_commit
from frameworks.rdd.compute import file_input

if TYPE_CHECKING:
    from frameworks.rdd.api.jobs import JobContext
    from frameworks.rdd.compute.lineage import Node


def write(ctx: JobContext, node: Node, directory: str) -> None:
    """Save all partitions of `node` to `directory` and truncate its lineage."""
    output_commit.save(ctx, node, directory, partial(output_commit.write_pickles, 0), "")
    node.checkpoint = directory
    node.parents = ()
    node.shuffle = None


def read(directory: str, split: int) -> Iterator[Any]:
    """Read the elements of one checkpointed partition."""
    url = f"{directory}/{output_commit.part_name(split)}"
    return file_input.read_pickles(file_input.FileSplit(url, 0, 0))


def find_marked(node: Node, wanted: set[int]) -> list[Node]:
    """Return the nodes in the lineage of `node` whose ids are in `wanted`, oldest first."""
    found, seen = [], set()
    pending = [node]
    while pending:
        node = pending.pop()
        if node.id in seen or node.checkpoint:
            continue
        seen.add(node.id)
        if node.id in wanted and not node.live:
            found.append(node)
        pending += node.parents
        if node.shuffle is not None and node.shuffle.parent is not None:
            pending.append(node.shuffle.parent)
    return sorted(found, key=_id)


def _id(node: Node) -> int:
    return node.id
