"""TLS connections to a real ZooKeeper server, and the ACLs of the election and the registry."""

import asyncio
import contextlib
import random
import shutil
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from master.registry.buckets import MAX_TRANSACTION
from master.registry.zookeeper import open_storage
from mesos_py.base.address import Address
from mesos_py.election import parse_contender, parse_master
from mesos_py.election.zookeeper.detector import ZooKeeperDetector
from mesos_py.election.zookeeper.security import with_identity
from mesos_py.election.zookeeper.session import kazoo_client
from mesos_py.election.zookeeper.sockets import Handler
from mesos_py.election.zookeeper.url import parse_url
from mesos_py.errors import MasterUnreachable, Refused
from mesos_py.operator import OperatorClient
from mesos_py.security.authority import Authority
from mesos_py.security.identity import Identity
from tests.kit.sdk.candidate import info_of
from tests.kit.sdk.election import LIMIT_S, operator_of, until
from tests.kit.zookeeper import NEEDS, Ensemble

pytestmark = pytest.mark.needs(*NEEDS)

PASSWORD = "masters:secret"
OWNER, READERS, EVERYONE = ("digest", 31), ("world", 1), ("world", 31)


@pytest.fixture(scope="module")
def authority(tmp_path_factory) -> Authority:
    return Authority.create(tmp_path_factory.mktemp("security"), ["127.0.0.1"])


@pytest.fixture(scope="module")
def foreign(tmp_path_factory) -> Authority:
    return Authority.create(tmp_path_factory.mktemp("foreign"), ["127.0.0.1"])


@pytest.fixture(scope="module")
def zk(tmp_path_factory, authority) -> Iterator[Ensemble]:
    identity = authority.issue_certificate("zookeeper", ["127.0.0.1"])
    with Ensemble(tmp_path_factory.mktemp("zk"), identity=identity) as ensemble:
        yield ensemble


@pytest.fixture
def identity(authority) -> Identity:
    return Identity.from_directory(authority.directory / "master")


@contextlib.asynccontextmanager
async def leading(url, identity=None):
    contender = parse_contender(url, identity=identity)
    try:
        async with asyncio.timeout(LIMIT_S):
            await contender.elected(info_of(5001))
        yield
    finally:
        await contender.resign()


@contextlib.asynccontextmanager
async def registry(url, identity=None):
    storage = open_storage(with_identity(parse_url(url), identity), 30.0)
    try:
        yield storage, await storage.claim()
    finally:
        await storage.close()


def acls(zk, *paths):
    with operator_of(zk.hosts, PASSWORD) as client:
        return [{(each.id.scheme, each.perms) for each in client.get_acls(p)[0]} for p in paths]


def failure(url, identity) -> str:
    with (
        OperatorClient(url, timeout_s=LIMIT_S, identity=identity) as client,
        pytest.raises(MasterUnreachable) as caught,
    ):
        client.version()
    return caught.value.message


async def test_zookeeper_url_can_name_a_tls_identity_from_another_ca(zk, authority, foreign):
    url = zk.tls_url(f"/other?identity={authority.directory}/admin")
    own = Identity.from_directory(foreign.directory / "master")
    detector = parse_master(url, identity=own)
    try:
        async with leading(url, own), asyncio.timeout(LIMIT_S):
            assert await detector.leader() == Address("127.0.0.1", 5001)
    finally:
        await detector.close()


async def test_renewed_certificate_is_used_on_zookeeper_reconnect(
    zk, authority, foreign, tmp_path, caplog
):
    shutil.copytree(foreign.directory / "admin", tmp_path, dirs_exist_ok=True)
    detector = parse_master(zk.tls_url("/renewed"), identity=Identity.from_directory(tmp_path))
    try:
        async with leading(zk.url("/renewed")), asyncio.timeout(LIMIT_S):
            found = asyncio.create_task(detector.leader())
            await until(lambda: detector.problem)
            assert "cannot connect to zookeeper" in caplog.text
            shutil.copytree(authority.directory / "admin", tmp_path, dirs_exist_ok=True)
            assert await found == Address("127.0.0.1", 5001)
            assert detector.problem is None
    finally:
        await detector.close()


def test_zookeeper_client_with_a_password_creates_owner_only_nodes_over_tls(zk, authority):
    url = parse_url(zk.tls_url(f"/own?identity={authority.directory}/admin", PASSWORD))
    client = kazoo_client(url, 30.0)
    client.start(LIMIT_S)
    try:
        client.create(url.path, b"data")
    finally:
        client.stop()
        client.close()
    assert acls(zk, "/own") == [{OWNER}]


def test_untrusted_zookeeper_server_is_rejected(zk, foreign):
    message = failure(zk.tls_url("/m"), Identity.from_directory(foreign.directory / "admin"))
    assert "not issued by a trusted authority" in message


def test_zookeeper_server_certificate_for_another_host_name_is_rejected(zk, identity):
    # This is 127.0.0.1, under a name that the certificate does not list.
    message = failure(zk.tls_url("/m").replace("127.0.0.1", "127.1"), identity)
    assert "not valid for this host name" in message


@pytest.mark.parametrize("has_certificate", [False, True])
def test_missing_or_untrusted_client_certificate_gives_a_specific_error(
    zk, authority, foreign, has_certificate
):
    own = foreign.directory / "admin"
    files = {"cert_file": own / "cert.pem", "key_file": own / "key.pem"} if has_certificate else {}
    identity = Identity(ca_file=authority.directory / "admin" / "ca.pem", **files)
    expected = "TLS handshake failed" if has_certificate else "a client certificate is required"
    assert expected in failure(zk.tls_url("/m"), identity)


async def test_closed_tls_handshake_is_explained_and_does_not_end_the_lookup(zk, identity):
    url = with_identity(parse_url(f"zk+tls://{zk.hosts}/m"), identity)
    detector = ZooKeeperDetector(url, 10)
    lookup = asyncio.create_task(detector._leader_unless_rejected())
    await until(lambda: detector.problem)
    assert "is restarting, has no quorum or does not use TLS" in detector.problem
    assert not lookup.done()
    lookup.cancel()
    await detector.close()


def test_zookeeper_responses_that_share_a_tls_record_are_not_missed(identity):
    tls = identity.tls()
    assert tls is not None
    handler = Handler(LIMIT_S, identity)
    handler.server_name = "localhost"
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        context = tls.server_context(ssl.CERT_NONE)
        accepted = pool.submit(lambda: context.wrap_socket(listener.accept()[0], server_side=True))
        with handler.create_connection(listener.getsockname()) as client, accepted.result() as peer:
            peer.sendall(b"onetwo")
            assert client.recv(3) == b"one"
            assert handler.select([client], [], [], 0)[0] == [client]


async def test_registry_access_requires_the_zookeeper_password(zk, identity):
    url = zk.tls_url("/private", PASSWORD)
    data = random.Random(1).randbytes(MAX_TRANSACTION - 1_000)
    async with leading(url, identity), registry(url, identity) as (storage, _):
        await storage.write([{"agent/1": data}])
        assert acls(zk, "/private", "/private/json.info_0000000000") == [{OWNER, READERS}] * 2
    nodes = [f"/private-registry{each}" for each in ("", "/head", "/records", "/records/000000")]
    assert acls(zk, *nodes) == [{OWNER}] * 4
    # The same certificate is not enough.
    for attempt in (leading, registry):
        with pytest.raises(Refused, match="denied access"):
            async with attempt(zk.tls_url("/private"), identity):
                pass
    async with registry(url, identity) as (_, claimed):
        assert dict(claimed.records) == {"agent/1": data}


@pytest.mark.parametrize("tls", [False, True])
async def test_leader_with_a_password_tightens_the_acls_of_existing_znodes(zk, identity, tls):
    path = f"/older-{tls}"
    nodes = [f"{path}-registry{each}" for each in ("", "/head", "/records", "/records/000000")]
    async with leading(zk.url(path)), registry(zk.url(path)) as (storage, _):
        await storage.write([{"agent/1": b"a"}])
    assert acls(zk, path, *nodes) == [{EVERYONE}] * 5
    url = (zk.tls_url if tls else zk.url)(path, PASSWORD)
    async with leading(url, identity), registry(url, identity) as (_, claimed):
        assert dict(claimed.records) == {"agent/1": b"a"}
    assert acls(zk, path, *nodes) == [{OWNER, READERS}] + [{OWNER}] * 4
