"""Rejection of unsupported features with a message, before anything is started."""

import pytest

from agent.core.tasks.validation import unsupported_feature
from mesos_py.http import jsonpb
from mesos_py.v1 import types_pb2 as pb


def task(container: str, *, executor: bool = False) -> pb.TaskInfo:
    made = pb.TaskInfo(name="t")
    info = jsonpb.loads(pb.ContainerInfo, container.encode())
    (made.executor if executor else made).container.CopyFrom(info)
    return made


@pytest.mark.parametrize("executor", [False, True])
@pytest.mark.parametrize(
    ("container", "why"),
    [
        (
            '{"type":"MESOS","mesos":{"image":{"type":"DOCKER","docker":{"name":"b"}}}}',
            "it needs --image-providers docker",
        ),
        ('{"type":"MESOS","linux_info":{"share_pid_namespace":true}}', "linux_info"),
        (
            '{"type":"DOCKER","docker":{"image":"b"},"volumes":[{"container_path":"/v","mode":"RW",'
            '"source":{"type":"CSI_VOLUME"}}]}',
            "source is not supported (requested at '/v')",
        ),
        (
            '{"type":"MESOS","volumes":[{"container_path":"/v","mode":"RW",'
            '"image":{"type":"DOCKER","docker":{"name":"b"}}}]}',
            "container.volumes[0].image: '/v': mounts are only supported in",
        ),
        ('{"type":"DOCKER","docker":{"image":"b","volume_driver":"rexray"}}', "'rexray'"),
        (
            '{"type":"MESOS","volumes":[{"container_path":"v","host_path":"/h","mode":"RW"}]}',
            "container.volumes[0].host_path: '/h': must be a path beneath the sandbox",
        ),
        ('{"type":"MESOS","hostname":"h"}', "hostnames"),
    ],
)
def test_unsupported_container_feature_is_named_in_the_error(container, why, executor):
    found = unsupported_feature(task(container, executor=executor), {"docker"})
    assert found is not None
    assert why in found


@pytest.mark.parametrize(
    "container",
    [
        '{"type":"MESOS"}',
        '{"type":"MESOS","tty_info":{}}',
        '{"type":"DOCKER","docker":{"image":"b"},"tty_info":{}}',
        '{"type":"MESOS","mesos":{}}',
        '{"type":"DOCKER","docker":{"image":"b"}}',
        '{"type":"DOCKER","docker":{"image":"b"},"volumes":'
        '[{"container_path":"/v","host_path":"/h","mode":"RO"}]}',
        '{"type":"MESOS","volumes":[{"container_path":"v","host_path":"h","mode":"RW"}]}',
    ],
)
def test_supported_container_settings_are_accepted(container):
    assert unsupported_feature(task(container), {"docker"}) is None


@pytest.mark.parametrize(
    ("source", "path", "mode", "why"),
    [
        ({"name": "../x"}, "v", "RW", "docker_volume.name: '../x'"),
        ({"name": "x", "driver": "rexray"}, "v", "RW", "docker_volume.driver: 'rexray'"),
        ({"name": "x", "driver_options": {"parameter": [{"key": "o"}]}}, "v", "RW", "options: 'o'"),
        ({"name": "x"}, "v", "RO", "mode: 'RO'"),
        ({"name": "x"}, "../v", "RW", "container_path: '../v'"),
    ],
)
def test_unsupported_named_volumes_are_refused_by_field(source, path, mode, why):
    made = task('{"type":"MESOS"}')
    named = pb.Volume.Source(type=pb.Volume.Source.DOCKER_VOLUME, docker_volume=source)
    made.container.volumes.add(container_path=path, mode=mode, source=named)
    assert why in (unsupported_feature(made, set()) or "")
