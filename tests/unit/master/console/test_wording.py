"""The console's wording of findings and statuses."""

import pytest

from master.console import wording
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import TaskStatus


@pytest.mark.parametrize(
    ("finding", "expected"),
    [
        ("it needs cpus:2;mem:1024", "It needs 2 CPUs and 1024 MB of memory."),
        ("'cpus:2' needs gpus(ml):1", "'cpus:2' needs 1 GPU reserved for ml."),
        ("it needs 9 cpus on rack:1 at db:5051", "It needs 9 CPUs on rack:1 at db:5051."),
        ("it lacks cpus:0.5;ports:[1-2]", "It lacks 0.5 CPUs and ports 1-2."),
        ("north: is full", "north: is full."),
        (f"framework 'a' ({'0' * 36}-0003) waits", "Framework 'a' waits."),
        ("", ""),
    ],
)
def test_finding_becomes_a_sentence_with_its_names_unchanged(finding, expected):
    assert wording.sentence(finding) == expected


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (
            {"reason": "REASON_CONTAINER_LIMITATION_MEMORY", "message": "mem:1"},
            "It ran out of memory: mem:1",
        ),
        ({"reason": "REASON_COMMAND_EXECUTOR_FAILED", "message": "Exited"}, "Exited"),
        ({"reason": "REASON_RESOURCES_UNKNOWN"}, "Resources unknown"),
        ({"healthy": False}, "It failed its health check"),
        ({"state": "TASK_KILLED"}, "Its framework or an operator asked to kill it"),
        (
            {"message": "Exited", "exit_status": {"exit_code": 139}},
            "Exited (in a shell, 139 means: killed by SIGSEGV)",
        ),
    ],
)
def test_outcome_explains_the_reason_and_keeps_the_message(status, expected):
    assert wording.outcome(TaskStatus(**status)) == expected


def test_every_worded_reason_exists():
    assert {f"REASON_{name}" for name in wording.REASONS} <= set(TaskStatus.Reason.keys())


def test_resources_are_listed_with_units_and_reservations():
    resources = Resources.parse_reserved("cpus:1;disk(db):10;ports:[1-2]")
    assert wording.resources_text(resources) == "1 CPU, 10 MB of disk reserved for db, ports 1-2"
