"""Metrics of a master, leading or not."""

from types import SimpleNamespace

from prometheus_client.parser import text_string_to_metric_families

from master.api.metrics.exporter import MasterMetrics
from mesos_py.telemetry.metrics import rendered
from tests.kit.master.core import World


def samples(numbers):
    text = rendered(numbers.families()).decode()
    families = text_string_to_metric_families(text)
    return {sample.name: sample.value for family in families for sample in family.samples}


def test_non_leader_exports_only_election_and_process_metrics():
    led = SimpleNamespace(elections=2, doubts=3, registrar=None, shell=None, epoch=0)
    found = samples(MasterMetrics(led))
    for name in (
        "time_seconds",
        "start_time_seconds",
        "open_fds",
        "max_fds",
        "process_cpu_seconds_total",
        "process_resident_memory_bytes",
    ):
        assert found.pop(f"mesos_py_master_{name}") > 0
    assert found == {
        "mesos_py_master_leading": 0,
        "mesos_py_master_epoch": 0,
        "mesos_py_master_elections_total": 2,
        "mesos_py_master_doubts_total": 3,
        "mesos_py_master_build_info": 1,
    }
    reported = {metric.name: metric.value for metric in MasterMetrics(led).local()}
    assert reported["master/elections"] == 2


def test_leader_also_exports_term_and_registry_metrics():
    certainty = SimpleNamespace(held=5)
    world = World()
    shell = SimpleNamespace(core=world.core, failures=1, lease=certainty, now=world.clock.now)
    figures = SimpleNamespace(batches=4, operations=9, bytes=100, seconds=0.5, last_seconds=0.125)
    registrar = SimpleNamespace(stats=figures, waiting=2)
    led = SimpleNamespace(elections=1, doubts=0, registrar=registrar, shell=shell, epoch=7)
    found = samples(MasterMetrics(led))
    assert found["mesos_py_master_leading"] == 1
    assert found["mesos_py_master_epoch"] == 7
    assert found["mesos_py_master_step_failures"] == 1
    assert found["mesos_py_master_held_total"] == 5
    assert found["mesos_py_master_registry_waiting"] == 2
    assert found["mesos_py_master_registry_operations_total"] == 9
