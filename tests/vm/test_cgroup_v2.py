"""Behaviour of the cgroups isolator that depends on a real cgroup v2 kernel and systemd."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.isolation import base
from agent.isolation.cgroups.isolator import CgroupIsolator
from agent.isolation.cgroups.stat_parsing import MIB, parse_keyed
from mesos_py.testing.isolator_harness import IsolatorHarness, wait_for
from tests.kit.agent import cgroup_host

TOP = Path("/sys/fs/cgroup")
CACHE = "dd if=/dev/zero of=file bs=1M count={mb} conv=fsync 2>/dev/null; echo $? > done"


@pytest.fixture
def h(tmp_path: Path) -> Iterator[IsolatorHarness]:
    harness = IsolatorHarness(base, CgroupIsolator, tmp_path, cgroup_host.FLAGS)
    yield harness
    harness.close()
    assert cgroup_host.remove_all() == []


@pytest.fixture
def isolator(h: IsolatorHarness) -> CgroupIsolator:
    made: CgroupIsolator = h.isolator()
    made.recover([])
    return made


def group_of(isolator: CgroupIsolator, container_id: str = "c1") -> Path:
    return Path(isolator.layout.kill.agent.path, container_id)


def test_the_system_has_systemd_and_only_cgroup_v2():
    assert Path("/proc/1/comm").read_text() == "systemd\n"
    assert Path("/proc/self/cgroup").read_text() == "0::/system.slice/payload.service\n"


IN_DELEGATED_GROUP = """
import os, sys
from pathlib import Path
from agent.isolation.cgroups.isolator import CgroupIsolator
from tests.kit.agent.cgroup_tree import container, facts

own = Path("/proc/self/cgroup")
if sys.argv[1] == "leftover":
    Path("/sys/fs/cgroup", own.read_text()[4:].strip(), "cgroup.subtree_control").write_text("+cpu")
isolator = CgroupIsolator(facts(agent_id="a1"))
print(own.read_text().strip())
(entry,) = isolator.prepare(container()).enter
Path(entry).write_text("0")
print(own.read_text().strip(), Path(entry).with_name("memory.max").read_text(), flush=True)
os._exit(0)
"""


@pytest.mark.parametrize(
    ("user", "state"), [("root", "fresh"), ("root", "leftover"), ("nobody", "fresh")]
)
def test_isolator_creates_a_limited_container_cgroup_under_systemd_delegation(user, state):
    unit = f"delegated_{user}_{state}.service"
    command = ["systemd-run", "--quiet", "--wait", "--pipe", "--collect", f"--unit={unit}"]
    command += [f"--uid={user}", "--property=Delegate=yes"]
    done = subprocess.run(
        [*command, sys.executable, "-c", IN_DELEGATED_GROUP, state],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert done.stdout.split() == [
        f"0::/system.slice/{unit}/mesos_py_agent",
        f"0::/system.slice/{unit}/mesos_py/a1/c1",
        str(64 * MIB),
    ], done.stderr


def test_agent_level_oom_is_not_attributed_to_the_tasks_own_limit(h, isolator):
    container = h.container(resources="cpus:1;mem:32")
    running = h.start(isolator, container, f"{CACHE.format(mb=40)}; exec sleep 1000")
    assert running.note("done") == "0"
    events = parse_keyed((group_of(isolator) / "memory.events").read_text())
    assert (events["max"] > 0, events["oom"]) == (True, 0)
    (group_of(isolator).parent / "memory.max").write_text("0")
    running.wait()
    assert isolator.end("c1").message.startswith("Out of memory on the agent")


def test_memory_low_protects_a_containers_page_cache_from_host_reclaim(h, isolator):
    running = h.start(isolator, h.container(), f"{CACHE.format(mb=16)}; sleep 1000")
    assert running.note("done") == "0"
    # Host-wide reclaim by the multi-gen LRU honours memory.low only approximately.
    lru_gen = Path("/sys/kernel/mm/lru_gen/enabled")
    before = lru_gen.read_text()
    lru_gen.write_text("n")
    try:
        (TOP / "memory.reclaim").write_text("48M")
        assert isolator.usage("c1")["memory_cache_bytes"] >= 16 * MIB
        # Without the parent's protection, the container's own has no effect.
        (TOP / cgroup_host.ROOT / "memory.low").write_text("0")
        (TOP / "memory.reclaim").write_text("48M")
        wait_for("eviction", lambda: isolator.usage("c1")["memory_cache_bytes"] < 16 * MIB)
    finally:
        lru_gen.write_text(before)


@pytest.mark.parametrize("mechanism", ["none", "bfq", "io.cost"])
def test_an_io_weight_is_applied_or_reported_as_ineffective(h, isolator, caplog, mechanism):
    disk, qos = Path("/sys/block/vda"), TOP / "io.cost.qos"
    device = (disk / "dev").read_text().strip()
    subprocess.run(["modprobe", "bfq"], check=True)
    (disk / "queue/scheduler").write_text("bfq" if mechanism == "bfq" else "none")
    qos.write_text(f"{device} enable={int(mechanism == 'io.cost')}")
    try:
        h.start(isolator, h.container(labels={"mesos_py.io_weight": "500"}), "sleep 1000")
    finally:
        (disk / "queue/scheduler").write_text("none")
        qos.write_text(f"{device} enable=0")
    for name in ("io.weight", "io.bfq.weight"):
        assert (group_of(isolator) / name).read_text() == "default 500\n"
    assert ("I/O weight has no effect" in caplog.text) == (mechanism == "none")
