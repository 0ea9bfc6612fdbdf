"""The flow queue while ZooKeeper elects a new master."""

import pytest

from tests.kit.flow.service import Service
from tests.kit.masters import Masters

pytestmark = pytest.mark.needs("java")


@pytest.mark.extended
def test_every_flow_scheduler_task_runs_once_across_a_leader_change(tmp_path):
    started, go = tmp_path / "started", tmp_path / "go"
    script = f"echo $MESOS_PY_INSTANCE >> {started}; until [ -e {go} ]; do sleep 0.05; done"
    with Masters(tmp_path, count=2) as masters:
        masters.start_agents("a", "b", resources="cpus:2;mem:1024", registration_backoff="100ms")
        with Service(masters, tmp_path, "--solver", "ortools") as service:
            before = service.submit("-n", "6", script)
            service.wait_for(before, *["running"] * 4, "waiting", "waiting")
            masters.leader().kill()
            during = service.submit("exit 7")
            go.touch()
            assert (service.wait(before), service.wait(during)) == (0, 7)
    assert sorted(started.read_text().split()) == list("012345")
