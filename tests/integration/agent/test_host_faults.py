"""Daemons on hosts that are sick, cloned or unusually configured."""

import contextlib
import http.client
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest

from tests.kit.chaos.daemons import Disk, copy_checkpoint
from tests.kit.cluster import Cluster, Daemon
from tests.kit.waiting import until


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path) as made:
        yield made


def problems(cluster, name="a"):
    return {each.check: each.message for each in cluster.agent_row(name).problems}


def test_script_takes_an_agent_out_of_service_but_bad_tasks_and_sighup_do_not(cluster, tmp_path):
    script, sick = tmp_path / "check", tmp_path / "sick"
    script.write_text(f"#!/bin/sh\n! cat {sick}\n")
    script.chmod(0o755)
    sick.write_text("fan stopped\n")
    agent = cluster.start_agent(health_script=str(script), health_interval="200ms")
    listed = cluster.cli("agents")
    assert b"unhealthy" in listed.out
    assert (
        "a: the health script failed: the command exited with status 1: fan stopped" in listed.err
    )
    sick.unlink()
    for daemon in cluster.daemons:
        daemon.process.send_signal(signal.SIGHUP)
    until(lambda: not problems(cluster))
    ended = cluster.cli("run", "-n5", "--cpus=0.1", "--user=no-such-user", "true")
    assert "does not exist on this agent" in ended.err
    assert agent.log.count("health check failed") == 1
    assert all("ignoring SIGHUP" in daemon.log for daemon in cluster.daemons)


@pytest.mark.extended
def test_hung_warden_is_replaced(cluster):
    agent = cluster.start_agent(health_interval="100ms", health_timeout="3s")
    (warden,) = psutil.Process(agent.process.pid).children()
    warden.suspend()
    assert cluster.cli("run", "echo ran").out == b"ran\n"
    assert "the launcher did not answer" in agent.log
    until(lambda: not problems(cluster))


@pytest.mark.extended
def test_launch_is_returned_while_the_warden_cannot_start_processes(cluster):
    agent = cluster.start_agent(health_interval="200ms")
    assert cluster.cli("run", "true").code == 0
    (warden,) = psutil.Process(agent.process.pid).children()
    limits = warden.rlimit(psutil.RLIMIT_NOFILE)
    warden.rlimit(psutil.RLIMIT_NOFILE, (3, limits[1]))
    with ThreadPoolExecutor() as pool:
        running = pool.submit(cluster.cli, "run", "echo ran")
        until(lambda: "Too many open files" in problems(cluster).get("launches", ""))
        warden.rlimit(psutil.RLIMIT_NOFILE, limits)
        assert running.result().out == b"ran\n"
    assert cluster.metrics()["master/launches_returned"] == 1


@pytest.mark.parametrize("same_host", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_copy_of_a_running_agents_work_directory_is_refused(cluster, tmp_path, same_host):
    original = cluster.start_agent()
    # The checkpoint is complete once a task has run.
    assert cluster.cli("run", "true").code == 0
    clone = Daemon("agent", "clone", tmp_path, original.flags | {"registration_backoff": "50ms"})
    clone.flags["tasks_on_exit"] = "keep"
    if same_host:
        shutil.copytree(original.work_dir, clone.work_dir, ignore=shutil.ignore_patterns("*.sock"))
    else:
        copy_checkpoint(original.work_dir, clone.work_dir)
    assert clone.launch().wait() == 2
    assert "is a copy" in clone.log
    assert not cluster.agent_row("a").HasField("reregistered_time")
    if not same_host:
        original.stop()
        assert clone.launch().wait() == 2


@pytest.mark.extended
def test_work_directory_is_reachable_under_a_strict_umask(cluster, monkeypatch):
    agent = cluster.agent("a")
    argv = ["sh", "-c", 'umask 077; exec "$@"', "sh", *agent.argv()]
    monkeypatch.setattr(agent, "argv", lambda: argv)
    assert agent.start().work_dir.stat().st_mode & 0o777 == 0o755


@pytest.mark.needs("root", "unshare", "mount", "nsenter")
@pytest.mark.extended
def test_master_with_a_full_disk_and_no_reserve_is_unhealthy_until_space_is_freed(
    tmp_path, monkeypatch
):
    master = Daemon("master", "master", tmp_path, {"http_port_file": str(tmp_path / "port")})

    def health():
        address = "127.0.0.1", int(master.flags["http_port"])
        with contextlib.closing(http.client.HTTPConnection(*address)) as connection:
            connection.request("GET", "/health")
            return connection.getresponse().status

    with contextlib.closing(Disk(master.work_dir, "8m")) as disk:
        monkeypatch.setattr(master, "argv", lambda: [*disk.prefix, *Daemon.argv(master)])
        try:
            master.start()
            master.flags["http_port"] = (tmp_path / "port").read_text().strip()
            master.stop()
            # With the space that this file reserves, the master would lead on the full disk.
            (disk.path / "registry.sqlite-wal").unlink()
            disk.fill()
            master.launch()
            until(lambda: "the disk is full" in master.log)
            assert health() == 503
            disk.free()
            master.ready()
            assert health() == 200
        finally:
            master.kill()
