"""Inputs of the stored fixtures. Each release imports this module too: use public names only."""

import datetime
import uuid
from pathlib import Path

import mesos_py
from mesos_py.base.address import Address
from mesos_py.base.clock import Now
from mesos_py.policy import RolePolicy
from mesos_py.resources.reservation_keys import Reservation
from mesos_py.v1 import types_pb2 as pb

# Has one directory for each release.
FIXTURES = Path(__file__).resolve().parents[1] / "fixtures"

AGENT_RESOURCES = "cpus:4;mem:8192;disk:1024;ports:[21000-21009]"
# Together these store a record under every key prefix of the registry.
OPERATOR_COMMANDS = (
    "roles set db --weight 2 --limit cpus:3",
    "reserve a disk:64 --role db",
    "volume create a --role db --disk 64 --id orders --path data",
    "maintenance schedule --machine spare --start +2h --duration 1h",
)
MASTER_INFO = pb.MasterInfo(
    id="m1",
    ip=16777343,
    port=5050,
    hostname="m",
    version="1.11.0",
    grpc_port=5060,
    address=pb.Address(hostname="m", ip="127.0.0.1", port=5050),
)
# The user and password of the temporary registry that served the private image.
REGISTRY_LOGIN = ("alice", "password")
WARDEN_RESULTS = [["ended", "c1", 768], ["failed", "c2", "no such program"]]
DOCKER_LOG = [
    (0, "2026-01-01T00:00:01.000000000Z", b"out\n"),
    (1, "2026-01-01T00:00:02.000000000Z", b"err\n"),
    (0, "2026-01-01T00:00:03.000000000Z", b"new\n"),
]

JOB_ID = "job_202601010000_0001"
MAP_LINES = [b"key%d\t%d\n" % (number % 11, number) for number in range(30)]
MAP_VALUES = ["a\tb\n", b"\xff", 7, 1.5, None, (1, "x"), [1], {"k": b"v"}, {1, 2}]
BYTE_KEYS = [b"", b"a", b"12345678", b"123456789", bytes(range(256))]
RDD_KEYS = [
    None,
    True,
    -7,
    2**70,
    1.5,
    "é",
    b"a",
    (1, "a"),
    frozenset("ab"),
    datetime.date(2026, 1, 1),
    uuid.UUID(int=1),
]


def sdk_values() -> list[object]:
    """Return SDK values that a user may have pickled."""
    disk = mesos_py.reserved_for(mesos_py.Resources.of(disk=64), "db", labels={"for": "orders"})
    return [
        mesos_py.Resources.parse("cpus:1.5;mem:64;ports:[1-9];zones:{a,b}"),
        mesos_py.volume_on(disk, "orders", "data"),
        mesos_py.Need("workers", mesos_py.Resources.of(cpus=1), 3),
        mesos_py.health_tcp(80),
        MASTER_INFO,
        Address("host", 5050),
        Now(1.0, 2.0),
        Reservation("db"),
        RolePolicy(weight=2.0),
    ]
