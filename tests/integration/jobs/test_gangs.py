"""A detached gang with real processes."""

import sys

from tests.kit.cluster import Cluster

# The worker reports to the leader. Once the gate opens, it fails in the first attempt, and the
# leader finishes in the second.
MEMBER = """
import os, pathlib, socket, sys, time
shared, env = pathlib.Path(sys.argv[1]), os.environ
leader, attempt = (env["MASTER_ADDR"], int(env["MASTER_PORT"])), env["MESOS_PY_ATTEMPT"]
if env["RANK"] == "0":
    socket.create_server(leader).accept()
    (shared / f"met-{attempt}").touch()
else:
    while socket.socket().connect_ex(leader):
        time.sleep(0.05)
while env["RANK"] == attempt or not (shared / "gate").exists():
    time.sleep(0.05)
sys.exit(3 if attempt == "0" else 0)
"""


def test_detached_gang_survives_a_master_restart_and_is_retried_whole(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agents("127.0.0.2", "127.0.0.3", resources="cpus:2;ports:[29500-29599]")
        options = ["-n2", "--torch", "--per-agent=1", "--until-leader-exits", "--retry=1"]
        ended = cluster.cli(
            "run", "-d", *options, "--", sys.executable, "-c", MEMBER, str(tmp_path)
        )
        assert ended.code == 0, ended
        name = ended.out.decode().strip()
        cluster.wait_until((tmp_path / "met-0").exists)
        cluster.restart_master()
        (tmp_path / "gate").touch()

        assert cluster.cli("job", "status", "--wait", name).code == 0
        assert sorted(each.name for each in tmp_path.glob("met-*")) == ["met-0", "met-1"]
        assert b"restarts its gang: index 1" in cluster.cli("job", "history", name).out
