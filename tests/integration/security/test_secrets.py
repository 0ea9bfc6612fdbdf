"""Secrets reach their tasks and nothing else, and tasks of different users are isolated."""

from __future__ import annotations

import contextlib
import pwd
import secrets
import subprocess
from base64 import b64encode
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from mesos_py import command_task, default_executor, health_command, plain_container, uri
from mesos_py.builders.secrets import secret_variable
from mesos_py.errors import Refused
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2 import Call
from tests.kit.agent.secure import (
    container_of,
    environment_of,
    framework_of,
    reachable_directory,
    run_executor,
)
from tests.kit.cluster import Daemon
from tests.kit.framework import Framework
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root")

# A multiple of three bytes, so that its base64 form has no padding.
SECRET = secrets.token_hex(12)
GIVEN = {"secret_env": {"PASSWORD": SECRET}, "secret_files": {"keys/api": SECRET}}
# Compares the variable with the file, without printing either.
COMPARE = 'test -n "$PASSWORD" && printf %s "$PASSWORD" | cmp - keys/api'
QUICKLY = {"delay_s": 0, "interval_s": 0.1}


@dataclass
class World:
    """An admin's framework whose default user is nobody, and whose tasks all have secrets."""

    cluster: SecureCluster
    agent: Daemon
    framework: Framework
    running: dict[str, pb.TaskStatus]
    port: int

    def sandbox(self, task: str) -> Path:
        directory = Path(environment_of(self.running[task])["MESOS_SANDBOX"])
        return directory / "tasks" / task if task == "member" else directory

    def ask(self, principal: str, path: str, body=None, **options) -> tuple[int, bytes]:
        return request(self.cluster.identity(principal), self.port, path, body, **options)

    def read(self, principal: str, path: Path) -> int:
        return self.ask(principal, f"/files/read?path={path}&offset=0")[0]


@pytest.fixture(scope="module")
def world():
    health = health_command('test "$CHECK" = "$PASSWORD"', secret_env={"CHECK": SECRET}, **QUICKLY)
    script = f"{COMPARE} && echo up && exec sleep 600"
    with reachable_directory() as directory, SecureCluster(directory, log_level="debug") as cluster:
        agent = cluster.start_agent(
            "a", "cpus:8;mem:4096;disk:512", log_level="debug", tasks_on_exit="keep"
        )
        with framework_of(cluster, "admin", "nobody") as framework:
            framework.launch(script, task_id="plain", health=health, **GIVEN)
            offer = framework.gather("cpus:1;mem:256;disk:32")
            options = {"cpus": 0.1, "mem": 16, "user": "daemon", "health": health, **GIVEN}
            member = command_task("member", "member", offer, script, **options)
            framework.driver.launch_group(offer, default_executor("pod"), [member], filters=0)
            running = {"custom": run_executor(framework, "custom", f"{COMPARE} &&", **GIVEN)}
            for name in ("plain", "member"):
                running[name] = framework.status(name, pb.TASK_RUNNING, lambda s: s.healthy)
            named = plain_container()
            volume = named.volumes.add(container_path="data", mode=pb.Volume.RW)
            volume.source.type = pb.Volume.Source.DOCKER_VOLUME
            volume.source.docker_volume.name = "data"
            script = "echo private > data/file; exec sleep 600"
            running["other"] = framework.run(script, user="daemon", container=named)
            made = World(
                cluster, agent, framework, running, cluster.agent_row("a").agent_info.http_port
            )
            for path in (made.sandbox("other") / "data/file", made.sandbox("plain") / "stdout"):
                until(lambda path=path: path.exists() and path.read_text())
            until((made.sandbox("member") / "stdout").read_text)
            yield made


def can_read(user: str, path: Path) -> bool:
    entry = pwd.getpwnam(user)
    ids = {"user": entry.pw_uid, "group": entry.pw_gid, "extra_groups": []}
    return subprocess.run(["/bin/sh", "-c", 'test -r "$0"', path], **ids).returncode == 0


def reveals(data: bytes) -> bool:
    return SECRET.encode() in data or b64encode(SECRET.encode()) in data


def test_secret_files_are_private_to_the_task_user_and_are_not_served_over_http(world):
    for task, user in (("plain", "nobody"), ("custom", "nobody"), ("member", "daemon")):
        link = world.sandbox(task) / "keys/api"
        assert (link.read_text(), link.owner(), link.stat().st_mode & 0o777) == (
            SECRET,
            user,
            0o400,
        )
        assert not can_read("bin", link.resolve())
        assert (world.read("admin", link), world.read("admin", link.resolve())) == (400, 404)
    url = environment_of(world.running["plain"])["MESOS_PY_FILES_URL"]
    assert world.ask("admin", urlsplit(url).path + "/keys/api")[0] == 403


def test_a_nested_container_gets_its_secret(world):
    call = Call(type=Call.LAUNCH_NESTED_CONTAINER)
    launch = call.launch_nested_container
    launch.container_id.value = "nested"
    launch.container_id.parent.value = container_of(world.running["plain"])
    launch.command.value = 'printf %s "$NESTED" | cmp - ../../keys/api && echo same'
    launch.command.environment.variables.append(secret_variable("NESTED", SECRET))
    headers = {"Content-Type": "application/x-protobuf"}
    assert world.ask("admin", "/api/v1", call.SerializeToString(), headers=headers)[0] == 200
    until(lambda: (world.sandbox("plain") / "containers/nested/stdout").read_text() == "same\n")


def test_run_passes_secrets_and_their_files_are_removed_with_the_task(world, tmp_path):
    (tmp_path / "key").write_text(SECRET)
    world.framework.suppress()
    options = ["--user", "nobody", "--cpus", "0.1", "--secret-env", "PASSWORD"]
    options += ["--secret-file", f"keys/api={tmp_path}/key"]
    script = f"{COMPARE} && readlink keys/api"
    ended = world.cluster.cli("run", *options, script, principal="alice", env={"PASSWORD": SECRET})
    world.framework.revive()
    assert ended.code == 0, ended
    path = Path(ended.out.decode().strip())
    assert path.is_relative_to(world.agent.work_dir / "secrets")
    until(lambda: not path.parent.exists())


def test_secrets_are_in_no_listing_log_or_argument_list(world):
    failed = world.framework.launch(["/no/such/program"], **GIVEN)
    assert not reveals(world.framework.status(failed, pb.TASK_FAILED).SerializeToString())
    cluster = world.cluster
    for port in (world.port, cluster.http_port):
        for path, call in (("/state", None), ("/api/v1", {"type": "GET_STATE"})):
            status, body = request(cluster.identity("admin"), port, path, call)
            assert (status, b"keys/api" in body, reveals(body)) == (200, True, False)
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            assert not reveals(path.read_bytes())
    files = [each for each in cluster.directory.rglob("*") if each.is_file()]
    holders = {each.resolve() for each in files if reveals(each.read_bytes())}
    # The registry has the secrets of `run`, with which the job scheduler starts its tasks.
    databases = {e for e in holders if e.name.startswith(("checkpoint.sqlite", "registry.sqlite"))}
    assert {each.stat().st_mode & 0o777 for each in databases} == {0o600}
    assert {each.relative_to(world.agent.work_dir).parts[0] for each in holders - databases} == {
        "secrets"
    }


def private_paths(world: World) -> list[Path]:
    work_dir, other = world.agent.work_dir, world.sandbox("other")
    return [
        world.cluster.identity_dir("a") / "key.pem",
        *(work_dir / name for name in ("executor.key", "checkpoint.sqlite", "fetcher/cache")),
        *work_dir.glob("checkpoint.sqlite-*"),
        *work_dir.glob("warden*"),
        world.cluster.directory / "a.audit",
        other / "stdout",
        (other / "data/file").resolve(),
        world.sandbox("member") / "stdout",
        Path(f"/proc/{world.running['member'].container_status.executor_pid}/environ"),
    ]


def test_a_user_cannot_read_the_agents_or_other_users_files(world):
    paths = private_paths(world)
    assert all(each.exists() for each in paths)
    assert any(each.is_socket() for each in paths)
    assert [each for each in paths if can_read("nobody", each)] == []
    assert can_read("nobody", world.agent.work_dir / "executor-ca.pem")
    # The group's sandbox is open to the users of its tasks only.
    shared = world.sandbox("member").parents[1] / "stdout"
    assert (can_read("daemon", shared), can_read("bin", shared)) == (True, False)


def test_the_fetcher_and_health_checks_have_only_the_tasks_permissions(world):
    framework, source = world.framework, world.sandbox("other") / "data/file"
    cached = uri(f"file://{source}", cache=True)
    framework.status(framework.launch("true", user="daemon", uris=[cached]), pb.TASK_FINISHED)
    for each in (cached, f"file://{world.agent.work_dir}/executor.key", "/proc/self/environ"):
        status = framework.status(framework.launch("true", uris=[each]), pb.TASK_FAILED)
        assert "permission denied" in status.message
    health = health_command('test "$(id -un)" = nobody', **QUICKLY)
    health.command.user = "root"
    task = framework.launch("sleep 600", health=health)
    framework.status(task, pb.TASK_RUNNING, lambda status: status.healthy)


def test_links_in_a_sandbox_cannot_expose_agent_files(world):
    sandbox, key = world.sandbox("plain"), world.agent.work_dir / "executor.key"
    (sandbox / "symbolic").symlink_to(key)
    (sandbox / "hard").hardlink_to(key)
    # What is left of a hard link after the original is replaced.
    (sandbox / "orphan").touch(0o600)
    for name in ("symbolic", "hard", "orphan"):
        assert world.read("alice", sandbox / name) in (400, 403)
        with world.cluster.client("alice") as client, pytest.raises(Refused):
            list(client.read_log(world.framework.id, "plain", name))
    assert world.read("alice", sandbox / "stdout") == 200


def test_task_group_sandbox_of_another_user_stays_private_even_if_renamed(world):
    member = world.sandbox("member")
    assert (world.read("alice", member / "stdout"), world.read("bob", member / "stdout")) == (
        403,
        200,
    )
    assert "MESOS_EXECUTOR_AUTHENTICATION_TOKEN" not in environment_in(member)
    renamed = member.parent.rename(member.parent.with_name("renamed"))
    try:
        assert world.read("alice", renamed / "member/stdout") == 403
    finally:
        renamed.rename(member.parent)


def environment_in(directory: Path) -> str:
    """Return the environment of a process that works in `directory`."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "cwd").readlink() == directory and (
                text := (process / "environ").read_text()
            ):
                return text
    raise AssertionError(f"no process in {directory}")
