"""The account, home, files and shared devices of a non-root user in an image."""

import os
import stat

import pytest

from agent.containers.images.accounts import add_account, make_volumes, read_accounts
from agent.containers.images.binds import Bind
from agent.containers.images.files import ImageFiles
from agent.containers.images.shared_devices import nodes_of
from agent.containers.users.accounts import Accounts, Identity
from agent.containers.users.handover import hand_over
from agent.core.state.effects import InputPeriod
from agent.os_level import input_times, sandbox
from mesos_py.errors import InvalidValue

pytestmark = pytest.mark.needs("root")

ANN = Identity(1000, 1000, (), "ann")


@pytest.fixture
def files(tmp_path):
    (tmp_path / "image").mkdir()
    (tmp_path / "image").chmod(0o755)
    return ImageFiles(tmp_path / "image")


@pytest.mark.parametrize(
    ("passwd", "wanted", "expected"),
    [
        ("", "", "/home/ann"),
        ("ubuntu:x:1000:1000::/home/ubuntu:/bin/sh", "", "/home/ubuntu"),
        ("ann:x:5:5::/other:/bin/sh\n", "", "/home/ann"),
        ("ann:x:1000:1000::/etc:/bin/sh\n", "", "/home/ann"),
        ("short:x:1000:1000", "/opt/home", "/opt/home"),
        *[("", bad, "/home/ann") for bad in ("/", "/dev/null", "/etc/passwd", "a", "/a\nb:x:0")],
    ],
)
def test_user_is_found_by_name_and_uid_with_a_writable_home(files, passwd, wanted, expected):
    files.write("/etc/passwd", passwd.encode())
    assert add_account(files, read_accounts(files), ANN, wanted) == expected
    accounts = read_accounts(files)
    user = accounts.resolve("ann")
    assert (user.uid, accounts.name_of(user), accounts.home_of(user)) == (1000, "ann", expected)
    assert [files.is_writable(each, ANN) for each in (expected, "/", "/etc")] == [
        True,
        False,
        False,
    ]


def test_group_gets_another_name_if_the_image_uses_that_of_the_host():
    group = Accounts("", "staff:x:50:").group_with(ANN, lambda gid: "staff")
    assert group == "staff:x:50:\ngroup1000:x:1000:\n"


@pytest.mark.parametrize("link", ["etc", "home", "data"])
def test_links_in_the_image_do_not_lead_to_the_host(files, tmp_path, link):
    (outside := tmp_path / "outside").mkdir()
    (tmp_path / "image" / link).symlink_to(outside)
    assert add_account(files, read_accounts(files), ANN, "") == "/home/ann"
    make_volumes(files, ANN, ("/data",))
    assert files.is_writable("/data", ANN)
    assert (list(outside.iterdir()), outside.stat().st_uid) == ([], 0)


def test_handover_skips_links_and_keeps_the_owner_of_the_sandbox(tmp_path):
    (upload := tmp_path / "sandbox/upload").mkdir(parents=True)
    for each in (upload / "own", tmp_path / "linked", tmp_path / "foreign"):
        each.touch()
    os.chown(tmp_path / "foreign", 7, 7)
    (upload / "hard").hardlink_to(tmp_path / "foreign")
    (upload / "soft").symlink_to(tmp_path)
    hand_over(upload.parent, ANN, InputPeriod())
    names = ".", "own", "..", "hard", "soft", "soft/linked"
    assert [(upload / each).stat().st_uid for each in names] == [1000, 1000, 0, 7, 0, 0]


@pytest.fixture
def devices(tmp_path):
    os.mknod(tmp_path / "fuse", stat.S_IFCHR | 0o600, os.makedev(240, 0))
    os.mknod(tmp_path / "gpu", stat.S_IFCHR | 0o600, os.makedev(240, 1))
    os.mknod(tmp_path / "disk", stat.S_IFBLK | 0o600, os.makedev(240, 2))
    (tmp_path / "link").symlink_to("fuse")
    return tmp_path


def test_directory_shares_no_assigned_device_block_device_or_link(devices):
    nodes = nodes_of("/dev/d", Bind("f", devices, is_host_path=True), [("c", 240, 1)])
    assert [(each.path, each.uid) for each in nodes] == [("/dev/d/fuse", 0)]
    assert nodes_of("/dev/d", Bind("sandbox", devices), []) == []


def test_node_that_the_operator_lists_belongs_to_the_user_of_the_container(devices):
    [node] = nodes_of("/dev/fuse", Bind("f", devices / "fuse", is_host_path=True), [])
    assert (node.path, node.uid) == ("/dev/fuse", None)


def test_directory_of_another_user_shares_no_devices(devices):
    os.chown(devices, 7, 7)
    with pytest.raises(InvalidValue, match="unless root owns"):
        nodes_of("/dev/d", Bind("f", devices, is_host_path=True), [])


@pytest.mark.needs("root")
def test_handover_still_tells_inputs_from_the_outputs_of_an_earlier_attempt(tmp_path):
    with sandbox.open_root(str(tmp_path)) as fd:
        start_ns = input_times.next_tick_ns(fd)
        (tmp_path / "train.py").touch()
        inputs = InputPeriod(start_ns, input_times.next_tick_ns(fd))
    (tmp_path / "checkpoint").touch()

    for _ in range(2):
        hand_over(tmp_path, ANN, inputs)

    found = {each.name: each.stat() for each in tmp_path.iterdir()}
    assert {each.st_uid for each in found.values()} == {ANN.uid}
    assert [name for name, each in found.items() if each.st_ctime_ns in inputs] == ["train.py"]
