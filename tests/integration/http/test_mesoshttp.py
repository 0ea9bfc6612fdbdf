"""The unmodified Apache Mesos scheduler library mesoshttp on a mesos-py cluster.

Unlike pymesos, it opens a connection per call, lets the HTTP library follow redirects and reads
records line by line.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NoReturn

import pytest

from tests.kit.cluster import Cluster
from tests.kit.pymesos_programs import MesosHttpScheduler, master_of, need_pymesos, serving


@pytest.fixture
def cluster(tmp_path: Path, lacking: Callable[[str], NoReturn]) -> Iterator[Cluster]:
    need_pymesos(lacking)
    with serving(tmp_path / "cluster", echoed=True) as made:
        yield made


def scheduler_of(cluster: Cluster, directory: Path, framework_id: str = "") -> MesosHttpScheduler:
    return MesosHttpScheduler(directory, f"http://{master_of(cluster)}", framework_id)


def test_mesoshttp_launches_reconciles_and_kills_command_tasks(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.start_agent("a")
    with scheduler_of(cluster, tmp_path / "p") as scheduler:
        framework_id = scheduler.wait("registered")
        scheduler.launch("good", "test -d $MESOS_SANDBOX")
        scheduler.launch("bad", "exit 3")
        scheduler.launch("long", "exec sleep 1000")
        scheduler.wait("TASK_FINISHED", "good")
        scheduler.wait("TASK_FAILED", "bad")
        scheduler.wait("TASK_RUNNING", "long")
        scheduler.tell({"reconcile": ["long", "nobody"]})
        scheduler.wait("TASK_RUNNING", "long", count=2)
        scheduler.tell({"kill": "long"})
        scheduler.wait("TASK_KILLED", "long")
        # The library acknowledges updates automatically.
        cluster.wait_for_history(framework_id, 3)
        scheduler.tell({"stop": None})
        assert scheduler.process.wait(60) == 0
        assert scheduler.printed("error") == []
    cluster.wait_until(lambda: not cluster.operator.frameworks().frameworks)


@pytest.mark.extended
def test_restarted_mesoshttp_scheduler_resubscribes_and_keeps_its_tasks(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.start_agent("a")
    with scheduler_of(cluster, tmp_path / "p") as first:
        framework_id = first.wait("registered")
        first.launch("long", "exec sleep 1000")
        first.wait("TASK_RUNNING", "long")
        first.kill()
    with scheduler_of(cluster, tmp_path / "p", framework_id) as second:
        assert second.wait("registered") == framework_id
        second.tell({"reconcile": ["long"]})
        second.wait("TASK_RUNNING", "long")
        second.launch("short", "true")
        second.wait("TASK_FINISHED", "short")
        second.tell({"kill": "long"})
        second.wait("TASK_KILLED", "long")
        assert second.leave() == 0
