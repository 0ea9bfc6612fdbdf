"""Start-up checks, reloading, the audit log and real handshakes of a guarded server."""

import asyncio
import contextlib
import datetime
import json
import tempfile
from dataclasses import replace
from pathlib import Path

import aiohttp
import grpc
import pytest

from mesos_py.errors import InvalidValue, Unauthenticated, Unavailable
from mesos_py.http import access
from mesos_py.http.access import caller_of
from mesos_py.http.server import HttpServer, Routes, text
from mesos_py.security import audit
from mesos_py.security.authority import Authority
from mesos_py.security.authorization.actions import Action
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard, Realm
from mesos_py.security.identity import Identity
from mesos_py.security.tls import tls_errors
from mesos_py.transport import rpc

pytestmark = pytest.mark.long

EXPIRED = datetime.timedelta(minutes=-1)


@pytest.fixture
def authority(tmp_path):
    return Authority.create(tmp_path / "security", ["m1"])


def flags_of(authority, **changes):
    flags = SecurityFlags(security_dir=authority.directory / "master", **changes)
    return flags.with_security_defaults()


def identity_of(authority, name="admin"):
    return Identity.from_directory(authority.directory / name)


def anonymous(authority):
    return Identity(ca_file=authority.directory / "admin" / "ca.pem")


@contextlib.asynccontextmanager
async def serving(guard, ip="127.0.0.1", entered=None):
    """Serve the caller's principal over HTTP and gRPC, and yield functions that ask for it."""

    async def over_http(request):
        if "wait" in request.query:
            entered.set()
            await asyncio.Event().wait()
        return text(200, caller_of(request).principal)

    async def over_grpc(request, context):
        return guard.grpc_caller(Realm.READ, context).principal.encode()

    routes, server = Routes(), rpc.new_server()
    routes.add("/who", over_http, access=access.READ)
    routes.add("/undeclared", over_http)
    http = HttpServer(routes, guard=guard)
    methods = {"Who": grpc.unary_unary_rpc_method_handler(over_grpc)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("S", methods)])
    grpc_port = rpc.bind(server, ip, 0, guard.tls)
    await server.start()
    http_port = await http.start(ip, 0)

    async def get(identity, path="/who", **headers):
        url = f"{identity.scheme}://{ip}:{http_port}{path}"
        options = {"ssl": identity.ssl_context() or True, "headers": identity.headers() | headers}
        async with aiohttp.ClientSession() as session, session.get(url, **options) as response:
            return response.status, await response.text()

    async def call(identity):
        async with rpc.open_channel(f"{ip}:{grpc_port}", identity) as channel:
            try:
                who = channel.unary_unary("/S/Who")
                return (await who(b"", metadata=identity.metadata())).decode()
            except grpc.aio.AioRpcError as error:
                raise rpc.from_rpc_error(error, "server") from None

    try:
        yield get, call
    finally:
        await http.close()
        await server.stop(0)
        guard.close()


# --- Start-up ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("key.pem", None, "tls-key-file.*cannot be read"),
        ("key.pem", "junk", "tls-key-file.*not a PEM private key"),
        ("cert.pem", "junk", "tls-cert-file.*not a PEM certificate"),
        ("ca.pem", "", "tls-ca-file.*not a PEM certificate"),
        ("policy/acls.json", None, "acls.*cannot be read"),
        ("policy/acls.json", "", "acls.*not valid JSON"),
        ("policy/tokens.json", "{}", "tokens.*is missing"),
        ("policy/crl.pem", "junk", "tls-crl-file.*revocation list"),
    ],
)
def test_missing_or_invalid_security_file_fails_startup(authority, name, content, message):
    path = authority.directory / "master" / name
    path.unlink() if content is None else path.write_text(content)
    with pytest.raises(InvalidValue, match=message):
        Guard(flags_of(authority))


def test_expired_certificate_fails_startup(authority):
    authority.issue_certificate("master", ["m1"], EXPIRED)
    with pytest.raises(InvalidValue, match="the certificate expired on"):
        Guard(flags_of(authority))


def test_mismatched_or_world_readable_key_fails_startup(authority):
    with pytest.raises(InvalidValue, match="does not match"):
        Guard(flags_of(authority, tls_key_file=authority.directory / "admin" / "key.pem"))
    with tempfile.NamedTemporaryFile(dir="/tmp") as file:
        key = Path(file.name)
        key.write_bytes((authority.directory / "master" / "key.pem").read_bytes())
        key.chmod(0o644)
        with pytest.raises(InvalidValue, match="readable by all users"):
            Guard(flags_of(authority, tls_key_file=key))


def test_incomplete_security_settings_fail_startup(authority):
    with pytest.raises(InvalidValue, match="no one could log in"):
        Guard(SecurityFlags(), {Realm.AGENTS})
    with pytest.raises(InvalidValue, match=r"tls-cert-file.*is required"):
        Guard(SecurityFlags(tls_require_client_cert="always"))
    with pytest.raises(InvalidValue, match=r"tls-ca-file.*is required"):
        Guard(replace(flags_of(authority), tls_ca_file=None))


def test_a_daemon_advertises_a_host_that_its_certificate_covers(authority):
    tls = Guard(flags_of(authority)).tls
    assert tls.choose_host("127.0.0.1", "m1") == "127.0.0.1"
    assert tls.choose_host("10.0.0.1", "M1") == "M1"
    with pytest.raises(InvalidValue, match=r"is valid for m1.*advertises 10.0.0.1 and m2"):
        tls.choose_host("10.0.0.1", "m2")


# --- Handshakes ----------------------------------------------------------------------------------


async def test_server_accepts_valid_logins_and_rejects_missing_credentials(authority):
    web = Identity.from_directory(authority.issue_token("web"))
    async with serving(Guard(flags_of(authority), set(Realm))) as (get, call):
        assert await get(identity_of(authority)) == (200, "admin")
        assert await call(identity_of(authority)) == "admin"
        assert await get(web) == (200, "web")
        assert (await get(anonymous(authority)))[0] == 401
        assert await get(Identity()) == (400, "this port requires TLS; use https://\n")
        for identity in (web, Identity()):
            with pytest.raises(Unavailable, match="client certificate may be required"):
                await call(identity)


async def test_route_without_an_authorization_rule_is_denied_by_default(authority):
    web = Identity.from_directory(authority.issue_token("web"))
    async with serving(Guard(flags_of(authority), set(Realm))) as (get, _):
        assert (await get(anonymous(authority), "/undeclared"))[0] == 401
        assert (await get(web, "/undeclared"))[0] == 403
        assert (await get(identity_of(authority), "/undeclared"))[0] == 200


async def test_a_browser_cannot_use_its_login_from_another_site(authority):
    admin = identity_of(authority)
    async with serving(Guard(flags_of(authority), set(Realm))) as (get, _):
        assert (await get(admin, Origin="https://other.example"))[0] == 403
        assert (await get(admin, **{"Sec-Fetch-Site": "cross-site"}))[0] == 403
        assert (await get(admin, **{"Sec-Fetch-Site": "same-origin"}))[0] == 200


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Sec-Fetch-Site": "same-origin"}, 200),
        ({"Sec-Fetch-Site": "same-site"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
        ({"Origin": "https://other.example"}, 403),
    ],
)
async def test_cross_site_writes_are_rejected_even_without_authentication(headers, status):
    async def handle(request):
        return text(200, "done")

    routes = Routes()
    routes.add("/change", handle, access=access.WRITE)
    http = HttpServer(routes)
    url = f"http://127.0.0.1:{await http.start('127.0.0.1', 0)}/change"
    found = {}
    try:
        async with aiohttp.ClientSession(headers=headers) as session:
            for method in ("GET", "HEAD", "POST", "PUT", "DELETE"):
                async with session.request(method, url) as response:
                    found[method] = response.status
    finally:
        await http.close()
    assert found == {"GET": 200, "HEAD": 200, "POST": status, "PUT": status, "DELETE": status}


async def test_token_login_works_with_optional_certs_and_loopback_plaintext(authority):
    web = Identity.from_directory(authority.issue_token("web"))
    flags = flags_of(authority, tls_require_client_cert="never", tls_allow_plaintext="loopback")
    guard = Guard(flags, set(Realm))
    async with serving(guard) as (get, call):
        assert await call(web) == "web"
        assert await get(Identity(), **web.headers()) == (200, "web")
        assert (await get(Identity()))[0] == 401
    assert not guard.tls.allows_plaintext("10.0.0.2", "10.0.0.1")


async def test_a_certificate_from_another_authority_is_rejected(authority, tmp_path):
    other = Authority.create(tmp_path / "other", ["m1"]).directory / "admin"
    files = {"cert_file": other / "cert.pem", "key_file": other / "key.pem"}
    stranger = Identity(ca_file=authority.directory / "admin" / "ca.pem", **files)
    async with serving(Guard(flags_of(authority), set(Realm))) as (get, call):
        with pytest.raises(aiohttp.ClientError):
            await get(stranger)
        with pytest.raises(Unavailable):
            await call(stranger)
        with pytest.raises(Unavailable, match="not issued by a trusted authority"):
            await call(Identity.from_directory(other))


async def test_tls_host_name_mismatch_gives_a_clear_error(authority):
    async with serving(Guard(flags_of(authority), set(Realm)), "127.0.0.2") as (get, call):
        with pytest.raises(Unavailable, match="not valid for this host name"):
            await call(identity_of(authority))
        with pytest.raises(aiohttp.ClientError) as caught:
            await get(identity_of(authority))
    assert "not valid for this host name" in tls_errors.explain(str(caught.value))


async def test_expired_server_certificate_gives_a_clear_error(authority, monkeypatch):
    authority.issue_certificate("master", ["m1"], EXPIRED)
    # The certificate expires while the server runs.
    monkeypatch.setattr("mesos_py.security.tls.certificates.why_not_current", lambda *_: None)
    monkeypatch.setattr("mesos_py.security.tls.self_check.check_handshake", lambda *_: None)
    async with serving(Guard(flags_of(authority), set(Realm))) as (get, call):
        with pytest.raises(Unavailable, match="its certificate has expired"):
            await call(identity_of(authority))
        with pytest.raises(aiohttp.ClientError) as caught:
            await get(identity_of(authority))
    assert tls_errors.explain(str(caught.value)).endswith("its certificate has expired")


def test_client_certificate_is_rejected_as_a_server_certificate(authority):
    user = authority.issue_certificate("localhost")
    flags = flags_of(authority, tls_cert_file=user / "cert.pem", tls_key_file=user / "key.pem")
    with pytest.raises(InvalidValue, match="does not allow server authentication"):
        Guard(flags)


# --- Reloading -----------------------------------------------------------------------------------


async def test_a_renewed_certificate_is_served_without_a_restart(authority):
    guard = Guard(flags_of(authority), set(Realm))
    async with serving(guard, "127.0.0.2") as (get, call):
        with pytest.raises(Unavailable):
            await call(identity_of(authority))
        authority.issue_certificate("master", ["127.0.0.2"])
        guard.reload()
        assert await call(identity_of(authority)) == "admin"
        assert await get(identity_of(authority)) == (200, "admin")
        (authority.directory / "master" / "key.pem").write_text("junk")
        guard.reload()
        assert guard.stale_settings == 1
        assert await call(identity_of(authority)) == "admin"
        assert await get(identity_of(authority)) == (200, "admin")


async def test_reload_of_an_invalid_security_policy_keeps_the_previous_one(authority):
    guard, path = Guard(flags_of(authority)), authority.policy / "acls.json"
    caller = guard.caller(None, None, None, "")
    steps = ("{", False, 1), ("{}", False, 1), ('{"permissive": true}', True, 0), (None, True, 1)
    for content, allowed, stale in steps:
        path.unlink() if content is None else path.write_text(content)
        guard.reload()
        assert (caller.may(Action.VIEW_FLAGS), guard.stale_settings) == (allowed, stale)


@pytest.mark.parametrize("issue", [Authority.issue_token, Authority.issue_certificate])
async def test_revoking_a_principal_ends_its_open_requests(authority, issue):
    user = Identity.from_directory(issue(authority, "user"))
    guard = Guard(flags_of(authority), set(Realm))
    entered = asyncio.Event()
    async with serving(guard, entered=entered) as (get, _):
        waiting = asyncio.create_task(get(user, "/who?wait"))
        await entered.wait()
        assert guard._sessions
        authority.revoke("user")
        guard.reload()
        # The client may retry the aborted request once.
        with contextlib.suppress(aiohttp.ClientError):
            assert (await waiting)[0] == 401
        assert (await get(user))[0] == 401
        assert await get(identity_of(authority)) == (200, "admin")
        assert not guard._sessions


# --- Audit log -----------------------------------------------------------------------------------


async def test_the_audit_log_is_private_bounded_and_follows_rotation(tmp_path):
    path = tmp_path / "audit.log"
    log = audit.AuditLog(path)
    for _ in range(audit.MAX_DENIALS_PER_FLUSH + 5):
        log.write({"outcome": "denied", "principal": None})
    log.write({"outcome": "denied", "principal": "bob", "object": "a\nb" * 1000})
    log.flush()
    records = [json.loads(line) for line in path.read_text().splitlines()]
    assert len(records) == audit.MAX_DENIALS_PER_FLUSH + 2
    assert len(records[-2]["object"]) == audit.MAX_VALUE_CHARS
    assert records[-1]["omitted"] == 5
    assert datetime.datetime.fromisoformat(records[0]["time"]).tzinfo == datetime.UTC
    path.rename(tmp_path / "audit.log.1")
    log.write({"outcome": "allowed", "principal": "bob"})
    log.close()
    assert json.loads(path.read_text())["outcome"] == "allowed"
    assert path.stat().st_mode & 0o777 == 0o600


async def test_audit_records_lost_to_a_full_disk_are_counted():
    log = audit.AuditLog(Path("/dev/full"))
    log.write({"outcome": "allowed", "principal": "bob"})
    log.close()
    assert log.lost == 1


def test_certificate_that_was_read_ahead_is_still_checked_for_revocation(authority):
    pem = (authority.issue_certificate("a1") / "cert.pem").read_bytes()
    guard = Guard(flags_of(authority), [Realm.AGENTS])
    chain = guard.read_ahead(pem)
    assert guard.caller(Realm.AGENTS, None, chain, "").principal == "a1"
    authority.revoke("a1")
    guard.reload()
    with pytest.raises(Unauthenticated, match="was revoked"):
        guard.caller(Realm.AGENTS, None, chain, "")
