"""Intermediate authorities, revocation lists and key types, over HTTPS and grpcio."""

import asyncio
import contextlib
import http.client
import ssl
import time

import aiohttp
import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from mesos_py.errors import InvalidValue, MesosPyError, Unauthenticated
from mesos_py.http import access
from mesos_py.http.server import HttpServer, Routes, text
from mesos_py.security.flags import DaemonSecurityFlags, SecurityFlags
from mesos_py.security.guard import Guard, Realm
from mesos_py.security.identity import Identity
from mesos_py.security.tls.revocation import parse_revocations
from mesos_py.transport import rpc
from tests.kit import pki

pytestmark = pytest.mark.long

ROOT = pki.issue("root", ca=True, days=3000)
GOOD, OTHER = (pki.issue(name, ROOT, ca=True, days=1000) for name in ("good", "other"))
MASTER = pki.issue("master", GOOD, days=300)
ALICE, BOB = pki.issue("alice", GOOD, serial=7), pki.issue("bob", OTHER, serial=7)


@pytest.fixture
def make_guard(tmp_path):
    def make(trusted, chain=(MASTER, GOOD), crl=None, flags=DaemonSecurityFlags):
        own = pki.write_identity(tmp_path / "server", trusted, *chain)
        (own / "crl.pem").write_bytes(crl or pki.crl(ROOT))
        files = {f"tls_{name}_file": own / f"{name}.pem" for name in ("ca", "cert", "key", "crl")}
        return Guard(flags(**files), set(Realm))

    return make


@pytest.fixture
def client(tmp_path):
    def make(*chain, trusted=ROOT):
        directory = tmp_path / f"client-{len(list(tmp_path.iterdir()))}"
        return Identity.from_directory(pki.write_identity(directory, [trusted], *chain))

    return make


def login(guard, *chain):
    return guard.caller(Realm.READ, None, pki.pem(*chain), "")


@contextlib.asynccontextmanager
async def https_server(guard):
    async def who(request):
        return text(200, access.caller_of(request).principal)

    routes = Routes()
    routes.add("/", who, access=access.READ)
    server = HttpServer(routes, guard=guard)
    try:
        yield await server.start("127.0.0.1", 0)
    finally:
        await server.close()


@contextlib.asynccontextmanager
async def over_https(guard):
    """Yield a function that returns an identity's principal or error, on one connection."""
    async with https_server(guard) as port, aiohttp.ClientSession() as session:

        async def ask(identity):
            try:
                async with session.get(
                    f"https://127.0.0.1:{port}/", ssl=identity.ssl_context()
                ) as got:
                    return await got.text()
            except aiohttp.ClientError:
                return "cannot reach"

        yield ask


@contextlib.asynccontextmanager
async def over_grpcio(guard):
    async def who(request, context):
        try:
            return guard.grpc_caller(Realm.READ, context).principal.encode()
        except Unauthenticated as error:
            await rpc.abort(context, error)

    async def ask(identity):
        if identity not in channels:
            channels[identity] = rpc.open_channel(f"127.0.0.1:{port}", identity)
        try:
            return (await channels[identity].unary_unary("/S/Who")(b"")).decode()
        except grpc.aio.AioRpcError as error:
            return rpc.from_rpc_error(error, "server").message

    server, channels = rpc.new_server(), {}
    methods = {"Who": grpc.unary_unary_rpc_method_handler(who)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("S", methods)])
    port = rpc.bind(server, "127.0.0.1", 0, guard.tls)
    await server.start()
    try:
        yield ask
    finally:
        for channel in channels.values():
            await channel.close()
        await server.stop(0)


listeners = pytest.mark.parametrize("serving", [over_https, over_grpcio])


@listeners
async def test_revoked_intermediate_ca_is_refused_on_open_connections(
    make_guard, client, serving, tmp_path
):
    guard, alice, bob = make_guard([ROOT]), client(ALICE, GOOD), client(BOB, OTHER)
    async with serving(guard) as ask:
        assert [await ask(alice), await ask(bob)] == ["alice", "bob"]
        (tmp_path / "server/crl.pem").write_bytes(pki.crl(ROOT, OTHER))
        guard.reload()
        assert await ask(alice) == "alice"
        assert "authority CN=other was revoked" in await ask(bob)


@listeners
async def test_removed_ca_is_refused_on_open_connections(make_guard, client, serving, tmp_path):
    guard, alice, bob = make_guard([GOOD, OTHER]), client(ALICE), client(BOB)
    async with serving(guard) as ask:
        assert [await ask(alice), await ask(bob)] == ["alice", "bob"]
        (tmp_path / "server/ca.pem").write_bytes(pki.pem(GOOD))
        guard.reload()
        assert await ask(alice) == "alice"
        assert "CN=other is no longer trusted" in await ask(bob)


@listeners
async def test_trusting_one_intermediate_ca_does_not_trust_its_siblings(
    make_guard, client, serving
):
    async with serving(make_guard([GOOD])) as ask:
        assert await ask(client(ALICE, GOOD, trusted=GOOD)) == "alice"
        assert "cannot reach" in await ask(client(BOB, OTHER))


async def test_resumed_tls_session_still_authenticates_the_client(make_guard, client):
    context = client(ALICE, GOOD).ssl_context()
    context.maximum_version = ssl.TLSVersion.TLSv1_2

    def ask_twice(port):
        session, found = None, []
        for _ in range(2):
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
                connection.connect()
                connection.sock = context.wrap_socket(
                    connection.sock, server_hostname="127.0.0.1", session=session
                )
                connection.request("GET", "/")
                found.append(connection.getresponse().read())
                session = connection.sock.session
                connection.sock = connection.sock.unwrap()
        return found

    async with https_server(make_guard([ROOT])) as port:
        assert await asyncio.to_thread(ask_twice, port) == [b"alice"] * 2


def test_removed_ca_ends_streams_but_renewed_ca_does_not(make_guard, tmp_path):
    guard, ended = make_guard([GOOD, OTHER]), []
    guard.track(login(guard, ALICE), lambda _: ended.append("alice"))
    guard.track(login(guard, BOB), lambda _: ended.append("bob"))
    renewed = pki.issue("good", ROOT, ca=True, days=2000, key=GOOD.key)
    (tmp_path / "server/ca.pem").write_bytes(pki.pem(renewed))
    guard.reload()
    assert ended == ["bob"]


def test_certificate_revocation_applies_only_to_its_issuer(make_guard):
    # The server has no certificate of OTHER, so its list applies by name.
    guard = make_guard([ROOT], crl=pki.crl(OTHER, BOB) + pki.crl(GOOD))
    assert login(guard, ALICE, GOOD).principal == "alice"
    with pytest.raises(Unauthenticated, match="serial number 7 was revoked"):
        login(guard, BOB, OTHER)


def test_revoked_ca_is_refused_even_if_listed_in_the_trusted_ca_file(make_guard):
    below = pki.issue("below", OTHER, ca=True)
    guard = make_guard([ROOT, OTHER, below], crl=pki.crl(ROOT, OTHER))
    with pytest.raises(Unauthenticated, match="CN=other was revoked"):
        login(guard, pki.issue("carol", below))


def test_client_supplied_chain_cannot_bypass_a_ca_revocation(make_guard):
    guard = make_guard([ROOT], crl=pki.crl(ROOT, OTHER))
    vouched = pki.issue("other", ALICE, ca=True, days=2000, key=OTHER.key)
    with pytest.raises(Unauthenticated, match="was revoked"):
        login(guard, BOB, vouched, ALICE, GOOD, OTHER)
    with pytest.raises(Unauthenticated, match="more than 10"):
        login(guard, ALICE, *[GOOD] * 10)


def test_crl_of_a_known_issuer_must_be_signed_by_it(make_guard):
    with pytest.raises(InvalidValue, match="CN=root, did not sign"):
        make_guard([ROOT], crl=pki.crl(pki.issue("root", ca=True)))


def test_overdue_crl_still_applies_and_counts_as_stale(make_guard):
    guard = make_guard([ROOT], crl=pki.crl(GOOD, ALICE, days=-1))
    assert guard.stale_settings == 1
    with pytest.raises(Unauthenticated, match="revoked"):
        login(guard, ALICE, GOOD)


def test_concatenated_crls_are_merged():
    pem = pki.crl(GOOD, MASTER, number=3) + pki.crl(GOOD, ALICE, number=2, days=-1) + pki.crl(ROOT)
    found = parse_revocations("crl", "test", pem)
    assert found.entries == {("CN=good", 7), ("CN=good", MASTER.certificate.serial_number)}
    assert {name: each.number for name, each in found.latest.items()} == {
        "CN=good": 3,
        "CN=root": 0,
    }
    assert found.overdue(time.time()) == []


def test_expiry_is_the_earliest_in_the_certificates_own_chain(make_guard):
    brief, unrelated = pki.issue("brief", ROOT, ca=True, days=2), pki.issue("x", ca=True, days=1)
    chain = (pki.issue("master", brief, days=300), brief)
    guard, expected = make_guard([ROOT, unrelated], chain), brief.certificate.not_valid_after_utc
    assert (
        guard.tls.current.expires_s == login(guard, *chain).login.expires_s == expected.timestamp()
    )


EXPIRED = pki.issue("expired", ROOT, ca=True, days=-1)


@pytest.mark.parametrize(
    ("key", "issuers", "message"),
    [
        (lambda: ec.generate_private_key(ec.SECP521R1()), [GOOD, GOOD], "type P-521"),
        (ed25519.Ed25519PrivateKey.generate, [GOOD, GOOD], "type Ed25519"),
        (lambda: rsa.generate_private_key(65537, 1024), [GOOD, GOOD], "at least 2048 bits"),
        (lambda: None, [GOOD], "append the certificate of CN=good"),
        (lambda: None, [EXPIRED, EXPIRED], "CN=expired: the certificate expired"),
    ],
)
def test_unusable_certificate_chain_is_refused_at_start_and_reload(
    make_guard, tmp_path, key, issuers, message
):
    chain = (pki.issue("master", issuers[0], key=key()), *issuers[1:])
    guard = make_guard([ROOT])
    with pytest.raises(InvalidValue, match=f"tls-cert-file.*{message}"):
        make_guard([ROOT], chain)
    guard.reload()
    assert (guard.stale_settings, guard.tls.current.chain[0]) == (1, MASTER.certificate)


async def test_client_key_type_unsupported_by_grpcio_gives_a_clear_error(make_guard, client):
    own = pki.issue("alice", ROOT, key=ec.generate_private_key(ec.SECP521R1()))
    async with over_grpcio(make_guard([ROOT])) as ask:
        assert "gRPC needs RSA, P-256 or P-384" in await ask(client(own))


def test_https_only_server_may_use_p521(make_guard):
    own = pki.issue("tracker", ROOT, key=ec.generate_private_key(ec.SECP521R1()))
    assert make_guard([ROOT], [own], flags=SecurityFlags).tls.current.chain == [own.certificate]


def test_server_and_clients_may_have_different_root_cas(make_guard):
    guard = make_guard([OTHER], (MASTER, GOOD, ROOT))
    assert login(guard, BOB).principal == "bob"


async def test_grpc_clients_trust_the_system_authorities(make_guard, client, tmp_path, monkeypatch):
    files = client(ALICE, GOOD).tls().files
    monkeypatch.setenv("SSL_CERT_FILE", str(files.ca))
    async with over_grpcio(make_guard([ROOT])) as ask:
        assert await ask(Identity(cert_file=files.cert, key_file=files.key)) == "alice"


@pytest.mark.parametrize(
    ("names", "principal"),
    [
        ([x509.UniformResourceIdentifier("spiffe://x/ci"), x509.DNSName("a.x")], "spiffe://x/ci"),
        ([x509.DNSName("a.x")], "a.x"),
        ([x509.DNSName("a.x"), x509.DNSName("b.x")], None),
    ],
)
def test_certificate_alternative_name_replaces_a_missing_common_name(make_guard, names, principal):
    guard, certificate = make_guard([ROOT]), pki.issue("", ROOT, names=names)
    if principal is None:
        with pytest.raises(MesosPyError, match="exactly one URI or DNS name"):
            login(guard, certificate)
    else:
        assert login(guard, certificate).principal == principal


def test_certificate_wildcards_match_as_in_openssl(client):
    names = [x509.DNSName("*.cluster"), x509.DNSName("*.example.org")]
    tls = client(pki.issue("master", ROOT, names=names)).tls()
    hosts = ("a.example.org", "a.cluster", "a_b.example.org", "a.b.example.org")
    assert [host for host in hosts if tls.covers(host)] == ["a.example.org"]


@pytest.mark.filterwarnings("error")
def test_bundle_with_serial_number_zero_loads_without_a_warning(tmp_path):
    der = ssl.PEM_cert_to_DER_cert(pki.pem(pki.issue("zero", ca=True, serial=77)).decode())
    zero = ssl.DER_cert_to_PEM_cert(der.replace(b"\x02\x01\x4d", b"\x02\x01\x00", 1))
    (tmp_path / "ca.pem").write_bytes(zero.encode() + pki.pem(ROOT))
    assert ROOT.certificate in Identity(ca_file=tmp_path / "ca.pem").tls().trust.authorities
