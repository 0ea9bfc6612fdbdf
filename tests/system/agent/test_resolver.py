"""The name servers of tasks on the agent's bridge. No query is sent."""

import subprocess
import sys

import pytest

from agent.os_level import resolver

SPAWN = """
import os, sys
from agent.os_level.spawn import Spawner
Spawner(sys.argv[1]).start(dict(
    id="c", exe="/bin/sh", argv=["sh", "-c", "cat /etc/resolv.conf > seen"], sandbox=["box"],
    env={"MESOS_CONTAINER_IP": "192.0.2.2"}, owner=(0, 0), user=None, enter=[], rlimits=[],
    namespaces=["/proc/self/ns/net"],
))
os.wait()
"""


@pytest.mark.parametrize("stub", ["127.0.0.53", "::1", "0.0.0.0"])
def test_first_file_with_a_reachable_server_is_chosen(tmp_path, stub):
    paths = [str(tmp_path / name) for name in ("absent", "stub", "mixed")]
    (tmp_path / "stub").write_text(f"# nameserver 192.0.2.1\nnameserver {stub}\n")
    (tmp_path / "mixed").write_text(f"search a\nnameserver {stub}\nnameserver\t192.0.2.53")
    assert resolver.find(paths[:2]) is None
    assert resolver.find(paths) == (paths[2], b"search a\nnameserver\t192.0.2.53")


@pytest.mark.needs("root")
def test_bridged_host_task_gets_the_upstream_servers_and_the_host_keeps_its_stub(tmp_path):
    script = """
        mount -t tmpfs run /run; mkdir -p /run/systemd/resolve /run/etc
        echo nameserver 192.0.2.53 > /run/systemd/resolve/resolv.conf
        echo nameserver 127.0.0.53 > /run/stub; ln -s /run/stub /run/etc/resolv.conf
        cp /etc/ld.so.cache /run/etc; mount --bind /run/etc /etc
        "$@"; cat /etc/resolv.conf
    """
    command = ["unshare", "-nm", "sh", "-ec", script, "sh", sys.executable, "-c", SPAWN, tmp_path]
    assert subprocess.check_output(command) == b"nameserver 127.0.0.53\n"
    assert (tmp_path / "box/seen").read_text() == "nameserver 192.0.2.53\n"
