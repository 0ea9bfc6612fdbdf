"""Where the gangs of `run` are placed, and what their members are told."""

import pytest

from mesos_py.resources import Resources

pytestmark = pytest.mark.long

GANGS = ["--gang", "--together"]


def add_racks(world, **cpus):
    """Add a host for each number of CPUs in each rack."""
    for rack, sizes in cpus.items():
        for size in sizes:
            world.add_host(size, rack=rack)


def racks(work):
    return [each.host.attributes.get("rack") for each in work.running()]


def test_members_get_consecutive_ranks_the_same_peers_and_ports_of_their_own(run):
    found = run("--torch -n 3 --cpus 2 --mem 64 --ports 1 train").running()
    leader = found[0]

    assert [p.env["RANK"] + p.env["MESOS_PY_LOCAL_RANK"] for p in found] == ["00", "11", "20"]
    assert {p.env["MESOS_PY_PEERS"] for p in found} == {",".join(p.host.name for p in found)}
    [port] = {p.env[name] for p in found for name in ("MASTER_PORT", "MESOS_PY_LEADER_PORT")}
    held = Resources.from_proto("resources", leader.info.resources).ranges["ports"]
    numbers = [n for low, high in held for n in range(low, high + 1)]
    assert numbers == sorted([int(port), int(leader.env["PORTS"])])


@pytest.mark.parametrize("device", ["--gpus 1", "--resource tpus=1", ""])
def test_torch_local_rank_is_zero_for_every_member(world, run, device):
    world.add_host(4, "gpus:2;tpus:2" if "gpus" in device else "tpus:2")
    found = run(f"--torch -n 2 --cpus 1 --mem 64 {device} train").running()
    assert [p.env["LOCAL_RANK"] + p.env["MESOS_PY_LOCAL_RANK"] for p in found] == ["00", "01"]


@pytest.mark.parametrize(
    ("options", "peers", "nccl_hosts"),
    [
        ("--torch --gpus 1", "2", 0),
        ("--together --gpus 1", "2", 0),
        ("--torch --gpus 1 --image train", None, 2),
        ("--gang --gpus 1", None, 2),
        ("--torch", None, 0),
    ],
)
def test_members_on_one_host_share_gpus_or_are_separate_hosts_to_nccl(
    world, run, options, peers, nccl_hosts
):
    world.add_host(4, "gpus:2")
    found = run(f"{options} -n 2 --cpus 1 --mem 64 train").running()
    labels = [{each.key: each.value for each in p.info.labels.labels} for p in found]
    assert [each.get("mesos_py.gpu_peers") for each in labels] == [peers] * 2
    assert len({p.env["NCCL_HOSTID"] for p in found if "NCCL_HOSTID" in p.env}) == nccl_hosts


def test_leader_goes_to_an_agent_with_a_spare_port(world, run):
    _, spare = (world.add_host(2, "nics:2", ports) for ports in ("1-2", "1-3"))
    found = run("--together -n 4 --ports 1 --mem 64 --resource nics=1 train").running()
    assert found[0].host is spare


@pytest.mark.parametrize("gang", GANGS)
@pytest.mark.parametrize(("option", "expected"), [("", 1), ("--spread", 2)])
def test_gang_uses_the_fewest_agents_unless_it_is_spread(run, gang, option, expected):
    assert len({p.host for p in run(f"{gang} -n 3 {option} train").running()}) == expected


@pytest.mark.parametrize("gang", GANGS)
@pytest.mark.parametrize("option", ["--same", "--prefer-same"])
def test_gang_takes_the_tightest_rack_that_holds_it(world, run, gang, option):
    add_racks(world, large=[8], tight=[2, 2], small=[3])
    assert racks(run(f"{gang} -n 4 --mem 64 {option} rack train")) == ["tight"] * 4


@pytest.mark.parametrize("gang", GANGS)
def test_gang_waits_for_one_rack_unless_it_only_prefers_that(world, run, gang):
    add_racks(world, x=[4], y=[2])
    run("--host h2 --cpus 2 --mem 64 --no-pause other").running()
    work = run(f"{gang} -n 3 --mem 64 --same rack train")
    world.run_for(5)

    assert (len(world.launches()), work.read(explain="")["misfit"]) == (1, "")
    world.act(work.number, "cancel")
    assert len(run(f"{gang} -n 3 --mem 64 --prefer-same rack train").running()) == 3


def test_restarted_gang_leaves_the_rack_on_which_it_failed(world, run):
    add_racks(world, x=[2], y=[4])
    work = run("--together -n 2 --mem 64 --same rack --retry 1 train")
    assert racks(work) == ["x", "x"]
    work.running()[0].exit(1)
    assert racks(work) == ["y", "y"]


def test_member_that_cannot_rejoin_its_gang_names_the_rack(world, run):
    add_racks(world, x=[1, 1], y=[1])
    work = run("--gang -n 2 --mem 64 --same rack train")
    world.drain(work.running()[1].host)
    world.run_for(10)
    [wait] = work.read(explain="")["waits"]
    assert "the gang stays on rack 'x'" in wait["reason"]
