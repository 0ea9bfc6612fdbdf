"""The files that each controller writes and reads, on cgroup v1 and v2."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from agent.isolation.cgroups.cpu import Cpu, shares, weight
from agent.isolation.cgroups.cpuacct import CpuAccounting
from agent.isolation.cgroups.cpuset import Cpuset
from agent.isolation.cgroups.files import CgroupError
from agent.isolation.cgroups.io import Io, parse_limits
from agent.isolation.cgroups.memory import Memory
from agent.isolation.cgroups.options import Options
from agent.isolation.cgroups.pids import Pids
from agent.isolation.cgroups.stat_parsing import MIB
from mesos_py.errors import InsufficientResources, InvalidValue
from mesos_py.resources import Resources
from tests.kit.agent.cgroup_tree import FakeTree, container

pytestmark = pytest.mark.long


@pytest.fixture
def tree(tmp_path: Path) -> FakeTree:
    return FakeTree(tmp_path)


def made(tree: FakeTree, kind, version: int, agent_id: str = "agent-S0", **options):
    chosen = Options(**options)
    layout = tree.v1(chosen, agent_id) if version == 1 else tree.v2(chosen, agent_id)
    layout.make()
    return kind(layout.hierarchies[kind.name], chosen)


def put(controller, container_id: str, name: str, text: str) -> None:
    Path(controller.group(container_id).file(name)).write_text(text)


def read(controller, container_id: str, name: str) -> str:
    text: str = controller.group(container_id).read(name)
    return text.strip()


# ---- cpu ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("milli", "on_v1", "on_v2"),
    [(0, 2, 1), (1, 2, 1), (100, 102, 10), (1000, 1024, 100), (10**6, 262144, 10000)],
)
def test_cpu_shares_and_weight_scale_with_cpus_within_kernel_bounds(milli, on_v1, on_v2):
    assert (shares(milli), weight(milli)) == (on_v1, on_v2)


@pytest.mark.parametrize(("version", "name"), [(1, "cpu.shares"), (2, "cpu.weight")])
def test_parent_cgroups_are_weighted_by_the_cpus_allocated_below_them(tree, version, name):
    per_core = {1: 1024, 2: 100}[version]
    cpu = made(tree, Cpu, version)

    def cores():
        return [int(group.read(name)) / per_core for group in cpu.hierarchy.chain]

    assert cores() == [1, 1]
    cpu.prepare(container("c1", "cpus:2"))
    cpu.recover("c2", Resources.of(cpus=1.5))
    assert cores() == [3.5, 3.5]
    cpu.update("c1", Resources.of(cpus=0.5))
    assert cores() == [2, 2]
    other = made(tree, Cpu, version, agent_id="other")
    other.prepare(container("c3", "cpus:4"))
    assert cores() == [6, 2]
    cpu.forget("c2")
    assert cores() == [5, 1]
    cpu.update("c1", Resources.of(cpus=1000))
    assert cores() == [{1: 256, 2: 100}[version]] * 2


def test_cpu_has_no_hard_limit_unless_cfs_quota_is_enabled(tree):
    cpu = made(tree, Cpu, 1)
    cpu.prepare(container(resources="cpus:0.5"))
    assert read(cpu, "c1", "cpu.shares") == "512"
    assert read(cpu, "c1", "cpu.cfs_quota_us") == "-1"
    assert "cpu_limit_cores" not in cpu.usage("c1")


@pytest.mark.parametrize("version", [1, 2])
def test_cpu_quota_follows_resource_updates(tree, version):
    cpu = made(tree, Cpu, version, quota=True)
    cpu.prepare(container(resources="cpus:0.5"))
    assert cpu.usage("c1")["cpu_limit_cores"] == 0.5
    cpu.update("c1", Resources.of(cpus=2.5))
    assert cpu.usage("c1")["cpu_limit_cores"] == 2.5
    cpu.update("c1", Resources.of(cpus=0.001))
    assert cpu.usage("c1")["cpu_limit_cores"] == 0.01  # minimum: 1 ms per 100 ms period


def test_cpu_throttling_stats_are_converted_from_v1_and_v2_units(tree, tmp_path):
    first = made(tree, Cpu, 1, quota=True)
    first.prepare(container())
    put(first, "c1", "cpu.stat", "nr_periods 9\nnr_throttled 4\nthrottled_time 2500000000\n")
    assert first.usage("c1") == {
        "cpu_periods": 9,
        "cpu_throttled_periods": 4,
        "cpu_throttled_seconds": 2.5,
        "cpu_limit_cores": 1,
    }
    second = made(tree, Cpu, 2, quota=True)
    second.prepare(container())
    put(
        second,
        "c1",
        "cpu.stat",
        "usage_usec 5\nuser_usec 3000000\nsystem_usec 500000\n"
        "nr_periods 9\nnr_throttled 4\nthrottled_usec 2500000\n",
    )
    assert second.usage("c1") == {
        "cpu_user_seconds": 3,
        "cpu_system_seconds": 0.5,
        "cpu_periods": 9,
        "cpu_throttled_periods": 4,
        "cpu_throttled_seconds": 2.5,
        "cpu_limit_cores": 1,
    }


def test_cpu_time_is_read_in_nanoseconds_with_a_fallback_to_ticks(tree):
    cpu = made(tree, CpuAccounting, 1)
    cpu.prepare(container())
    put(cpu, "c1", "cpuacct.usage_user", "1500000000\n")
    put(cpu, "c1", "cpuacct.usage_sys", "250000000\n")
    assert cpu.usage("c1") == {"cpu_user_seconds": 1.5, "cpu_system_seconds": 0.25}
    Path(cpu.group("c1").file("cpuacct.usage_user")).unlink()
    put(cpu, "c1", "cpuacct.stat", "user 150\nsystem 20\n")
    assert set(cpu.usage("c1")) == {"cpu_user_seconds", "cpu_system_seconds"}


def test_usage_of_a_missing_cgroup_is_empty(tree):
    for version, kinds in (
        (1, (Cpu, CpuAccounting, Memory, Pids, Io)),
        (2, (Cpu, Memory, Pids, Io)),
    ):
        for kind in kinds:
            assert made(tree, kind, version, quota=True).usage("never") == {}


# ---- memory ---------------------------------------------------------------------------------

LIMIT = {1: "memory.limit_in_bytes", 2: "memory.max"}
SOFT = {1: "memory.soft_limit_in_bytes", 2: "memory.low"}
USED = {1: "memory.usage_in_bytes", 2: "memory.current"}


@pytest.mark.parametrize("version", [1, 2])
def test_memory_has_a_hard_and_a_soft_limit_of_at_least_32_mb(tree, version):
    memory = made(tree, Memory, version)
    memory.prepare(container(resources="cpus:1;mem:64.5"))
    assert read(memory, "c1", LIMIT[version]) == str(64 * MIB + MIB // 2)
    assert read(memory, "c1", SOFT[version]) == str(64 * MIB + MIB // 2)
    memory.prepare(container("c2", resources="cpus:1"))
    assert read(memory, "c2", LIMIT[version]) == str(32 * MIB)


@pytest.mark.parametrize("version", [1, 2])
def test_memory_limit_follows_resource_updates(tree, version):
    memory = made(tree, Memory, version)
    memory.prepare(container())
    for mem in (128, 64, 256, 40):
        memory.update("c1", Resources.of(mem=mem))
        assert memory.usage("c1")["memory_limit_bytes"] == mem * MIB


@pytest.mark.parametrize("grows", [True, False])
def test_cgroup_v1_limit_write_order_keeps_memsw_at_or_above_the_memory_limit(tree, grows):
    memory = made(tree, Memory, 1, limit_swap=True)
    memory.prepare(container(resources="mem:64"))
    tree.writes.clear()
    memory.update("c1", Resources.of(mem=128 if grows else 40))
    names = [name for name, _ in tree.writes if name.endswith("limit_in_bytes")][1:]
    wanted = ["memory.memsw.limit_in_bytes", "memory.limit_in_bytes"]
    assert names == (wanted if grows else wanted[::-1])


def test_cgroup_v2_limit_swap_sets_swap_max_to_zero(tree):
    memory = made(tree, Memory, 2, limit_swap=True)
    memory.prepare(container())
    assert read(memory, "c1", "memory.swap.max") == "0"


def test_cgroup_v1_ebusy_on_memory_shrink_lowers_only_the_soft_limit(tree):
    memory = made(tree, Memory, 1)
    memory.prepare(container(resources="mem:128"))
    tree.refuse["memory.limit_in_bytes"] = errno.EBUSY
    memory.update("c1", Resources.of(mem=64))
    assert read(memory, "c1", LIMIT[1]) == str(128 * MIB)
    assert read(memory, "c1", SOFT[1]) == str(64 * MIB)
    del tree.refuse["memory.limit_in_bytes"]
    memory.update("c1", Resources.of(mem=64))
    assert read(memory, "c1", LIMIT[1]) == str(64 * MIB)


def test_cgroup_v2_memory_limit_is_not_lowered_to_near_current_usage(tree):
    memory = made(tree, Memory, 2)
    memory.prepare(container(resources="mem:128"))
    put(memory, "c1", USED[2], str(62 * MIB))
    memory.update("c1", Resources.of(mem=64))
    assert read(memory, "c1", LIMIT[2]) == str(128 * MIB)
    put(memory, "c1", USED[2], str(20 * MIB))
    memory.update("c1", Resources.of(mem=64))
    assert read(memory, "c1", LIMIT[2]) == str(64 * MIB)


@pytest.mark.parametrize(
    ("stat_mb", "limit_mb"),
    [
        ({"file": 96, "active_file": 40, "inactive_file": 56}, 40),
        ({"file": 96, "inactive_file": 96, "file_dirty": 30, "file_writeback": 30}, 100),
        ({"file": 96, "shmem": 96}, 100),
    ],
    ids=["clean", "dirty", "tmpfs"],
)
def test_cgroup_v2_memory_limit_shrinks_below_usage_only_if_the_excess_is_clean_cache(
    tree, stat_mb, limit_mb
):
    memory = made(tree, Memory, 2)
    memory.prepare(container(resources="mem:100"))
    put(memory, "c1", USED[2], str(98 * MIB))
    put(memory, "c1", "memory.stat", "".join(f"{k} {mb * MIB}\n" for k, mb in stat_mb.items()))
    memory.update("c1", Resources.of(mem=40))
    assert read(memory, "c1", LIMIT[2]) == str(limit_mb * MIB)


def test_cgroup_v2_parent_memory_low_is_the_sum_of_memory_allocated_below(tree):
    memory, other = made(tree, Memory, 2), made(tree, Memory, 2, agent_id="other")

    def protected_mb():
        return [int(group.read("memory.low")) / MIB for group in memory.hierarchy.chain]

    other.prepare(container("c3", "mem:1000"))
    memory.prepare(container("c1", "mem:100"))
    memory.recover("c2", Resources.of(mem=50))
    assert protected_mb() == [1150, 150]
    memory.forget("c1")
    memory.forget("c2")
    assert protected_mb() == [1000, 0]


def test_rejected_memory_limit_write_raises_naming_file_and_value(tree):
    memory = made(tree, Memory, 1)
    tree.refuse["memory.limit_in_bytes"] = errno.EINVAL
    with pytest.raises(CgroupError, match=r"c1/memory.limit_in_bytes: '67108864': Invalid arg"):
        memory.prepare(container())


def test_missing_memory_soft_limit_support_is_tolerated(tree):
    memory = made(tree, Memory, 1)
    tree.refuse["memory.soft_limit_in_bytes"] = errno.EOPNOTSUPP
    memory.prepare(container())
    assert read(memory, "c1", LIMIT[1]) == str(64 * MIB)


@pytest.mark.parametrize("version", [1, 2])
def test_memory_usage_is_read_from_the_v1_and_v2_files(tree, version):
    memory = made(tree, Memory, version)
    memory.prepare(container())
    put(memory, "c1", USED[version], "5000\n")
    peak = {1: "memory.max_usage_in_bytes", 2: "memory.peak"}[version]
    put(memory, "c1", peak, "6000\n")
    put(memory, "c1", "memory.stat", "anon 1\nfile 2\nrss 9\ntotal_rss 1\ntotal_cache 2\n")
    assert memory.usage("c1") == {
        "memory_bytes": 5000,
        "memory_rss_bytes": 1,
        "memory_cache_bytes": 2,
        "memory_peak_bytes": 6000,
        "memory_limit_bytes": 64 * MIB,
        "memory_oom_kills": 0,
    }


OOM = {
    1: ("memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill {}\n"),
    2: ("memory.events", "low 0\nhigh 0\nmax 7\noom 2\noom_kill {}\noom_group_kill 0\n"),
}


@pytest.mark.parametrize("version", [1, 2])
def test_oom_kills_are_reported_with_limit_and_peak(tree, version):
    memory = made(tree, Memory, version)
    memory.prepare(container())
    name, text = OOM[version]
    put(memory, "c1", name, text.format(2))
    peak = {1: "memory.max_usage_in_bytes", 2: "memory.peak"}[version]
    put(memory, "c1", peak, str(64 * MIB))
    if version == 1:
        put(memory, "c1", "memory.failcnt", "31\n")
    assert memory.kills("c1") == 2
    limitation = memory.limitation("c1", 2, fatal=True)
    wanted = "Memory limit exceeded: limit 64 MB, peak 64 MB; the kernel killed 2 processes"
    assert (limitation.message, limitation.resources, limitation.fatal) == (
        wanted,
        Resources.of(mem=64),
        True,
    )


@pytest.mark.parametrize("version", [1, 2])
def test_oom_kill_within_the_limit_is_reported_as_agent_out_of_memory(tree, version):
    memory = made(tree, Memory, version)
    memory.prepare(container())
    put(memory, "c1", "memory.events", "low 0\nhigh 0\nmax 137\noom 0\noom_kill 1\n")
    limitation = memory.limitation("c1", 1, fatal=False)
    assert limitation.message.startswith(
        "Out of memory on the agent: the kernel killed 1 process ("
    )
    assert limitation.message.endswith("of the task, which is still running")


def test_cgroup_v1_counts_oom_kills_in_the_tasks_own_child_cgroups(tree):
    memory = made(tree, Memory, 1)
    memory.prepare(container())
    own = memory.group("c1").child("own")
    own.make()
    Path(own.file("memory.oom_control")).write_text(OOM[1][1].format(3))
    assert memory.kills("c1") == 3


def test_memory_peak_is_omitted_on_cgroup_v2_without_the_memory_peak_file(tree):
    memory = made(tree, Memory, 2)
    memory.prepare(container())
    Path(memory.group("c1").file("memory.peak")).unlink()
    assert "memory_peak_bytes" not in memory.usage("c1")
    assert "peak unknown" in memory.limitation("c1", 1, fatal=True).message


# ---- pids -----------------------------------------------------------------------------------


@pytest.mark.parametrize("version", [1, 2])
def test_pids_limit_is_set_only_if_the_flag_is_given(tree, version):
    pids = made(tree, Pids, version, pids_limit=100)
    pids.prepare(container())
    put(pids, "c1", "pids.current", "3\n")
    assert pids.usage("c1") == {"pids": 3, "pids_limit": 100}
    without = made(tree, Pids, version)
    without.prepare(container("c2"))
    assert without.usage("c2") == {"pids": 0}


# ---- cpuset ---------------------------------------------------------------------------------


def test_cgroup_v1_containers_without_exclusive_cores_share_one_cpuset(tree):
    cpuset = made(tree, Cpuset, 1)
    one, two = cpuset.prepare(container("c1")), cpuset.prepare(container("c2"))
    assert one == two
    assert one.path.endswith("agent-S0/shared")
    assert (one.read("cpuset.cpus").strip(), one.read("cpuset.mems").strip()) == ("0-3", "0")


@pytest.mark.parametrize("version", [1, 2])
def test_exclusive_cores_leave_the_shared_cpuset_until_their_container_is_removed(tree, version):
    cpuset = made(tree, Cpuset, version)
    others = cpuset.prepare(container("c1"))
    mine = cpuset.prepare(container("c2", "cpus:2", whole_cores="true"))
    assert mine.read("cpuset.cpus").strip() == "2-3"
    assert others.read("cpuset.cpus").strip() == "0-1"
    late = cpuset.prepare(container("c3"))
    assert late.read("cpuset.cpus").strip() == "0-1"
    cpuset.forget("c2")
    assert others.read("cpuset.cpus").strip() == "0-3"


@pytest.mark.parametrize("version", [1, 2])
def test_last_shared_core_is_never_assigned_exclusively(tree, version):
    cpuset = made(tree, Cpuset, version)
    cpuset.prepare(container("c1", "cpus:2", whole_cores="yes"))
    with pytest.raises(InsufficientResources, match="2 whole cores requested, 1 available"):
        cpuset.prepare(container("c2", "cpus:2", whole_cores="yes"))
    cpuset.prepare(container("c3", "cpus:1", whole_cores="1"))


@pytest.mark.parametrize(
    ("resources", "value", "why"),
    [
        ("cpus:1.5", "true", "integer number of cpus, not 1.5"),
        ("mem:64", "true", "integer number of cpus, not 0"),
        ("cpus:1", "perhaps", "must be true or false"),
    ],
)
def test_invalid_whole_cores_label_is_rejected_with_a_reason(tree, resources, value, why):
    cpuset = made(tree, Cpuset, 1)
    with pytest.raises(InvalidValue, match=f"labels.mesos_py.whole_cores.*{why}"):
        cpuset.prepare(container("c1", resources, whole_cores=value))


@pytest.mark.parametrize("version", [1, 2])
def test_exclusive_core_assignments_are_recovered_after_a_restart(tree, version):
    first = made(tree, Cpuset, version)
    first.prepare(container("c1", "cpus:2", whole_cores="true"))
    first.prepare(container("c2", "cpus:1"))
    second = made(tree, Cpuset, version)
    second.recover("c1", Resources.of(cpus=2))
    second.recover("c2", Resources.of(cpus=1))
    with pytest.raises(InsufficientResources, match="1 available"):
        second.prepare(container("c3", "cpus:2", whole_cores="true"))
    second.forget("c1")
    shared = second.group("c2")
    assert shared.read("cpuset.cpus").strip() == "0-3"


# ---- io -------------------------------------------------------------------------------------


def test_io_limits_are_written_in_the_v1_and_v2_formats(tree):
    first = made(tree, Io, 1, io_max="8:0 rbps=1000 wiops=5")
    group = first.prepare(container())
    assert group.read("blkio.throttle.read_bps_device").strip() == "8:0 1000"
    assert group.read("blkio.throttle.write_iops_device").strip() == "8:0 5"
    second = made(tree, Io, 2, io_max="8:0 rbps=1000 wiops=5")
    assert second.prepare(container()).read("io.max").strip() == "8:0 rbps=1000 wiops=5"


def test_task_io_label_can_only_tighten_the_operators_limit(tree):
    io = made(tree, Io, 2, io_max="8:0 rbps=1000")
    group = io.prepare(container(io_max="8:0 rbps=5000 wbps=10"))
    assert group.read("io.max").strip() == "8:0 rbps=1000 wbps=10"


def test_io_weight_is_written_if_supported_and_rejected_otherwise(tree):
    io = made(tree, Io, 2)
    assert io.prepare(container(io_weight="500")).read("io.weight").strip() == "500"
    without = made(tree, Io, 1)
    with pytest.raises(
        InvalidValue, match=r"labels.mesos_py.io_weight.*does not support I/O weights"
    ):
        without.prepare(container(io_weight="500"))


@pytest.mark.parametrize(
    ("scheduler", "qos", "effective"),
    [("bfq", "", True), ("none", "8:0 enable=1 ctrl=auto", True), ("none", "8:0 enable=0", False)],
)
def test_io_weight_is_also_set_for_bfq_and_warns_if_it_has_no_effect(
    tree, monkeypatch, caplog, scheduler, qos, effective
):
    monkeypatch.setattr("agent.isolation.cgroups.io.io_schedulers", lambda: {scheduler})
    io = made(tree, Io, 2)
    Path(io.hierarchy.top.file("io.cost.qos")).write_text(qos)
    io.group("c1").make()
    put(io, "c1", "io.bfq.weight", "default 100\n")
    io.prepare(container(io_weight="5000"))
    assert (read(io, "c1", "io.weight"), read(io, "c1", "io.bfq.weight")) == ("5000", "1000")
    assert ("I/O weight has no effect" in caplog.text) is not effective


@pytest.mark.parametrize("value", ["0", "10001", "-1", "1.5", "many", "", "٣", "1_0"])
def test_invalid_io_weight_is_rejected(tree, value):
    with pytest.raises(InvalidValue, match=r"labels\.mesos_py\.io_weight"):
        made(tree, Io, 2).prepare(container(io_weight=value))


@pytest.mark.parametrize(
    "text",
    ["8:0", "sda rbps=1", "8:0 rbps=0", "8:0 rbps=-1", "8:0 rbps", "8:0 speed=1", "8 rbps=1"],
)
def test_invalid_io_limit_is_rejected(text):
    with pytest.raises(InvalidValue, match="cgroups-io-max"):
        parse_limits(text, "cgroups-io-max")


def test_disk_traffic_is_summed_over_disks(tree):
    first = made(tree, Io, 1)
    first.prepare(container())
    lines = "8:0 Read 10\n8:0 Write 20\n8:0 Total 30\n8:16 Read 1\nTotal 31\n"
    put(first, "c1", "blkio.throttle.io_service_bytes_recursive", lines)
    put(first, "c1", "blkio.throttle.io_serviced_recursive", "8:0 Read 2\n8:0 Write 3\nTotal 5\n")
    figures = {"io_read_bytes": 11, "io_write_bytes": 20, "io_reads": 2, "io_writes": 3}
    assert first.usage("c1") == figures
    second = made(tree, Io, 2)
    second.prepare(container())
    put(second, "c1", "io.stat", "8:0 rbytes=10 wbytes=20 rios=2 wios=3 dbytes=0\n8:16 rbytes=1\n")
    assert second.usage("c1") == figures
