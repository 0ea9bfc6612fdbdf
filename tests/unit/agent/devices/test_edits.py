"""Device edits in OCI configurations and Docker create requests."""

import pytest

from agent.containers.docker.settings import Dockerd, DockerSettings
from agent.containers.docker.translate import HostContext, create_request
from agent.core.state.device_edits import Edits, Hook, Mount, Node
from agent.devices.oci import apply_edits, open_to_all_users
from mesos_py.errors import InvalidValue
from tests.kit.agent.docker_tasks import container_info, container_spec

EDITS = Edits(
    nodes=(Node("/dev/gpu", "/dev/gpu1", "c", 195, 1, "rw", gid=44),),
    mounts=(Mount("/host/a.so.5.1", "/lib/a.so.5.1", ("ro",), links=("a.so.1",)),),
    env={"NVIDIA_VISIBLE_DEVICES": "void"},
    hooks=(Hook("createContainer", "/bin/hook", ("hook", "x")),),
    groups=(44,),
    spec_dirs=("/etc/cdi",),
)


def test_oci_configuration_gets_every_kind_of_edit():
    deny, number = {"allow": False}, {"type": "c", "major": 195, "minor": 1}
    config = {
        "process": {"env": ["NVIDIA_VISIBLE_DEVICES=all", "A=1"], "user": {"uid": 7}},
        "linux": {"resources": {"devices": [deny]}},
    }
    apply_edits(config, EDITS)
    assert config == {
        "process": {
            "env": ["A=1", "NVIDIA_VISIBLE_DEVICES=void"],
            "user": {"uid": 7, "additionalGids": [44]},
        },
        "linux": {
            "resources": {"devices": [deny, {"allow": True, **number, "access": "rw"}]},
            "devices": [{"path": "/dev/gpu", **number, "fileMode": 0o666, "uid": 7, "gid": 44}],
        },
        "mounts": [
            {"destination": "/lib/a.so.5.1", "source": "/host/a.so.5.1", "options": ["ro", "bind"]}
        ],
        "hooks": {"createContainer": [{"path": "/bin/hook", "args": ["hook", "x"]}]},
    }


@pytest.mark.parametrize(
    ("permissions", "mode", "expected"),
    [("rwm", 0o660, 0o666), ("r", 0o660, 0o664), ("", 0o660, 0o660), ("rwm", 0o400, 0o444)],
)
def test_all_users_get_the_owners_access_within_the_permissions(permissions, mode, expected):
    edits = open_to_all_users(Edits((Node("/a", "/a", "c", 1, 1, permissions, mode, 0, 993),)))
    assert (edits.nodes[0].file_mode, edits.groups) == (expected, ())


def docker_request(*cdi_spec_dirs):
    widen = {"key": "env", "value": "NVIDIA_VISIBLE_DEVICES=all"}
    spec = container_spec(container=container_info(parameters=[widen]))
    spec.devices, spec.device_edits = ("a.b/gpu=1",), EDITS
    host = HostContext("/srv", 0, 0, (), "/srv/socket")
    request = create_request(spec, host, DockerSettings(), Dockerd(cdi_spec_dirs=cdi_spec_dirs))
    assert request.config["environment"]["NVIDIA_VISIBLE_DEVICES"] == "void"
    return request


def test_dockerd_that_reads_the_cdi_files_gets_a_device_request():
    host = docker_request("/etc/cdi", "/run/cdi").host
    assert host["device_requests"] == [{"Driver": "cdi", "DeviceIDs": ["a.b/gpu=1"]}]
    assert "devices" not in host
    assert host["group_add"] == ["44"]


def test_other_dockerd_gets_nodes_groups_and_libraries_with_their_links():
    request = docker_request("/elsewhere")
    assert [each["PathOnHost"] for each in request.host["devices"]] == ["/dev/gpu1"]
    assert request.host["group_add"] == ["44"]
    assert [m.target for m in request.mounts if m.read_only] == ["/lib/a.so.5.1", "/lib/a.so.1"]


def test_volume_of_rdma_adapters_is_refused_under_docker_unless_a_device_opens_them():
    info = container_info()
    info.volumes.add(host_path="/dev/infiniband", container_path="/dev/infiniband", mode="RW")
    spec, host = container_spec(container=info), HostContext("/srv", 0, 0, (), "/srv/socket")
    with pytest.raises(InvalidValue, match="--containerizer runc"):
        create_request(spec, host, DockerSettings(), Dockerd())
    path = "/dev/infiniband/uverbs0"
    spec.device_edits = Edits((Node(path, path, "c", 231, 192),), spec_dirs=("/etc/cdi",))
    assert create_request(spec, host, DockerSettings(), Dockerd()).host["devices"]
