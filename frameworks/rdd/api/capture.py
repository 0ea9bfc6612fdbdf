"""Capture closures at the points where PySpark does.

A pipeline is a chain of `live` nodes: they hold the user's function objects, so each job sees
the current values of their variables.  Capturing copies the chain with those values fixed.  The
original stays live, because RDDs derived from it later must see later values.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from frameworks.rdd.compute.lineage import Mapped, Node, Shuffled
from frameworks.rdd.driver import closures

if TYPE_CHECKING:
    from frameworks.rdd.api.jobs import JobContext


def capture(ctx: JobContext, node: Node, *, keep_id: bool = False) -> Node:
    """Copy the pipeline that ends in `node`, or return `node` if it is not live.

    Raises NotPicklable.
    """
    pipeline: list[Mapped | Shuffled] = []
    parents: tuple[Node, ...] = (node,)
    while parents and isinstance(parents[0], Mapped | Shuffled) and parents[0].live:
        pipeline.append(parents[0])
        parents = parents[0].parents
    if not pipeline:
        return node
    pipeline.reverse()
    snapshot = closures.snapshot([each.function for each in pipeline], ctx.runner, nodes=pipeline)
    for index, each in enumerate(pipeline):
        # One stage can contain several copies of a node, so each needs its own id.
        number = each.id if keep_id and each is node else ctx.next_id()
        function: Any = partial(snapshot.call, index)
        parents = (replace(each, id=number, parents=parents, function=function, live=False),)
    return parents[0]
