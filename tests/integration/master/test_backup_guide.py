"""The commands of docs/operations/backup.md, on real masters."""

import json
import random
import re
import select
import shlex
import shutil
import socket
from pathlib import Path

import pytest

from tests.kit.cluster import ON, Cluster, Daemon
from tests.kit.local import LIMIT_S
from tests.kit.masters import SESSION
from tests.kit.security import SecureCluster, request
from tests.kit.shell_blocks import command_blocks
from tests.kit.waiting import until
from tests.kit.zookeeper import NEEDS, Ensemble

GUIDE = (Path(__file__).parents[3] / "docs/operations/backup.md").read_text()
BACK_UP, RESTORE, OFFLINE, OFFLINE_ZK, DRILL = command_blocks(GUIDE)
# After a restore, jobs wait for a part of this time, in case more agents report their tasks.
REREGISTER = "10s"
WEB = 'name = "web"\ntype = "service"\ncommand = "exec sleep 1000"\ncpus = 0.1\n'
JOB = """name = "payroll"
type = "batch"
command = "echo $PASSWORD"
user = "nobody"
secret_env = ["PASSWORD"]
paused = true
"""


def run(cluster, block):
    """Run each line, with the guide's directories moved to the cluster's, and return the output."""
    output = ""
    for line in re.sub("/(var/lib|etc)/mesos-py", str(cluster.directory), block).splitlines():
        ended = cluster.cli(*shlex.split(line)[1:], env={"PASSWORD": "hunter2"})
        assert ended.code == 0, (line, ended)
        output += ended.out.decode()
    return output


def submit(cluster):
    """Store a job with a secret, a role policy and a run with an upload. Return the run's name."""
    (cluster.directory / "job.toml").write_text(JOB)
    (cluster.directory / "data").write_bytes(random.Random(0).randbytes(1_500_000))
    run(cluster, "mesos-py job apply job.toml\nmesos-py roles set shop --limit cpus:1")
    return run(cluster, "mesos-py run --detach --user nobody --upload data 'wc -c data'").strip()


def has_upload(master):
    return any(not each.suffix for each in master.work_dir.glob("uploads/*"))


@pytest.mark.parametrize("front", ["lean", pytest.param("grpc", marks=pytest.mark.extended)])
def test_automatic_backup_rebuilds_a_master_that_lost_its_disk(tmp_path, front):
    flags = {"backup_dir": str(tmp_path / "backups"), "backup_interval": "1s", "backup_keep": "999"}
    with Cluster(tmp_path, front=front, agent_reregister_timeout=REREGISTER, **flags) as cluster:
        name = submit(cluster)
        until(lambda: re.search("backup written.*jobs=2", cluster.master.log), LIMIT_S)
        cluster.master.kill()
        newest = max(tmp_path.glob("backups/registry-*"))
        shutil.rmtree(cluster.master.work_dir)
        cluster.master.start()
        run(cluster, f"mesos-py registry restore --resume-runs {newest}")
        assert "holds 2 jobs, role policies" in cluster.cli("registry", "restore", str(newest)).err
        cluster.start_agent(no_switch_user=ON)
        assert run(cluster, f"mesos-py job logs -f {name}") == "1500000 data\n"


def spare_master(cluster, **flags):
    flags["agent_reregister_timeout"] = "3s"
    cluster.masters.append(spare := Daemon("master", "drill", cluster.directory, flags))
    return spare.start(), f"127.0.0.1:{spare.port}"


def test_agent_from_a_restored_copy_does_not_freeze_production(tmp_path):
    with Cluster(tmp_path) as cluster:
        own = cluster.start_agent()
        _, address = spare_master(cluster)
        run(cluster, BACK_UP)
        run(cluster, f"mesos-py registry restore --master {address} cluster.backup")
        spare = cluster.start_agent("spare", master=address, tasks_on_exit="keep")
        spare.stop()
        spare.flags["master"] = cluster.address
        spare.launch()
        until(lambda: "only this agent has seen" in spare.log, LIMIT_S)
        assert run(cluster, "mesos-py run echo launched") == "launched\n"

        own.pause()
        cluster.restart_master()
        until(lambda: "suspect registry" in cluster.master.log, LIMIT_S)
        cluster.restart_master()
        # If the kill came before the suspicion was stored, the spare agent has to raise it again.
        until(lambda: cluster.master.log.count("suspect registry") >= 2, LIMIT_S)
        own.resume()
        until(lambda: "no longer suspect" in cluster.master.log, LIMIT_S)
        assert run(cluster, "mesos-py run echo launched") == "launched\n"


def test_drill_stops_the_jobs_notifies_nobody_and_cannot_replace_production(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as chat:
        channels = tmp_path / "channels.toml"
        channels.write_text(f'[channels.chat]\nurl = "json://127.0.0.1:{chat.getsockname()[1]}"')
        (tmp_path / "web.toml").write_text(WEB)
        with Cluster(tmp_path, notifications=str(channels)) as cluster:
            cluster.start_agent(resources="cpus:2;mem:2048")
            run(cluster, "mesos-py job apply --wait web.toml")
            run(cluster, "mesos-py run -d --notify-via chat sleep 1000\n" * 2 + BACK_UP)
            restore = shlex.split(DRILL.splitlines()[0])[1:]
            assert "belongs to cluster" in cluster.cli(*restore).err
            assert "cannot be combined" in cluster.cli(*restore, "--force").err
            drill, address = spare_master(cluster, notifications=str(channels))
            cluster.start_agent("spare", master=address)

            def on_drill(block):
                return run(cluster, re.sub("(?m)(?<=.)$", f" --master {address}", block))

            assert "+drill-" in on_drill(DRILL)
            until(lambda: "1/1" in on_drill("mesos-py job status"), LIMIT_S)
            assert on_drill("mesos-py job submissions").count("1 cancelled") == 2
            until(lambda: drill.log.count("notification dropped") == 2, LIMIT_S)
            assert select.select([chat], [], [], 0)[0] == []
            assert "cancelled" not in run(cluster, "mesos-py job submissions")


class Elected(SecureCluster):
    """A secure cluster that starts with one master, and can move to ZooKeeper."""

    zookeeper = None

    @property
    def address(self):
        return self.zookeeper.url("/mesos") if self.zookeeper else super().address

    def others(self):
        return (
            {each.pid for each in self.zookeeper.servers if each.alive} if self.zookeeper else set()
        )

    def add_master(self, name):
        # A copy, so that revocations reach this master only through the registry.
        identity = shutil.copytree(self.identity_dir("master"), self.directory / f"{name}-id")
        flags = {
            "zk": self.address,
            "zk_session_timeout": SESSION,
            "agent_reregister_timeout": REREGISTER,
            "security_dir": str(identity),
            "http_port_file": str(self.directory / f"{name}.http"),
            "audit_log": str(self.directory / "master.audit"),
        }
        self.masters.append(Daemon("master", name, self.directory, flags))
        return self.masters[-1].start()

    def refuses(self, master, principal):
        port = int((self.directory / f"{master.name}.http").read_text())
        try:
            return request(self.identity(principal), port, "/metrics")[0] == 401
        except OSError:
            return True

    def eventually(self, line, text=""):
        """Repeat a command, which an election may interrupt, until it prints `text`."""

        def check():
            ended = self.cli(*shlex.split(line)[1:])
            return ended.code == 0 and text in ended.out.decode()

        until(check, LIMIT_S)


@pytest.mark.needs(*NEEDS)
def test_one_master_becomes_three_and_one_restore_undoes_the_loss_of_zookeeper(tmp_path):
    with Ensemble(tmp_path / "zookeeper", 1) as zookeeper, Elected(tmp_path) as cluster:
        name = submit(cluster)
        run(cluster, "mesos-py security apply security")
        cluster.master.stop()
        cluster.zookeeper = zookeeper
        fresh = cluster.add_master("fresh")
        cluster.eventually("mesos-py roles")
        masters = [fresh, cluster.add_master("master"), cluster.add_master("late")]
        cluster.eventually("mesos-py job status", "payroll")
        until(lambda: all(map(has_upload, masters)), LIMIT_S)

        assert "2 jobs, 1 upload" in run(cluster, BACK_UP)
        assert "administrators only" in cluster.cli("registry", "backup", "x", principal="bob").err
        cluster.authority.revoke("alice")
        cluster.eventually("mesos-py security apply security")
        until(lambda: all(cluster.refuses(each, "alice") for each in masters), LIMIT_S)

        zookeeper.kill()
        shutil.rmtree(zookeeper.servers[0].directory / "data" / "version-2")
        zookeeper.start()
        restore, status = RESTORE.splitlines()
        assert "kept later changes" in run(cluster, restore)
        cluster.eventually(status, name)
        cluster.eventually("mesos-py roles", "shop")
        assert all(cluster.refuses(m, "alice") and not cluster.refuses(m, "bob") for m in masters)
        for action in ("backup_registry", "restore_registry"):
            assert cluster.audit(action=action, principal="admin")

        agent = cluster.agent("a", no_switch_user=ON)
        cluster.authority.revoke("bob")
        cluster.eventually("mesos-py security apply security")
        until(lambda: all(cluster.refuses(each, "bob") for each in masters), LIMIT_S)
        agent.start()
        cluster.eventually("mesos-py job start payroll")
        cluster.eventually("mesos-py job logs -f payroll", "hunter2")


@pytest.mark.needs(*NEEDS)
def test_offline_commands_move_a_registry_to_zookeeper(tmp_path):
    with Cluster(tmp_path) as cluster:
        submit(cluster)
        cluster.master.kill()
    assert "cannot be streamed" in cluster.cli("registry", "backup", "-").err
    run(cluster, OFFLINE)
    shutil.rmtree(cluster.master.work_dir)
    with Ensemble(tmp_path / "zookeeper", 1) as zookeeper:
        cluster.master.work_dir.mkdir()
        (url := cluster.master.work_dir / "zk-url").write_text(
            zookeeper.url("/mesos", "mesos:secret")
        )
        run(cluster, OFFLINE_ZK)
        run(cluster, f"mesos-py registry backup --zk file://{url} --work-dir master again")
    summary = json.loads(run(cluster, "mesos-py registry inspect --json again"))
    assert (summary["jobs"], summary["uploads"], summary["role_policies"]) == (2, 1, 1)


@pytest.mark.extended
@pytest.mark.needs(*NEEDS)
def test_restore_after_the_loss_of_zookeeper_adopts_newer_instances(tmp_path):
    def deploy(seconds):
        text = f'name = "web"\ntype = "service"\ncommand = "exec sleep {seconds}"\n'
        (tmp_path / "web.toml").write_text(f'{text}instances = 2\ncpus = 0.1\nuser = "nobody"\n')
        cluster.eventually("mesos-py job apply --wait web.toml")

    def instances():
        tasks = json.loads(run(cluster, "mesos-py job status --json web"))["tasks"]
        return {each["task_id"]: each["state"] for each in tasks}

    with Ensemble(tmp_path / "zookeeper", 1) as zookeeper, Elected(tmp_path) as cluster:
        cluster.master.stop()
        cluster.zookeeper = zookeeper
        agent = cluster.agent("a", no_switch_user=ON, zk_session_timeout=SESSION)
        masters = [cluster.add_master(f"m{number}") for number in range(3)]
        agent.start()
        deploy(1000)
        run(cluster, BACK_UP)
        deploy(2000)
        before = instances()
        until(lambda: all((each.work_dir / "cluster.json").exists() for each in masters), LIMIT_S)

        zookeeper.kill()
        shutil.rmtree(zookeeper.servers[0].directory / "data" / "version-2")
        zookeeper.start()
        cluster.eventually("mesos-py explain", "it was empty, but master")
        assert "administrators only" in cluster.cli("registry", "accept", principal="bob").err
        run(cluster, RESTORE.splitlines()[0])

        cluster.eventually("mesos-py job status web", "2 adopted instances may run a newer version")
        assert instances() == before
        assert "nothing changed" in run(cluster, "mesos-py registry accept")
        assert cluster.audit(action="accept_registry", principal="admin")
