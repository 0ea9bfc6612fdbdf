"""Logins, ACLs, TLS and address checks of the v0 protocol."""

import asyncio
import json
import ssl

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.security.authority import Authority
from mesos_py.security.identity import Identity
from mesos_py.v1 import libprocess_pb2 as v0
from tests.kit.http.scheduler import serving
from tests.kit.v0 import fake_driver, response


def write_secret(path, secret: str):
    path.write_text(json.dumps({"credentials": [{"principal": "ann", "secret": secret}]}))
    return path


@pytest.fixture
def credentials(tmp_path):
    return write_secret(tmp_path / "credentials.json", "s3cret")


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority.create(tmp_path_factory.mktemp("v0") / "security", ["127.0.0.1"])


def tls_flags(authority, **more):
    directory = authority.directory / "master"
    files = {f"tls_{name}_file": directory / f"{name}.pem" for name in ("ca", "cert", "key")}
    return {**files, "authenticate_frameworks": True, **more}


async def test_v0_driver_logins_are_required_authorized_and_audited(credentials, tmp_path):
    rule = {"principals": {"values": ["ann"]}, "roles": {"values": ["web"]}}
    acls = json.dumps({"permissive": False, "register_frameworks": [rule]})
    flags = {"credentials": credentials, "acls": acls, "audit_log": tmp_path / "audit"}
    async with serving(**flags) as master, fake_driver(master.port) as driver:
        assert not await driver.authenticate("ann", "wrong")
        assert (await driver.send_subscribe(role="web"))[0] == 401
        assert "is not authenticated" in await driver.error()
        assert await driver.authenticate("ann", "s3cret")
        await driver.send_subscribe(role="other")
        assert "'ann' is not authorized for register_frameworks" in await driver.error()
        await driver.send_subscribe(role="web", principal="bob")
        assert "does not match the authenticated principal" in await driver.error()
        await driver.subscribe(role="web")
    records = map(json.loads, (tmp_path / "audit").read_text().splitlines())
    assert [(each["outcome"], each["action"], each.get("login")) for each in records] == [
        ("denied", "login", None),
        ("denied", "login", None),
        ("denied", "register_frameworks", "cram-md5"),
        ("allowed", "subscribe", "cram-md5"),
    ]


async def test_changing_a_secret_ends_v0_sessions_and_invalidates_logins(credentials):
    async with serving(credentials=credentials) as master, fake_driver(master.port) as driver:
        await driver.authenticate("ann", "s3cret")
        await driver.subscribe()
        write_secret(credentials, "another one")
        master.server.guard.reload()
        assert await driver.error() == "Framework disconnected: the secret was changed or removed"
        assert (await driver.send_subscribe())[0] == 401


async def test_v0_session_rejects_calls_from_another_address_or_framework_id():
    async with serving(v0_callback_networks=("127.0.0.0/8",)) as master:
        async with (
            fake_driver(master.port) as driver,
            fake_driver(master.port, await driver.subscribe(), ip="127.0.0.2") as other,
        ):
            other.pid = driver.pid
            assert (await other.call("TEARDOWN"))[0] == 403
            assert (await other.send_subscribe(force=True))[0] == 403
            login = v0.AuthenticateMessage(pid=driver.pid)
            assert "is from another address" in (await other.send(login, other.authenticatee))[1]
            assert (await driver.call("REVIVE"), driver.callbacks) == ((202, ""), 1)
            driver.framework_id = "another"
            assert "this scheduler belongs to" in (await driver.call("TEARDOWN"))[1]


@pytest.mark.parametrize("networks", [(), ("127.0.0.3",)])
async def test_master_does_not_call_back_a_v0_driver_address_outside_the_allowed_networks(networks):
    async with serving(v0_callback_networks=networks) as master:
        async with fake_driver(master.port, "f", ip="127.0.0.2", source_ip="127.0.0.1") as driver:
            assert "--v0-callback-networks" in (await driver.send_subscribe())[1]
            await driver.send(v0.AuthenticateMessage(pid=driver.pid), driver.authenticatee)
            await driver.call("REVIVE")
            assert driver.callbacks == 0
            assert not master.term.shell.core.cluster.frameworks


async def test_master_calls_back_a_v0_driver_in_an_allowed_network():
    async with serving(v0_callback_networks=("127.0.0.2/31",)) as master:
        async with fake_driver(master.port, ip="127.0.0.2", source_ip="127.0.0.1") as driver:
            assert await driver.subscribe()


async def test_master_connects_to_a_v0_drivers_source_address_instead_of_its_advertised_one():
    async with serving() as master, fake_driver(master.port) as driver:
        driver.pid = driver.pid.replace("127.0.0.1", "127.0.1.1")
        assert await driver.subscribe()


async def test_invalid_v0_driver_callback_network_fails_master_startup():
    with pytest.raises(InvalidValue, match="--v0-callback-networks: 'x'"):
        async with serving(v0_callback_networks=("x",)):
            pass


async def test_tls_master_refuses_v0_drivers_by_default(authority, caplog):
    context: ssl.SSLContext = Identity.from_directory(authority.directory / "admin").ssl_context()
    async with serving(**tls_flags(authority)) as master, fake_driver(master.port) as driver:
        assert await driver.send_subscribe() == (400, "this port requires TLS; use https://\n")
        assert "v0 schedulers need --tls-allow-plaintext" in caplog.text
        reader, writer = await asyncio.open_connection("127.0.0.1", master.port, ssl=context)
        writer.write(driver.encode(driver.make_call("REVIVE")))
        assert "is not served over TLS" in (await response(reader))[1]
        writer.close()
        await writer.wait_closed()
        assert driver.callbacks == 0


async def test_cram_md5_needs_a_credentials_file(authority):
    flags = tls_flags(authority, tls_allow_plaintext="loopback")
    async with serving(**flags) as master, fake_driver(master.port) as driver:
        await driver.send(v0.AuthenticateMessage(pid=driver.pid), driver.authenticatee)
        assert "the master has no --credentials file" in await driver.error()


async def test_plaintext_v0_session_on_a_tls_master_logs_a_warning(authority, credentials, caplog):
    flags = tls_flags(authority, tls_allow_plaintext="loopback", credentials=credentials)
    async with serving(**flags) as master, fake_driver(master.port) as driver:
        await driver.authenticate("ann", "s3cret")
        await driver.subscribe()
    (record,) = [each for each in caplog.records if "without encryption" in each.getMessage()]
    assert record.levelname == "WARNING"


async def test_large_v0_messages_are_accepted_only_after_login(credentials):
    name = "x" * 70_000
    async with serving(credentials=credentials) as master:
        async with fake_driver(master.port) as driver:
            assert (await driver.send_subscribe(name=name))[0] == 413
        async with fake_driver(master.port) as driver:
            assert await driver.authenticate("ann", "s3cret")
            assert (await driver.send_subscribe(name=name))[0] == 202
