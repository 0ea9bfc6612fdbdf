"""The parts of a runc bundle: its process, user, mounts and stored form."""

import os
import resource
from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.containers import containerizers
from agent.containers.images import oci
from agent.containers.images.accounts import read_accounts
from agent.containers.images.binds import Binds
from agent.containers.images.bundle import Bundle
from agent.containers.images.files import ImageFiles
from agent.core.state.effects import ContainerSpec
from agent.core.tasks.images import as_mesos
from agent.isolation.base import NOTHING, Preparation
from agent.os_level.users import User
from mesos_py import docker_container, image_container
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb

IMAGE = SimpleNamespace(entrypoint=("entry",), cmd=("default",), env={}, working_dir="")
ME = User(os.geteuid(), os.getegid(), None)


def image_user(rootfs, given):
    return read_accounts(ImageFiles(rootfs)).resolve(given)


def spec_of(container, **command):
    info = pb.CommandInfo(shell=False, **command)
    return ContainerSpec("c", "f", "e", "a", "", "", [], {}, {}, ("sandbox",), info, [], container)


def process_of(spec, image=IMAGE, extra=NOTHING):
    return oci.main_process(spec, image, oci.Identity(0, 0), extra, confined=False)


@pytest.mark.parametrize(
    ("container", "command", "expected"),
    [
        (image_container("i"), {}, "entry default"),
        (image_container("i"), {"arguments": ["a"]}, "entry a"),
        (image_container("i"), {"value": "/bin/p", "arguments": ["p", "a"]}, "/bin/p a"),
        (docker_container("i"), {}, "entry default"),
        (docker_container("i"), {"value": "p", "arguments": ["a"]}, "entry p a"),
        (docker_container("i", parameters=[("entrypoint", "own")]), {}, "own"),
        (docker_container("i", parameters=[("entrypoint", "")]), {"value": "p"}, "p"),
    ],
)
def test_command_combines_with_the_entry_point(container, command, expected):
    assert process_of(spec_of(container, **command))["args"][3:] == expected.split()


def test_missing_command_is_refused_if_the_image_has_none():
    bare = SimpleNamespace(**vars(IMAGE) | {"entrypoint": (), "cmd": ()})
    with pytest.raises(InvalidValue, match="no default command"):
        process_of(spec_of(image_container("i")), bare)


def test_task_cannot_replace_its_container_id():
    spec = spec_of(image_container("i"))
    spec.command_environment["MESOS_CONTAINER_ID"] = "other"
    assert "MESOS_CONTAINER_ID=c" in process_of(spec)["env"]


def test_unlimited_rlimit_is_unsigned():
    extra = Preparation(rlimits=((resource.RLIMIT_NOFILE, 5, resource.RLIM_INFINITY),))
    limits = process_of(spec_of(image_container("i")), extra=extra)["rlimits"]
    assert limits == [{"type": "RLIMIT_NOFILE", "soft": 5, "hard": 2**64 - 1}]


def test_docker_ulimit_replaces_the_same_rlimit():
    container = docker_container("i", parameters=[("ulimit", "memlock=5:-1")])
    container.rlimit_info.rlimits.add(type="RLMT_MEMLOCK", soft=1, hard=1)
    assert [(e.soft, e.hard) for e in as_mesos(container).rlimit_info.rlimits] == [(5, 2**64 - 1)]


@pytest.mark.parametrize("value", ["memlock", "other=1", "stack=-2", "stack=" + "9" * 20])
def test_invalid_docker_ulimit_is_refused(value):
    with pytest.raises(InvalidValue, match=f"ulimit.*{value}"):
        as_mesos(docker_container("i", parameters=[("ulimit", value)]))


@pytest.mark.parametrize(("workdir", "expected"), [("", "/"), ("/app", "/app")])
def test_default_workdir_applies_only_if_the_image_has_none(workdir, expected):
    spec = spec_of(image_container("i"))
    spec.command_environment["MESOS_PY_DEFAULT_WORKDIR"] = "/"
    image = SimpleNamespace(**vars(IMAGE) | {"working_dir": workdir})
    assert process_of(spec, image)["cwd"] == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [("volume:a:/d:ro", ("", "a")), ("a:/d", ("a", "")), ("volume:/d:ro", ("volume", ""))],
)
def test_only_the_volume_prefix_selects_a_named_volume(text, expected):
    [volume] = image_container("i", volumes=[text]).volumes
    assert (volume.host_path, volume.source.docker_volume.name) == expected


def test_source_digest_is_read_back_from_the_bundle(tmp_path):
    bundle = Bundle(str(tmp_path), "c", "runc")
    assert bundle.source_digest() == ""
    bundle.create()
    bundle.write_config({}, "sha256:a", source_digest="sha256:b")
    assert Bundle(str(tmp_path), "c", "runc").source_digest() == "sha256:b"


@pytest.fixture
def rootfs(tmp_path):
    (tmp_path / "etc").mkdir()
    (tmp_path / "accounts").write_text("junk\napp:x:10:20::/:/bin/sh\n")
    (tmp_path / "etc/passwd").symlink_to("/../accounts")
    (tmp_path / "etc/group").write_text("video:x:44:other,app\n")
    return tmp_path


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("", (0, 0, ())),
        ("app", (10, 20, (44,))),
        ("10", (10, 20, (44,))),
        ("app:video", (10, 44, ())),
        ("7:8", (7, 8, ())),
    ],
)
def test_image_user_is_resolved_inside_the_image(rootfs, given, expected):
    assert image_user(rootfs, given)[:3] == expected


@pytest.mark.parametrize("given", ["daemon", "app:absent", "4294967296", "-1"])
def test_unknown_image_user_is_refused(rootfs, given):
    with pytest.raises(InvalidValue, match=given):
        image_user(rootfs, given)


def test_account_file_that_is_a_pipe_is_refused(rootfs):
    (rootfs / "accounts").unlink()
    os.mkfifo(rootfs / "accounts")
    with pytest.raises(InvalidValue, match="regular file"):
        image_user(rootfs, "")


@pytest.mark.parametrize(
    ("mounts", "expected"),
    [
        (["/database:/x"], "is not below"),
        (["/data:/x", "/data/a://x/"], "already mounted"),
        (["/data:/dev"], "already mounted"),
        (["{work}/images:/x"], "overlaps the agent's work directory"),
        (["{work}/..:/x"], "overlaps the agent's work directory"),
    ],
)
def test_forbidden_mount_is_refused(tmp_path, mounts, expected):
    container = image_container(
        "i", volumes=[each.format(work=tmp_path / "work") for each in mounts]
    )
    with pytest.raises(InvalidValue, match=expected):
        Binds(str(tmp_path / "work"), [Path("/data"), tmp_path], True).prepare(
            spec_of(container), ME
        )


def test_private_named_volume_is_refused_to_other_users(tmp_path):
    container, binds = image_container("i"), Binds(str(tmp_path), [], True)
    source = {"type": "DOCKER_VOLUME", "docker_volume": {"name": "own"}}
    container.volumes.add(container_path="/v", mode="RW", source=source)
    assert binds.prepare(spec_of(container), ME)["/v"].base == tmp_path / "named-volumes/own"
    with pytest.raises(InvalidValue, match="belongs to another user"):
        binds.prepare(spec_of(container), User(ME.uid + 1, ME.gid + 1, None))


def test_bundle_of_format_1_opens_and_a_newer_one_is_refused(tmp_path):
    bundle = Bundle(str(tmp_path), "c", "runc")
    bundle.create()
    assert bundle.digest() == ""
    stored = '{"annotations": {"mesos_py.format": "1", "mesos_py.image_digest": "sha256:a"}}'
    (tmp_path / "bundles/c/config.json").write_text(stored)
    assert bundle.digest() == "sha256:a"
    (tmp_path / "bundles/c/config.json").write_text(stored.replace('"1"', '"2"'))
    with pytest.raises(InvalidValue, match="has format 2"):
        bundle.digest()


def test_docker_task_stays_on_runc_after_docker_is_enabled():
    old, new = (
        SimpleNamespace(container_id=name, info=docker_container("i"), pid=1) for name in "ab"
    )
    assert containerizers.split([old, new], ("posix", "docker"), {"a"}, runc=True) == ([new], [old])
