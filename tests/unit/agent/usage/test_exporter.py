"""The agent's series for Prometheus."""

from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from agent.core.operator_views import Container
from agent.usage.exporter import families
from agent.usage.statistics import statistics
from mesos_py.telemetry.metrics import rendered
from mesos_py.v1 import types_pb2 as pb


def container(
    container_id: str, *tasks: str, custom: bool = False, executor: str = "", **numbers: Any
) -> Container:
    return Container(
        framework_id=pb.FrameworkID(value="f"),
        executor_id=pb.ExecutorID(value=executor or (tasks[0] if tasks else "x")),
        container_id=pb.ContainerID(value=container_id),
        task_ids=[pb.TaskID(value=each) for each in tasks],
        custom_executor=custom,
        resource_statistics=statistics(numbers, 1.0),
    )


def samples(*containers: Container) -> dict[tuple[str, str], tuple[dict[str, str], float, str]]:
    """Return labels, value and type, keyed by metric name and container."""
    text = rendered(families(containers)).decode()
    return {
        (sample.name, sample.labels["container"]): (sample.labels, sample.value, family.type)
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def test_container_series_have_framework_executor_task_and_container_labels():
    found = samples(
        container("c1", "t1", memory_bytes=5, cpu_user_seconds=0.5), container("c2", "t2", pids=3)
    )
    labels = {"framework": "f", "executor": "t1", "task": "t1", "container": "c1"}
    assert found == {
        ("mesos_py_container_memory_bytes", "c1"): (labels, 5, "gauge"),
        ("mesos_py_container_cpu_user_seconds_total", "c1"): (labels, 0.5, "counter"),
        ("mesos_py_container_pids", "c2"): (
            {"framework": "f", "executor": "t2", "task": "t2", "container": "c2"},
            3,
            "gauge",
        ),
    }


def test_custom_executor_series_has_an_empty_task_label():
    found = samples(container("c", "t1", "t2", custom=True, executor="x", pids=1))
    assert found["mesos_py_container_pids", "c"][0]["task"] == ""
    assert found["mesos_py_container_pids", "c"][0]["executor"] == "x"


def test_quotes_and_newlines_in_ids_are_escaped_in_labels():
    odd = 'a"b\\c\nd'
    found = samples(container("c", odd, pids=1))
    assert found["mesos_py_container_pids", "c"][0]["task"] == odd


def test_custom_statistics_are_exported_only_with_valid_metric_names():
    odd: dict[str, Any] = {"gpu_busy_seconds": 2, "no name": 3, "": 4}
    found = samples(container("c", "t", **odd))
    assert [name for name, _ in found] == ["mesos_py_container_gpu_busy_seconds"]


def test_exporter_renders_no_metric_series_without_containers():
    assert rendered(families([])) == b""
