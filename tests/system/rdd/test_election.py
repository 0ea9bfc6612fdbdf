import pytest

from frameworks.rdd import SparkConf, SparkContext
from frameworks.rdd.backends import mesos
from tests.kit.masters import Masters

pytestmark = pytest.mark.needs("java")


@pytest.mark.extended
def test_rdd_driver_started_after_the_leader_died_waits_for_the_next_leader(tmp_path, monkeypatch):
    # Shorter than the election, which lasts until the dead leader's session expires.
    monkeypatch.setattr(mesos, "_CONNECT_S", 3.0)
    with Masters(tmp_path, count=2, zk_session_timeout="6s") as masters:
        masters.start_agent("a", resources="cpus:1;mem:1200", registration_backoff="100ms")
        masters.leader().kill()
        with SparkContext(masters.url, conf=SparkConf().set("spark.ui.enabled", False)) as sc:
            assert sc.range(10).sum() == 45
