"""A probe that queries masters and agents from a host on their network.

`python -m tests.kit.chaos.probe MASTER` prints a View as JSON. It is a separate process because a
connection belongs to the network namespace of the thread that opens it, and gRPC chooses its own
threads.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import asdict
from typing import Final

import click

from mesos_py.base.address import parse_address
from mesos_py.operator import OperatorClient
from mesos_py.resources import Resources
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1 import agent_operator_pb2 as agent_op
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2_grpc import AgentOperatorServiceStub
from tests.kit.chaos.checker import AgentView, View
from tests.kit.chaos.daemons import HostDaemon
from tests.kit.chaos.workload import ROOT
from tests.kit.chaos.writer import ROLE

_LIMIT_S: Final = 60.0
_MASTER_S: Final = 10.0
_AGENT_S: Final = 5.0


def ask(operator: HostDaemon, master: str) -> View | None:
    """Run the probe on the operator's host and return its view, or None if it fails."""
    argv = operator.module("probe", master)
    try:
        ended = operator.host.inside(
            lambda: subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=_LIMIT_S)
        )
    except subprocess.TimeoutExpired:
        return None
    if ended.returncode != 0:
        return None
    found = json.loads(ended.stdout)
    agents = tuple(
        AgentView(**{**each, "containers": tuple(each["containers"])}) for each in found["agents"]
    )
    return View(agents, tuple(found["tasks"]), found["step_failures"], found["stored"])


def query_cluster(master: str) -> View:
    """Query the cluster. Raise MesosPyError or grpc.RpcError if a daemon does not respond."""
    with OperatorClient(master, timeout_s=_MASTER_S) as client:
        tasks = client.execute(op.Call(type=op.Call.GET_TASKS)).get_tasks
        living = [*tasks.tasks, *tasks.unreachable_tasks]
        metrics = client.execute(op.Call(type=op.Call.GET_METRICS)).get_metrics.metrics
        weights = client.execute(op.Call(type=op.Call.GET_WEIGHTS)).get_weights.weight_infos
        numbers = {metric.name: metric.value for metric in metrics}
        return View(
            tuple(_agent(each) for each in client.agents()),
            tuple(task.task_id.value for task in living),
            numbers["master/step_failures"],
            next((round(each.weight) for each in weights if each.role == ROLE), None),
        )


def _agent(row: op.Response.GetAgents.Agent) -> AgentView:
    info = row.agent_info
    return AgentView(
        name=info.hostname,
        state="unhealthy" if row.problems else row.state,
        total=_text(row.total_resources),
        allocated=_text(row.allocated_resources),
        offered=_text(row.offered_resources),
        running_tasks=row.running_tasks,
        containers=_containers(f"{info.ip}:{info.port}") if row.state == "connected" else (),
    )


def _containers(address: str) -> tuple[str, ...]:
    with rpc.open_blocking_channel(parse_address(address), Identity.from_environment()) as channel:
        call = agent_op.Call(type=agent_op.Call.GET_CONTAINERS)
        response = AgentOperatorServiceStub(channel).Execute(call, timeout=_AGENT_S)
        return tuple(each.container_id.value for each in response.get_containers.containers)


def _text(resources: Sequence[pb.Resource]) -> str:
    return str(Resources.from_proto("resources", resources)) if resources else ""


def main(argv: Sequence[str]) -> None:
    click.echo(json.dumps(asdict(query_cluster(argv[0]))))


if __name__ == "__main__":
    main(sys.argv[1:])
