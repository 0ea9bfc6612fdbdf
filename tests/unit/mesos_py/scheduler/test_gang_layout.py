"""The variables and labels that tell the members of a gang about their peers."""

import pytest

from mesos_py import Resources
from mesos_py.scheduler.gangs import GangLayout, Member
from mesos_py.v1 import types_pb2 as pb


def test_large_gang_gets_a_peers_file():
    layout = GangLayout([Member("1", "a")] * 256 + [Member("2", "b")], Resources.of(cpus=1))
    layout.apply(0, task := pb.TaskInfo())
    (volume,) = task.container.volumes
    assert volume.source.secret.value.data == b"a 256\nb 1\n"
    assert layout.environment(0)["MESOS_PY_PEERS_FILE"] == volume.container_path
    assert "MESOS_PY_PEERS" not in layout.environment(0)


def test_peer_list_is_omitted_if_it_would_overflow_a_commit():
    layout = GangLayout([Member(str(n), f"node{n}") for n in range(2000)], Resources.of(cpus=1))
    assert not any("PEERS" in name for name in layout.environment(0))
    assert layout.environment(1999)["MESOS_PY_LEADER_HOST"] == "node0"


def torch_variables(rank, hosts="ab", **amounts):
    members = [Member(host, host) for host in hosts]
    each = Resources.of(**{"cpus": 8} | amounts)
    return GangLayout(members, each, leader_port=31000, torch=True).environment(rank)


@pytest.mark.parametrize("hosts", ["aa", "ab"])
def test_launchers_see_each_member_as_a_node_wherever_it_runs(hosts):
    expected = {
        **dict.fromkeys(("WORLD_SIZE", "PET_NNODES", "PL_TRAINER_NUM_NODES", "LT_NUM_NODES"), "2"),
        **dict.fromkeys(("RANK", "GROUP_RANK", "PET_NODE_RANK", "LOCAL_WORLD_SIZE"), "1"),
        "LOCAL_RANK": "0",
        "PET_RDZV_ENDPOINT": "a:31000",
        "PL_TRAINER_STRATEGY": "ddp",
        "PL_FIT__TRAINER__NUM_NODES": "2",
        "JSONARGPARSE_DEFAULT_ENV": "true",
        "TORCHELASTIC_RUN_ID": "mesos-py-31000",
    }
    assert torch_variables(1, hosts).items() >= expected.items()


@pytest.mark.parametrize(
    ("amounts", "expected"),
    [({}, ["1", "8", "true"]), ({"gpus": 2}, ["2", "4", None]), ({"tpus": 2}, ["1", "8", None])],
)
def test_processes_threads_and_the_use_of_cpus_follow_a_members_devices(amounts, expected):
    names = "PET_NPROC_PER_NODE", "OMP_NUM_THREADS", "ACCELERATE_USE_CPU"
    assert list(map(torch_variables(0, **amounts).get, names)) == expected


def test_only_the_leader_may_host_torchruns_rendezvous():
    assert [torch_variables(rank).get("PET_RDZV_CONF") for rank in (0, 1)] == [None, "is_host=0"]


def test_ipv6_address_is_bracketed_in_torchruns_endpoint():
    assert torch_variables(0, ["fd00::1"])["PET_RDZV_ENDPOINT"] == "[fd00::1]:31000"


def test_gpu_peers_label_counts_the_members_on_the_tasks_agent():
    members = [Member(host, host) for host in "aab"]
    layout = GangLayout(members, Resources.of(gpus=1), share_gpus=True)
    tasks = [pb.TaskInfo() for _ in members]
    for rank, task in enumerate(tasks):
        layout.apply(rank, task)
    assert [[each.value for each in task.labels.labels] for task in tasks] == [["2"], ["2"], []]


def test_nccl_host_id_is_set_only_for_members_that_share_an_agent():
    layout = GangLayout([Member(host, host) for host in "aab"], Resources.of(gpus=1))
    names = [layout.environment(rank).get("NCCL_HOSTID") for rank in range(3)]
    assert names == ["a-member-0", "a-member-1", None]
