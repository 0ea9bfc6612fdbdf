"""Master failover with third-party scheduler libraries, which find the next leader through
ZooKeeper as they do with Apache Mesos.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NoReturn

import pytest

from tests.kit.cluster import LOOPBACK, ON
from tests.kit.masters import Masters
from tests.kit.pymesos_programs import MesosHttpScheduler, Scheduler, need_pymesos
from tests.kit.zookeeper import NEEDS

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture
def masters(tmp_path: Path, lacking: Callable[[str], NoReturn]) -> Iterator[Masters]:
    need_pymesos(lacking)
    directory = tmp_path / "cluster"
    directory.mkdir()
    # Clients are redirected to the leader by this hostname.
    with Masters(directory, hostname=LOOPBACK, http_heartbeat_after_event=ON) as made:
        yield made


@pytest.mark.parametrize("library", [Scheduler, MesosHttpScheduler], ids=["pymesos", "mesoshttp"])
@pytest.mark.extended
def test_third_party_scheduler_finds_the_new_leader_and_keeps_its_tasks(
    masters: Masters, tmp_path: Path, library: type[Scheduler]
) -> None:
    masters.start_agent("a")
    gate = tmp_path / "gate"
    with library(tmp_path / "p", masters.url) as scheduler:
        framework_id = scheduler.wait("registered")
        returns = len(scheduler.printed(library.returned))
        scheduler.launch("long", "exec sleep 1000")
        # Exits when the gate file appears, with or without a master.
        scheduler.launch("gated", f"while [ ! -e {gate} ]; do sleep 0.05; done")
        scheduler.wait("TASK_RUNNING", "long")
        scheduler.wait("TASK_RUNNING", "gated")
        old = masters.leader()
        old.kill()
        gate.touch()
        masters.wait_for_leader(other_than=old)
        # Until it reconnects, the scheduler cannot send any calls.
        scheduler.wait(library.returned, count=returns + 1)
        scheduler.wait("TASK_FINISHED", "gated")
        scheduler.launch("short", "true")
        scheduler.wait("TASK_FINISHED", "short")
        scheduler.tell({"kill": "long"})
        scheduler.wait("TASK_KILLED", "long")
        assert scheduler.printed("TASK_LOST") == scheduler.printed("error") == []
        [found] = masters.operator.frameworks().frameworks
        assert found.framework_info.id.value == framework_id
        scheduler.tell({"stop": None})
        assert scheduler.process.wait(60) == 0
    masters.wait_until(lambda: not masters.operator.frameworks().frameworks)
