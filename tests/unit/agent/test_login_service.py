import asyncio
import contextlib
import json
import os
import pwd
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.accounts import service, work
from mesos_py.errors import MasterUnreachable
from mesos_py.security.authority import Authority
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard
from mesos_py.security.logins import client, vouching
from mesos_py.security.logins.vouching import Report
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.v1.types_pb2 import FrameworkInfo

ME = pwd.getpwuid(os.geteuid()).pw_name


def keeper_with_login_host(directory):
    own = Authority.create(directory / "s", ["h1"]).directory / "master"
    acls = '{"permissive": true, "logins": {"hosts": ["h1"]}}'
    return PolicyKeeper(Guard(SecurityFlags(security_dir=own, acls=acls).with_security_defaults()))


async def ask(logins, path, *keys):
    running = asyncio.create_task(logins.run())
    await asyncio.sleep(0)
    answers = [await asyncio.to_thread(client.ask_socket, path, each) for each in keys]
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running
    return answers


async def test_logins_use_the_kernels_user_id_and_skip_a_lost_master(tmp_path, monkeypatch):
    asked, path = [], Path("login.sock")

    def post(masters, _context, _path, body, _parse):
        asked.extend(masters)
        if masters == ["lost"]:
            raise MasterUnreachable("timed out")
        return body.decode()

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(service.masters_client, "post", post)
    monkeypatch.setattr(service.database, "report_login", lambda uid, *_: Report(f"<{uid}>", []))
    monkeypatch.setattr(service.LoginService, "_host", "h1")
    keeper = keeper_with_login_host(tmp_path)
    logins = service.LoginService(path, keeper, lambda: ["lost", "m2"], None, has_cgroups=True)
    answers = await ask(logins, path, b"key", b"key", b"", b"k" * (client.MAX_KEY_BYTES + 1))
    assert all(f"<{os.geteuid()}>".encode() in each for each in answers[:2])
    assert all(b"must be 1 to 4096 bytes" in each for each in answers[2:])
    assert asked == ["lost", "m2", "m2"]


OWNERS = {"issued": "ann", "mine": "@ann", "foreign": "@nobody", "roots": "@root"}


@pytest.mark.parametrize(
    ("cgroup", "refusal"),
    [
        ("/mesos_py/mine", ""),
        ("/user.slice", "only inside your shells and tasks; use h1"),
        ("/mesos_py/issued", "belongs to the issued identity 'ann'"),
        ("/mesos_py/roots", "belongs to the issued identity '@root'"),
        ("/mesos_py/foreign", "only the user nobody can log in"),
    ],
)
async def test_other_agent_asks_the_leader_only_for_a_task_of_the_callers_account(
    tmp_path, monkeypatch, cgroup, refusal
):
    asked, path = [], Path("login.sock")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(service.masters_client, "post", lambda *args: asked.append(args[2:4]))
    monkeypatch.setattr(service.database, "is_user", lambda _, name: name == "ann")
    monkeypatch.setattr(work, "_cgroups_of", {os.getpid(): f"0::{cgroup}\n"}.get)
    containers = {
        name: SimpleNamespace(framework=SimpleNamespace(info=FrameworkInfo(principal=owner)))
        for name, owner in OWNERS.items()
    }
    state = SimpleNamespace(agent_id="A1", containers=containers)
    keeper = keeper_with_login_host(tmp_path)
    logins = service.LoginService(path, keeper, lambda: ["m1"], state, has_cgroups=True)
    [answer] = await ask(logins, path, b"key")
    assert refusal.encode() in answer
    request = vouching.WORK_PATH, {"user": "ann", "agent_id": "A1", "key": "key"}
    assert [(to, json.loads(body)) for to, body in asked] == ([] if refusal else [request])


@pytest.mark.parametrize(("has_cgroups", "owner"), [(False, "@ann"), (True, None)])
def test_container_id_in_the_environment_counts_only_without_cgroups(has_cgroups, owner):
    # The child has no environment, so the ID must come from its parent.
    command = ["sh", "-c", "env -i sh -c 'echo $$; read line'; true"]
    env = {"PATH": os.defpath, "MESOS_CONTAINER_ID": "container-1..session"}
    with subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as task:
        pid = int(task.stdout.readline())
        assert work.owner_of(pid, {"container-1": "@ann"}, has_cgroups=has_cgroups) == owner
