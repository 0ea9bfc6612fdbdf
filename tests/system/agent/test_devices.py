"""Device enforcement for host processes. `make test-vm` repeats these tests on cgroup v2."""

import json
import subprocess

import pytest

from agent.core.state.device_edits import DeviceNumber
from agent.isolation.cgroups import device_filter
from agent.isolation.cgroups.files import MOUNTINFO, Group
from agent.isolation.cgroups.teardown import remove
from mesos_py.host.cgroup_mounts import mounts_of
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent import cgroup_host
from tests.kit.agent.core import command, with_gpus
from tests.kit.agent.fake_master import FakeMaster, eventually
from tests.kit.agent.host import Host
from tests.kit.agent.nested_calls import NestedCalls
from tests.kit.cluster import Cluster
from tests.kit.devices import FakeDevices, Probe, parse_probe, parse_probes
from tests.kit.waiting import until

CGROUPS = ("--isolation", "cgroups", "--cgroups-root", cgroup_host.ROOT)


@pytest.fixture
def gpus(lacking, tmp_path):
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    yield FakeDevices(tmp_path / "gpus", 2)
    assert cgroup_host.remove_all() == []


@pytest.fixture
async def master():
    async with FakeMaster() as made:
        yield made


@pytest.fixture
async def host(gpus, master, tmp_path):
    made = Host(master, tmp_path / "agent")
    yield made
    await made.close()


async def start(master, agent, gpus, name, count):
    master.run(with_gpus(command(name, f"{gpus.probe}; exec sleep 1000"), count))
    await master.status(name, pb.TASK_RUNNING)
    await eventually(lambda: agent.output(name))
    return parse_probe(agent.output(name))


async def probe_in_session(master, gpus, name):
    async with NestedCalls(master) as calls:
        async with calls.session((await calls.container_of(name), "s"), gpus.probe) as output:
            return parse_probe(str(await output.all()))


def test_bpf_filter_denies_only_the_listed_nodes_also_in_a_child_group(gpus, lacking):
    points = [each.point for each in mounts_of(MOUNTINFO.read_text()) if each.version == 2]
    if not points:
        lacking("a cgroup2 mount")
    parent = Group(points[0]).child(cgroup_host.ROOT)
    child = parent.child("child")
    parent.make()
    try:
        child.make()
        others = [("b", gpus.major, 0), *(("c", gpus.major + 1, n) for n in range(1024))]
        denied = [DeviceNumber(*each) for each in (*others, ("c", gpus.major, 1))]
        device_filter.attach(parent.path, denied)
        device_filter.attach(child.path, ())
        gpus.unplug(1)
        script = f"echo 0 > {child.path}/cgroup.procs && mknod {gpus.node(1)} c {gpus.major} 1"
        output = subprocess.check_output(["sh", "-c", f"{script} || exit; {gpus.probe}"], text=True)
    finally:
        remove(parent)
    assert parse_probe(output).usable == (0,)


async def test_host_tasks_share_slots_and_join_the_groups_of_the_device(master, host, gpus):
    edits = {"deviceNodes": [{"path": str(gpus.node(0))}], "additionalGids": [4321]}
    slots = [{"name": f"slot{number}", "containerEdits": edits} for number in range(2)]
    gpus.write(gpus.spec() | {"devices": slots})
    agent = await host.start(*gpus.flags, *CGROUPS)
    assert 0 in (await start(master, agent, gpus, "a", 1)).usable
    assert 0 not in (await start(master, agent, gpus, "cpu", 0)).usable
    task = with_gpus(command("b", "id -G; exec sleep 1000"), 1)
    task.command.user = "nobody"
    master.run(task)
    await master.status("b", pb.TASK_RUNNING)
    await eventually(lambda: agent.output("b"))
    assert "4321" in agent.output("b").split()
    async with NestedCalls(master) as calls:
        async with calls.session((await calls.container_of("b"), "s"), "id -G") as output:
            assert "4321" in str(await output.all())


async def test_tasks_open_only_their_own_devices_across_an_agent_crash(master, host, gpus):
    agent = await host.start(*gpus.flags, *CGROUPS)
    first = await start(master, agent, gpus, "a", 1)
    assert first == Probe((0,), "0", gpus.uuids[0], gpus.names[0])
    assert await start(master, agent, gpus, "cpu", 0) == Probe((), "", "void", "")
    await host.kill()
    agent = await host.start(*gpus.flags, *CGROUPS)
    assert (await start(master, agent, gpus, "b", 1)).usable == (1,)
    assert await probe_in_session(master, gpus, "a") == first


def test_gang_members_open_each_others_gpus_and_no_other(gpus, tmp_path):
    three = FakeDevices(tmp_path / "three", 3)
    with Cluster(tmp_path) as cluster:
        cluster.start_agent(
            devices=three.flags[1],
            cdi_spec_dirs=three.flags[3],
            isolation="cgroups",
            cgroups_root=cgroup_host.ROOT,
        )
        size = "--gpus", "1", "--cpus", "0.1", "--mem", "64"
        done = cluster.cli("run", "--torch", "-n", "2", *size, three.probe)
        found = sorted(each[:2] for each in parse_probes(done.out.decode()))
        assert found == [((0, 1), uuid) for uuid in three.uuids[:2]], done
        assert parse_probe(cluster.cli("run", *size, three.probe).out.decode()).usable == (0,)


@pytest.mark.extended
async def test_group_member_and_its_check_use_the_executors_devices(master, host, gpus, tmp_path):
    await host.start(*gpus.flags, *CGROUPS)
    executor = pb.ExecutorInfo(type=pb.ExecutorInfo.DEFAULT, executor_id={"value": "ex"})
    files = tmp_path / "task", tmp_path / "check"
    task = command("a", f"{gpus.probe} > {files[0]}; sleep 1000", executor=executor)
    task.health_check.type, task.health_check.delay_seconds = pb.HealthCheck.COMMAND, 0
    task.health_check.command.value = f"{gpus.probe} >> {files[1]}"
    master.run_group(task, with_gpus(command("b", "sleep 1000", executor=executor), 1))
    await eventually(lambda: all(each.exists() and each.read_text() for each in files))
    found = {probe for each in files for probe in parse_probes(each.read_text())}
    assert found == {Probe((0,), "0", gpus.uuids[0], gpus.names[0])}


@pytest.mark.extended
async def test_nested_container_gets_its_parents_devices(master, host, gpus):
    agent = await host.start(*gpus.flags, *CGROUPS)
    parent = await start(master, agent, gpus, "a", 1)
    async with NestedCalls(master) as calls:
        names = (await calls.container_of("a"), "n")
        await calls.launch(names, gpus.probe)
        await calls.wait(names)
    assert parse_probe((agent.sandbox("a") / "containers/n/stdout").read_text()) == parent


@pytest.mark.extended
async def test_task_survives_enabling_devices_and_a_restart_without_cdi_files(master, host, gpus):
    agent = await host.start("--resources", "cpus:4;gpus:2", *CGROUPS)
    assert await start(master, agent, gpus, "old", 1) == Probe((0, 1), "0", "0", "gpus=0")
    await host.kill()
    gpus.spec_file.unlink()
    agent = await host.start(*gpus.flags, *CGROUPS)
    assert [each.withheld for each in master.registrations[-1].devices] == [False, True]
    gpus.write(gpus.spec())
    assert (await start(master, agent, gpus, "new", 1)).usable == (1,)
    assert (await probe_in_session(master, gpus, "old")).usable == (0, 1)


@pytest.mark.extended
@pytest.mark.parametrize("allocator", ["drf", "plan"])
def test_missing_device_is_listed_and_not_used_until_it_returns(gpus, tmp_path, allocator):
    with Cluster(tmp_path, allocator=allocator) as cluster:
        cluster.start_agent(
            devices=gpus.flags[1],
            cdi_spec_dirs=gpus.flags[3],
            isolation="cgroups",
            cgroups_root=cgroup_host.ROOT,
            health_interval="100ms",
        )

        def run(*options):
            done = cluster.cli("run", "--gpus", "1", *options, gpus.probe)
            return sorted(each.usable for each in parse_probes(done.out.decode()))

        gpus.unplug(0)
        until(lambda: cluster.agent_row("a").devices[0].withheld)
        listing = cluster.cli("agents")
        assert "0/2 (1 missing)" in listing.out.decode()
        assert f"{gpus.names[0]} is missing: {gpus.node(0)}: No such file" in listing.err
        assert run("-n", "3") == [(1,)] * 3
        tasks = json.loads(cluster.cli("tasks", "--all", "--json").out)
        assert [each["devices"] for each in tasks] == [gpus.names[1:]] * 3
        gpus.plug(0)
        until(lambda: not cluster.agent_row("a").devices[0].withheld)
        assert run("-n", "2", "--gang") == [(0,), (1,)]
