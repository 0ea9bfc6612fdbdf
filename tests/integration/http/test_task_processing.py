"""Yelp's unmodified Task Processing, an Apache Mesos batch framework, on a mesos-py cluster.

It is a framework, not a library: it builds complete tasks (a container and every kind of resource,
even with a zero quantity), selects agents by attribute, suppresses and revives, and tails task
output over HTTP at the address in the offer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NoReturn

import pytest

from tests.kit.cluster import Cluster
from tests.kit.pymesos_programs import TaskProcessing, master_of, need_pymesos, serving

# task_processing always runs its tasks as root.
pytestmark = pytest.mark.needs("root")

SIZE = "cpus:4;mem:4096;disk:100;ports:[21000-21099]"


@pytest.fixture
def cluster(tmp_path: Path, lacking: Callable[[str], NoReturn]) -> Iterator[Cluster]:
    need_pymesos(lacking)
    with serving(tmp_path / "cluster") as made:
        yield made


def test_task_processing_library_constraints_select_agents_by_attribute(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.start_agent("a", SIZE, attributes="pool:batch;rack:r1")
    cluster.start_agent("b", SIZE, attributes="pool:batch;rack:r2")
    cluster.start_agent("c", SIZE, attributes="pool:web;rack:r2")
    (tmp_path / "input").write_text("fetched\n")
    with TaskProcessing(tmp_path / "p", master_of(cluster), pool="batch") as program:
        program.wait("control", "registered")
        program.run(
            "good",
            'grep fetched input && test "$A" = b && test "$PORT0" -ge 21000',
            uris=[str(tmp_path / "input")],
            environment={"A": "b"},
            constraints=[["rack", "==", "r2"]],
        )
        program.run("long", "exec sleep 1000", constraints=[["rack", "LIKE", ".*1"]])
        assert program.wait_for_task_event("finished", "good.1")[0] == cluster.agent_id("b")
        assert program.wait_for_task_event("running", "long.1")[0] == cluster.agent_id("a")
        program.tell({"kill": "long.1"})
        program.wait_for_task_event("killed", "long.1")
        for state in ("staging", "starting"):
            # These may repeat, because it retries when an offer is gone before it is accepted.
            assert {each[0] for each in program.printed(state)} == {"good.1", "long.1"}
        assert program.leave() == 0
        assert (
            program.printed("error") == program.printed("failed") == program.printed("lost") == []
        )
    cluster.wait_until(lambda: not cluster.operator.frameworks().frameworks)


@pytest.mark.extended
def test_task_processing_library_retries_failed_tasks_and_tails_task_output(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.start_agent("a", SIZE)
    with TaskProcessing(tmp_path / "p", master_of(cluster), retries=1) as program:
        program.wait("control", "registered")
        program.run("writes", "echo some; echo more; echo wrong >&2; exec sleep 1000")
        program.run("bad", "exit 3")
        assert program.wait_for_task_event("failed", "bad.1") == (cluster.agent_id("a"), "0/1")
        assert ["bad.1", cluster.agent_id("a"), "1/1"] in program.printed("running")
        assert [each[0] for each in program.printed("failed")] == ["bad.1"]
        # It polls every ten seconds.
        program.wait("stdout", "more")
        program.wait("stderr", "wrong")
        assert program.printed("stdout") == ["some", "more"]
        assert program.leave() == 0
    cluster.wait_until(lambda: not cluster.used())
