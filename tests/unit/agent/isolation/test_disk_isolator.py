"""The disk isolator on real directories: usage, quota enforcement and cleanup."""

import threading
from dataclasses import replace
from pathlib import Path

import pytest

from agent.isolation.base import AgentFacts, Container, Recovered
from agent.isolation.disk.isolator import DiskIsolator, limit_of
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.waiting import until

KB, MB = 1024, 1024 * 1024
LIMIT_S = 60.0


def isolator(work_dir: Path, **flags: object) -> DiskIsolator:
    given = {"container_disk_watch_interval_s": 0.01, **flags}
    return DiskIsolator(AgentFacts("A1", str(work_dir), Resources(), given))


def container(work_dir: Path, resources: Resources, container_id: str = "c1") -> Container:
    sandbox = work_dir / "agents/A1/frameworks/F1/executors/t/runs" / container_id
    sandbox.mkdir(parents=True)
    return Container(container_id, "F1", "t", str(sandbox), 0, 0, resources, None, {})


class LimitationRecorder:
    """A recorder of the limitations that the isolator reports."""

    def __init__(self):
        self.limitations = []
        self.event = threading.Event()

    def __call__(self, limitation):
        self.limitations.append(limitation)
        self.event.set()


@pytest.mark.parametrize(
    ("resources", "limit"),
    [
        (Resources.of(cpus=1), None),
        (Resources.of(disk=1), MB),
        (Resources.of(disk=0.001), 1048),
    ],
)
def test_disk_quota_equals_the_allocated_disk_resource(resources, limit):
    assert limit_of(resources) == limit


def test_sandbox_usage_is_reported_with_its_limit(tmp_path):
    disk = isolator(tmp_path)
    one = container(tmp_path, Resources.of(disk=5))
    disk.prepare(one)
    assert disk.usage("c1") == {"disk_limit_bytes": 5 * MB}
    Path(one.sandbox, "data").write_bytes(b"x" * 100 * KB)
    disk.watch("c1", lambda limitation: pytest.fail(str(limitation)))
    until(lambda: disk.usage("c1").get("disk_bytes", 0) >= 100 * KB)
    disk.update("c1", Resources.of(disk=7))
    assert disk.usage("c1")["disk_limit_bytes"] == 7 * MB
    disk.cleanup("c1")
    assert disk.usage("c1") == {}


def test_exceeded_disk_quota_is_reported_once_with_usage_and_limit(tmp_path):
    disk, recorder = isolator(tmp_path, enforce_container_disk_quota=True), LimitationRecorder()
    one = container(tmp_path, Resources.of(disk=1))
    disk.prepare(one)
    Path(one.sandbox, "data").write_bytes(b"x" * 2 * MB)
    disk.watch("c1", recorder)
    assert recorder.event.wait(LIMIT_S)
    (limitation,) = recorder.limitations
    assert limitation.reason == pb.TaskStatus.REASON_CONTAINER_LIMITATION_DISK
    assert limitation.message.startswith("Disk usage (2.")
    assert limitation.message.endswith(" MB) exceeds quota (1.0 MB)")
    assert limitation.resources == Resources.of(disk=1)
    disk.update("c1", Resources.of(disk=0.5))
    disk.cleanup("c1")
    assert len(recorder.limitations) == 1


def test_unenforced_disk_quota_reports_no_limitation(tmp_path):
    disk = isolator(tmp_path)
    one = container(tmp_path, Resources.of(disk=0.1))
    disk.prepare(one)
    Path(one.sandbox, "data").write_bytes(b"x" * MB)
    disk.watch("c1", lambda limitation: pytest.fail(str(limitation)))
    until(lambda: disk.usage("c1").get("disk_bytes", 0) >= MB)
    disk.cleanup("c1")


def test_without_disk_resources_there_is_no_quota(tmp_path):
    disk = isolator(tmp_path, enforce_container_disk_quota=True)
    one = container(tmp_path, Resources.of(cpus=1))
    disk.prepare(one)
    Path(one.sandbox, "data").write_bytes(b"x" * MB)
    disk.watch("c1", lambda limitation: pytest.fail(str(limitation)))
    until(lambda: disk.usage("c1").get("disk_bytes", 0) >= MB)
    assert "disk_limit_bytes" not in disk.usage("c1")
    disk.cleanup("c1")


def test_disk_quota_lowered_below_current_usage_is_enforced(tmp_path):
    disk, recorder = isolator(tmp_path, enforce_container_disk_quota=True), LimitationRecorder()
    one = container(tmp_path, Resources.of(disk=10))
    disk.prepare(one)
    Path(one.sandbox, "data").write_bytes(b"x" * MB)
    disk.watch("c1", recorder)
    until(lambda: disk.usage("c1").get("disk_bytes", 0) >= MB)
    disk.update("c1", Resources.of(disk=0.5))
    assert recorder.event.wait(LIMIT_S)
    disk.cleanup("c1")


def test_sandbox_replaced_by_a_symlink_is_not_measured(tmp_path):
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "big").write_bytes(b"x" * 2 * MB)
    disk = isolator(tmp_path, enforce_container_disk_quota=True)
    one = container(tmp_path, Resources.of(disk=1))
    disk.prepare(one)
    Path(one.sandbox).rmdir()
    Path(one.sandbox).symlink_to(outside)
    assert disk._check("c1") == 0.01
    assert "disk_bytes" not in disk.usage("c1")
    disk.cleanup("c1")


def test_disk_isolator_calls_for_an_unknown_container_are_no_ops(tmp_path):
    disk = isolator(tmp_path)
    disk.cleanup("nobody")
    disk.update("nobody", Resources.of(disk=1))
    disk.watch("nobody", lambda limitation: pytest.fail(str(limitation)))
    assert disk.usage("nobody") == {}


def test_disk_quota_is_enforced_for_a_recovered_container(tmp_path):
    one = container(tmp_path, Resources.of(disk=1))
    Path(one.sandbox, "data").write_bytes(b"x" * 2 * MB)
    disk, recorder = isolator(tmp_path, enforce_container_disk_quota=True), LimitationRecorder()
    disk.recover([Recovered("c1", "F1", "t", 1, one.resources, None)])
    assert disk.usage("c1") == {"disk_limit_bytes": MB}
    disk.watch("c1", recorder)
    assert recorder.event.wait(LIMIT_S)
    disk.cleanup("c1")


def test_default_quota_applies_only_without_a_disk_resource(tmp_path):
    disk = isolator(tmp_path, container_disk_default_quota_bytes=MB)
    disk.prepare(container(tmp_path, Resources.of(cpus=1)))
    assert disk.usage("c1") == {"disk_limit_bytes": MB}
    disk.update("c1", Resources.of(disk=5))
    assert disk.usage("c1") == {"disk_limit_bytes": 5 * MB}


def test_slow_measurements_do_not_delay_the_quota_check_of_another_tenant(tmp_path, monkeypatch):
    disk, recorder = isolator(tmp_path, enforce_container_disk_quota=True), LimitationRecorder()
    measure = disk._footprints.measure

    def slow_for_the_greedy(parts, *rest):
        if parts[-1] != "modest":
            recorder.event.wait()
        return measure(parts, *rest)

    monkeypatch.setattr(disk._footprints, "measure", slow_for_the_greedy)
    uids = {"huge1": 1, "huge2": 1, "huge3": 1, "modest": 2}
    for name, uid in uids.items():
        one = replace(container(tmp_path, Resources.of(disk=0.01), name), uid=uid)
        Path(one.sandbox, "data").write_bytes(b"x" * 100 * KB)
        disk.prepare(one)
        disk.watch(name, recorder)
    assert recorder.event.wait(LIMIT_S)
    for name in uids:
        disk.cleanup(name)
