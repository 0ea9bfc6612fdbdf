"""The weights of services, on cgroups made of plain files."""

import os
from pathlib import Path

import pytest

from agent.governor.cpu import CpuWeights
from agent.governor.members import Member, is_service
from agent.isolation.cgroups.files import MOUNTINFO, Group
from mesos_py.host.cgroup_mounts import choose_mounts, mounts_of
from mesos_py.model.task_units import SERVICE_LABEL
from mesos_py.v1 import types_pb2 as pb


class Host:
    def __init__(self, root, version):
        self.root, self.version, self.now_s = root, version, 0
        self.file, self.raised = ("cpu.shares", 51_200) if version == 1 else ("cpu.weight", 5000)
        self.precedence, self.members, self.used_s = CpuWeights(2, 8), {}, {}

    def add(self, name, milli=1000, parent="agent"):
        (path := self.root / parent / name).mkdir(parents=True)
        (path / self.file).write_text("39")
        groups = dict.fromkeys(("cpu", "cpuacct"), (Group(str(path)), Group(str(path.parent))))
        self.members[name] = Member(name, "A1", 0, "u", milli, name == "web", 0, {}, groups)

    def run(self, seconds, **cpus):
        for _ in range(seconds):
            self.now_s += 1
            for name, member in self.members.items():
                for group in member.cgroups("cpuacct"):
                    used_s = self.used_s[group] = self.used_s.get(group, 0) + cpus.get(name, 0)
                    if self.version == 1:
                        Path(group.file("cpuacct.usage")).write_text(f"{used_s * 1e9:.0f}")
                    else:
                        Path(group.file("cpu.stat")).write_text(f"usage_usec {used_s * 1e6:.0f}")
            self.precedence.adjust(list(self.members.values()), self.now_s)
        return [int(each.cgroups("cpu")[0].read(self.file)) for each in self.members.values()]


@pytest.fixture(params=[1, 2])
def host(request, tmp_path):
    made = Host(tmp_path, request.param)
    made.add("web")
    return made


def test_service_has_a_raised_weight_only_while_it_is_within_its_allocation(host):
    host.add("batch")
    assert host.run(9, web=0.5, batch=1.5) == [host.raised, 39]
    assert host.run(3, web=2) == [39, 39]
    assert host.run(2, batch=2) == [host.raised, 39]


def test_allocation_on_an_overcommitted_agent_is_a_fraction_of_the_cores(host):
    host.add("batch", 7000)
    assert host.run(9, web=0.2)[0] == host.raised
    assert host.run(9, web=0.5)[0] == 39


def test_weight_from_a_resize_is_the_one_restored(host):
    host.run(1)
    host.members["web"].cgroups("cpu")[0].write(host.file, 77)
    assert host.run(1) == [host.raised]
    assert host.run(3, web=2) == [77]


def test_weight_that_a_crashed_agent_raised_is_restored_by_the_next(host):
    host.run(1)
    host.precedence = CpuWeights(2, 2)
    assert host.run(4, web=2) == [1024 if host.version == 1 else 100]


def test_hog_of_the_other_containerizer_suspends_precedence(host):
    host.add("batch", 500)
    host.add("other", 500, parent="docker")
    assert host.run(9, other=0.4)[0] == host.raised
    assert host.run(3, other=1.5)[0] == 39


def test_process_outside_the_agents_cgroups_has_none_to_change():
    mounts = choose_mounts(mounts_of(MOUNTINFO.read_text()), {})
    assert Member("c", "A1", os.getpid(), "u", 1, True, 0, mounts).cgroups("memory") == []


@pytest.mark.parametrize(
    "fields",
    [
        {"labels": {"labels": [{"key": SERVICE_LABEL, "value": "web"}]}},
        {"health_check": {"delay_seconds": 1}},
        {"discovery": {"name": "web"}},
        {},
    ],
)
def test_service_is_known_by_its_job_its_health_check_or_its_discovery_info(fields):
    assert is_service(pb.TaskInfo(**fields)) == bool(fields)
