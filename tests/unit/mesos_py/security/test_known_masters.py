"""Which lists of masters a client adopts, and how the client stores them."""

import datetime
import pickle

import pytest

from mesos_py.base.address import Address
from mesos_py.election import parse_master
from mesos_py.security.defaults import Defaults, default_master
from mesos_py.security.directory.ca import now
from mesos_py.security.directory.cluster import ClusterDirectory
from mesos_py.security.identity import Identity
from mesos_py.security.joining import master_list
from mesos_py.security.known_masters import KnownMasters, MasterList
from mesos_py.security.tls import certificates
from mesos_py.v1.types_pb2 import MasterInfo

ONE, THREE = "m1:5060", "m1:5060,m2:5060,m3:5060"


class Client:
    def __init__(self, directory):
        root = ClusterDirectory.ensure(directory, {"m1": 1}).authority.ca.signer()
        self.issuer = certificates.create_issuer(root, "masters/m1", now())
        self.directory = directory / "admin"

    def signed(self, hosts="m1 m2 m3", cluster="prod", issuer=None):
        masters = MasterList(cluster, hosts.split(), ["public"], 5060, 5050)
        return master_list.sign(masters._asdict(), issuer or self.issuer)

    def receive(self, signed):
        """Pass a leader's list to a new client, and return the next client's default master."""
        identity = Identity.from_directory(self.directory)
        KnownMasters.of(identity.defaults.master).learn(signed, identity.tls)
        return Defaults.from_directory(self.directory).master

    def configure(self, master):
        (self.directory / "defaults.json").write_bytes(Defaults(master).encode())


@pytest.fixture
def client(tmp_path):
    return Client(tmp_path / "prod")


def test_client_adds_and_drops_masters_until_its_defaults_change(client):
    assert client.receive(client.signed()) == THREE
    assert client.receive(client.signed("m2 m3 ::2")) == "m2:5060,m3:5060,[::2]:5060"
    client.configure("m9:5060")
    assert Defaults.from_directory(client.directory).master == "m9:5060"


@pytest.mark.parametrize("route", ["public:443", "localhost:15060"])
def test_configured_alias_or_tunnel_stays_first(client, route):
    client.configure(route)
    assert client.receive(client.signed()) == f"{route},{THREE}"


def test_list_is_ignored_unless_a_master_of_the_same_ca_signed_it(client, tmp_path):
    root = ClusterDirectory(tmp_path / "prod").authority.ca.signer()
    others = [
        certificates.issue(signer, "agents/m1", ["m1"], now(), datetime.timedelta(1))
        for signer in (root, client.issuer)
    ]
    for issuer in (*others, Client(tmp_path / "foreign").issuer):
        assert client.receive(client.signed(issuer=issuer)) == ONE
    altered = client.signed()
    for content in (altered.content.replace("m3", "m9"), "[]", "{"):
        altered.content = content
        assert client.receive(altered) == ONE
    assert client.receive(client.signed("")) == ONE


def test_restored_copy_on_a_former_masters_host_does_not_redirect_the_client(client):
    client.receive(client.signed())
    assert client.receive(client.signed("m3", cluster="drill")) == THREE


def test_same_masters_may_change_their_cluster_id(client):
    client.receive(client.signed())
    client.receive(client.signed(cluster="accepted"))
    assert client.receive(client.signed("m1 m2 m4", "accepted")) == THREE.replace("m3", "m4")


@pytest.mark.parametrize("content", [b"", b"\xff", b"[]", b'{"configured": "m1:5060"}'])
def test_damaged_file_is_replaced(client, content):
    (client.directory / "masters.json").write_bytes(content)
    assert client.receive(client.signed()) == THREE


def test_format_1_file_is_read(client):
    (client.directory / "masters.json").write_text(
        '{"format": 1, "configured": "m1:5060", "cluster_id": "prod", "hosts": ["m2"], '
        '"aliases": [], "port": 5060, "http_port": 5050}'
    )
    known = KnownMasters(client.directory, ONE)
    assert known.location() == "m2:5060"
    assert known.http_addresses([Address("m1", 5050)]) == [Address("m2", 5050)]


async def test_detector_follows_the_leaders_list_even_if_the_list_cannot_be_stored(client):
    # Unlike missing permissions, a directory in the file's place also stops root.
    (client.directory / "masters.json").mkdir()
    identity = Identity.from_directory(client.directory)
    detector = parse_master(identity.defaults.master, identity=identity)
    detector.hint(Address("m2", 5060))
    detector.accepted(MasterInfo(master_list=client.signed()))
    assert await detector.leader() == Address("m2", 5060)
    detector.failed(Address("m2", 5060))
    assert await detector.leader() == Address("m3", 5060)


def test_master_from_the_environment_or_a_pickle_is_explicit(client, monkeypatch):
    defaults = Defaults.from_directory(client.directory)
    monkeypatch.setenv("MESOS_PY_MASTER", ONE)
    for master in (default_master(defaults), pickle.loads(pickle.dumps(defaults.master))):
        assert (master, KnownMasters.of(master)) == (ONE, None)
