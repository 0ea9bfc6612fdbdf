"""The denial of GPUs to logins, on real device nodes below a temporary root directory."""

import asyncio
import grp
import os
import pty
import pwd
import subprocess
from types import SimpleNamespace

import pytest

from agent.core.resources.device_access import edits_for
from agent.core.state.device_edits import Edits, Node
from agent.core.state.device_pool import NVIDIA, Device, DevicePool, DeviceSettings, Inventory
from agent.devices.denial import DenialKeeper
from mesos_py.errors import Conflict
from mesos_py.host import acls, gpu_denial
from mesos_py.host.gpu_denial import BOOT_FILE, NOTICE_FILE, TASK_GID, TASK_GROUP, GpuDenial
from mesos_py.resources import Resources
from mesos_py.security.logins.admission import Admission
from mesos_py.v1 import types_pb2 as pb
from tests.kit.devices import unused_major

pytestmark = pytest.mark.needs("root")

ANN, LAB = pwd.getpwnam("nobody"), grp.getgrnam("daemon")
ON = Admission(groups={LAB.gr_name: "lab", "absent-group": "lab"}, denies_gpus=True)
OFF = Admission(groups=ON.groups)
GROUP_FILE = "root:x:0:\n"


class Host:
    """An agent that offers the first two of three GPUs."""

    def __init__(self, root):
        self.root, self.nodes = root, [root / f"dev/nvidia{n}" for n in range(3)]
        for name in ("dev", "etc", "work"):
            (root / name).mkdir()
        (root / "etc/group").write_text(GROUP_FILE)
        (root / "etc/passwd").touch()
        major, gpus = unused_major(), []
        for minor, path in enumerate(self.nodes):
            os.mknod(path, 0o20000, os.makedev(major, minor))
            path.chmod(0o666)
            own = Edits((Node(str(path), str(path), "c", major, minor),))
            gpus.append(Device("gpus", f"{NVIDIA}={minor}", (str(minor),), own=own))
        self.gpus = tuple(gpus[:2])
        self.start_agent()

    def start_agent(self):
        self.pool = DevicePool(DeviceSettings({"gpus": NVIDIA}), Resources.of(gpus=2))
        self.pool.inventory = Inventory(self.gpus)
        self.keeper = DenialKeeper(GpuDenial(self.root / "work", self.root), self.pool, "gpu2")

    def update(self, admission):
        asyncio.run(self.keeper.update(admission))

    def usable(self, *groups, uid=ANN.pw_uid):
        """Return the GPUs that a process with these groups can open."""
        script = "for n in 0 1 2; do cat nvidia$n 2>&1 | grep -q 'No such device' && echo $n; done"
        found = subprocess.run(
            ["sh", "-c", script],
            cwd=self.root / "dev",
            user=uid,
            group=ANN.pw_gid,
            extra_groups=groups,
            env={"PATH": os.defpath},
            capture_output=True,
        )
        return list(map(int, found.stdout.split()))

    def task_groups(self):
        return edits_for(self.pool, self.gpus[:1], pb.ContainerInfo()).groups


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_members_lose_the_offered_gpus_and_tasks_and_others_keep_them(host):
    host.update(OFF)
    assert (host.usable(LAB.gr_gid), host.task_groups()) == ([0, 1, 2], ())
    host.update(ON)
    # This is how nvidia-modprobe resets a node.
    os.chown(host.nodes[0], 0, 0)
    host.nodes[0].chmod(0o666)
    assert host.usable(LAB.gr_gid) == [2]
    assert host.usable(LAB.gr_gid, *host.task_groups()) == [0, 1, 2]
    assert host.usable() == host.usable(LAB.gr_gid, uid=0) == [0, 1, 2]
    assert host.nodes[1].stat().st_mode & 0o777 == 0o666
    assert f"{TASK_GROUP}:x:{TASK_GID}:" in (host.root / "etc/group").read_text()


def test_turning_off_after_a_restart_leaves_only_what_was_there_before(host):
    earlier = {"user:1234": 6, f"group:{LAB.gr_gid}": 4}
    acls.edit(str(host.nodes[1]), earlier)
    host.update(ON)
    host.start_agent()
    assert host.task_groups() == (TASK_GID,)
    host.update(ON)
    host.update(OFF)
    assert (os.listxattr(host.nodes[0]), acls.named_entries(str(host.nodes[1]))) == ([], earlier)
    assert [each.stat().st_mode & 0o777 for each in host.nodes] == [0o666] * 3
    assert not [*host.root.glob("etc/*.d/*"), *host.root.glob("work/*"), *host.task_groups()]
    assert (host.root / "etc/group").read_text() == GROUP_FILE


def test_task_from_before_the_switch_keeps_its_gpu_until_it_ends(host):
    devices = {"gpus": [host.gpus[1].name]}
    task = SimpleNamespace(devices=devices, peer_gpus=(), device_env={}, tasks={}, user=ANN.pw_name)
    host.pool.holders["earlier"] = task
    host.update(ON)
    assert host.usable(LAB.gr_gid) == [1, 2]
    host.pool.holders.clear()
    host.update(ON)
    assert host.usable(LAB.gr_gid) == [2]


def test_denial_outlasts_a_late_driver_and_a_silent_directory_server(host, monkeypatch):
    host.update(ON)
    host.pool.inventory = Inventory()
    monkeypatch.setattr(grp, "getgrnam", {}.__getitem__)
    host.update(ON)
    assert host.usable(LAB.gr_gid) == [2]


def test_group_that_is_no_longer_admitted_gets_the_gpus_back(host):
    host.update(ON)
    host.update(Admission(groups={"bin": "lab"}, denies_gpus=True))
    assert (host.usable(LAB.gr_gid), host.usable(grp.getgrnam("bin").gr_gid)) == ([0, 1, 2], [2])


def test_tasks_never_get_the_id_of_another_group(host, monkeypatch):
    monkeypatch.setattr(gpu_denial, "TASK_GID", LAB.gr_gid)
    with pytest.raises(Conflict, match="the group daemon has the ID"):
        host.update(ON)
    host.start_agent()
    assert (host.task_groups(), host.usable(LAB.gr_gid)) == ((), [0, 1, 2])


@pytest.mark.needs("systemd-tmpfiles")
def test_boot_denies_the_gpus_before_the_driver_and_the_agent_start(host):
    host.update(ON)
    for each in host.nodes:
        each.unlink()
    subprocess.run(["systemd-tmpfiles", "--create", "--boot", host.root / BOOT_FILE], check=True)
    assert (host.usable(LAB.gr_gid), host.usable(LAB.gr_gid, TASK_GID)) == ([], [0, 1])
    host.update(OFF)
    assert host.usable(LAB.gr_gid) == [0, 1]


@pytest.mark.parametrize(
    ("options", "groups", "env", "is_shown"),
    [
        ("-ic", [LAB.gr_gid], {}, True),
        ("-c", [LAB.gr_gid], {}, False),
        ("-ic", [], {}, False),
        ("-ic", [LAB.gr_gid, TASK_GID], {}, False),
        ("-ic", [LAB.gr_gid], {"MESOS_CONTAINER_ID": "c"}, False),
    ],
)
def test_only_a_members_interactive_login_shows_the_notice(host, options, groups, env, is_shown):
    host.update(ON)
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "rb", 0) as screen, os.fdopen(theirs, "wb") as terminal:
        subprocess.run(
            ["sh", options, (host.root / NOTICE_FILE).read_text() + "echo end"],
            user=ANN.pw_uid,
            group=ANN.pw_gid,
            extra_groups=groups,
            cwd="/",
            stdin=subprocess.DEVNULL,
            stdout=terminal,
            start_new_session=True,
            env={"PATH": os.defpath} | env,
            check=True,
        )
        assert (b"mesos-py shell" in screen.readline()) == is_shown
