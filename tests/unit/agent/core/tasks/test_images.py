"""Validation of containers that run an image without dockerd."""

import pytest
from google.protobuf import text_format

from agent.core.tasks import images
from agent.core.tasks.validation import unsupported_feature
from mesos_py import docker_container, image_container
from mesos_py.v1 import types_pb2 as pb


def problem(container, changes="", provided=("images",)):
    return unsupported_feature(
        pb.TaskInfo(container=text_format.Merge(changes, container)), set(provided)
    )


def volume(text, path="/v", mode="RW"):
    return f"volumes {{ container_path: '{path}' mode: {mode} {text} }} "


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ("mesos { image { type: APPC } }", "image.type: 'APPC'"),
        ("mesos { image { docker { name: '' } } }", "docker.name: ''"),
        ("mesos { image { docker { config { type: REFERENCE } } } }", "config.type: 'REFERENCE'"),
        ("type: DOCKER", "mesos.image requires"),
        ("docker { network: BRIDGE }", "must be DOCKER to use container.docker.network"),
        (r"hostname: 'a\n1.2.3.4 b'", "container.hostname"),
        ("network_infos { name: 'none' }", "--isolation network"),
        ("rlimit_info {}", "--isolation rlimits"),
        (volume("host_path: '/h'", path="/a/../b"), "container_path: '/a/../b'"),
        (volume("host_path: '/h'", mode="UNSPECIFIED"), "must be RW or RO"),
        (volume("host_path: '../up'"), "host_path: '../up'"),
        (volume("source { type: HOST_PATH host_path { path: 'h' } }"), "must be an absolute"),
        (volume("source { type: CSI_VOLUME }"), "source.type: 'CSI_VOLUME'"),
        (volume("source { type: DOCKER_VOLUME docker_volume { name: '../x' } }"), "name: '../x'"),
        (volume("image { docker { name: 'i' } }"), "volumes[0].image: 'i'"),
        pytest.param(volume("host_path: 'h'") * 257, "at most 256", id="many volumes"),
    ],
)
def test_invalid_setting_is_refused_by_name(changes, expected):
    assert expected in problem(image_container("i"), changes)


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"privileged": True}, "docker.privileged"),
        ({"network": "backend"}, "network_infos: 'backend'"),
        ({"parameters": [("cap-drop", "ALL")]}, "parameters.cap-drop: 'ALL'"),
    ],
)
def test_docker_only_setting_needs_the_docker_containerizer(options, field):
    container = docker_container("i", **options)
    assert field in problem(container)
    assert problem(container, provided=("images", "docker")) is None


def test_docker_container_keeps_its_image_pull_policy_and_ports_on_runc():
    options = {"network": "bridge", "ports": {80: 31000}, "force_pull": True}
    converted, native = (
        images.as_mesos(docker_container("i", **options)),
        image_container("i", **options),
    )
    converted.network_infos[0].port_mappings[0].ClearField("protocol")
    assert (converted.mesos, converted.network_infos) == (native.mesos, native.network_infos)


def test_host_path_is_normalized_as_for_authorization():
    (found,) = images.volumes_of(image_container("i", volumes=["//data/link/../x/:in:ro"]))
    assert (found.source.path, found.target, found.read_only) == (
        "/data/x",
        "/mnt/mesos/sandbox/in",
        True,
    )
