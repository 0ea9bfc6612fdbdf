import asyncio
import contextlib
import os
from pathlib import Path

from agent.accounts import service
from mesos_py.errors import MasterUnreachable
from mesos_py.security.authority import Authority
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard
from mesos_py.security.logins import client
from mesos_py.security.logins.vouching import Report
from mesos_py.security.policy.keeper import PolicyKeeper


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
    own = Authority.create(tmp_path / "s", ["h1"]).directory / "master"
    acls = '{"permissive": true, "logins": {"hosts": ["h1"]}}'
    flags = SecurityFlags(security_dir=own, acls=acls)
    keeper = PolicyKeeper(Guard(flags.with_security_defaults()))
    running = asyncio.create_task(service.LoginService(path, keeper, lambda: ["lost", "m2"]).run())
    await asyncio.sleep(0)
    keys = b"key", b"key", b"", b"k" * (client.MAX_KEY_BYTES + 1)
    answers = [await asyncio.to_thread(client.ask_socket, path, each) for each in keys]
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running
    assert all(f"<{os.geteuid()}>".encode() in each for each in answers[:2])
    assert all(b"must be 1 to 4096 bytes" in each for each in answers[2:])
    assert asked == ["lost", "m2", "m2"]
