"""Resources as dockerd's limits."""

import dataclasses
from pathlib import Path

import pytest

from agent.containers.docker.limits import limits_of
from agent.containers.docker.settings import DockerSettings, docker_settings
from agent.flags import AgentFlags
from mesos_py.resources import Resources

PLAIN = DockerSettings()
QUOTA = DockerSettings(cpu_quota=True)


@pytest.mark.parametrize(
    ("text", "shares", "mem_mb"),
    [
        ("cpus:1;mem:64", 1024, 64),
        ("cpus:0.001;mem:1", 2, 32),
        ("mem:32.5", 2, 32.5),
        ("cpus:1000", 1_024_000, 32),
    ],
)
def test_docker_cpu_shares_and_memory_are_raised_to_the_mesos_minimums(text, shares, mem_mb):
    limits = limits_of(Resources.parse(text), PLAIN)
    assert (limits.cpu_shares, limits.mem_bytes) == (shares, mem_mb * 2**20)
    assert limits.cpu_quota_us == 0


@pytest.mark.parametrize(
    ("cpus", "quota_us"), [(1, 100_000), (0.5, 50_000), (0.001, 1_000), (2.5, 250_000)]
)
def test_docker_cpu_quota_is_proportional_to_cpus_when_enabled(cpus, quota_us):
    arguments = limits_of(Resources.of(cpus=cpus), QUOTA).arguments()
    assert (arguments["cpu_quota"], arguments["cpu_period"]) == (quota_us, 100_000)


def test_docker_swap_limit_equals_the_memory_limit():
    arguments = limits_of(Resources.of(mem=64), PLAIN).arguments()
    assert arguments["memswap_limit"] == arguments["mem_limit"] == 64 << 20
    assert "cpu_quota" not in arguments


@pytest.mark.parametrize(("isolation", "weighted"), [(("posix",), False), (("cgroups",), True)])
def test_docker_parent_cgroup_is_weighted_only_with_the_cgroups_isolator(isolation, weighted):
    flags = AgentFlags(
        master="m:1", work_dir=Path("/w"), isolation=isolation, docker_cgroup_root="root"
    )
    assert docker_settings(dataclasses.asdict(flags)).weight_parent is weighted
