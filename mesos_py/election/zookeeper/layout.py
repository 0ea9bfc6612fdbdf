"""Names and content of the candidate nodes that masters create in ZooKeeper.

A candidate is an ephemeral sequential node `json.info_NNNNNNNNNN` that contains a MasterInfo as
JSON. The lowest sequence number leads. Mesos clients read these nodes, so nothing else may be
stored under the same path.
"""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Iterable
from typing import Any, Final

from mesos_py.base.address import Address, MasterAddress, parse_address
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb

# ZooKeeper appends the sequence number.
PREFIX: Final = "json.info_"
# Old Mesos versions stored a binary MasterInfo under this prefix.
_BINARY_PREFIX: Final = "info_"
_NUMBER: Final = re.compile(r"-?[0-9]{1,10}", re.ASCII)
_NUMERIC_VERSION: Final = re.compile(r"[0-9]+(\.[0-9]+)*", re.ASCII)
_Capability = pb.MasterInfo.Capability
# Master capabilities advertised to clients.
CAPABILITIES: Final = (_Capability.AGENT_UPDATE, _Capability.AGENT_DRAINING, _Capability.QUOTA_V2)


def sequence_of(name: str) -> int | None:
    """Return the sequence number of a candidate node, or None for any other node."""
    number = name.removeprefix(PREFIX)
    if number == name or not _NUMBER.fullmatch(number):
        return None
    return int(number)


def leader_of(names: Iterable[str]) -> str | None:
    """Return the candidate with the lowest sequence number, or None if there are no candidates."""
    numbered = [(number, name) for name in names if (number := sequence_of(name)) is not None]
    return min(numbered)[1] if numbered else None


def why_skipped(name: str) -> str | None:
    """Return the reason why a node is not a candidate, or None if it is one."""
    if sequence_of(name) is not None:
        return None
    if name.startswith(_BINARY_PREFIX):
        return "uses the unsupported binary MasterInfo format of old Apache Mesos masters"
    return "does not have a candidate node name"


def encode(info: pb.MasterInfo) -> bytes:
    """Serialize `info` for a candidate node. Raises InvalidValue for a wildcard IP address."""
    ip = ipaddress.ip_address(info.address.ip)
    if ip.is_unspecified:
        raise InvalidValue(
            "ip", info.address.ip, "is a wildcard address that peers cannot connect to"
        )
    address = Address(info.address.ip, info.address.port)
    version = _NUMERIC_VERSION.match(info.version)
    content: dict[str, Any] = {
        "id": info.id,
        "ip": info.ip,
        "port": info.port,
        "pid": f"master@{address}",
        "hostname": info.hostname,
        # Clients parse each component as an integer.
        "version": version.group() if version else "0",
        "address": {
            "hostname": info.address.hostname,
            "ip": info.address.ip,
            "port": info.address.port,
        },
        # A mesos-py extension.
        "grpc_port": info.grpc_port or info.address.port,
        "capabilities": [{"type": _Capability.Type.Name(each)} for each in CAPABILITIES],
    }
    if info.grpc_host:
        content["grpc_host"] = info.grpc_host
    return json.dumps(content).encode()


def decode(data: bytes) -> MasterAddress:
    """Parse a candidate node and return the master's address. Raises InvalidValue."""
    try:
        content = json.loads(data)
    except ValueError as error:
        raise InvalidValue("MasterInfo", data[:100], f"is not valid JSON: {error}") from None
    address = content.get("address") if isinstance(content, dict) else None
    if not isinstance(address, dict):
        raise InvalidValue("MasterInfo.address", _excerpt(content), "must be an object")
    host, port = address.get("ip") or address.get("hostname"), address.get("port")
    if not isinstance(host, str) or type(port) is not int:
        reason = "must have an ip or a hostname, and a port"
        raise InvalidValue("MasterInfo.address", _excerpt(address), reason)
    hostname = address.get("hostname")
    http = parse_address(str(Address(host, port)), "MasterInfo.address")
    grpc_port = content.get("grpc_port")
    if type(grpc_port) is not int:
        grpc_port = port
    if isinstance(content.get("grpc_host"), str):
        host = content["grpc_host"]
    master = MasterAddress(*parse_address(str(Address(host, grpc_port)), "MasterInfo.grpc_port"))
    # Redirect HTTP clients to the host name, which may have to match a certificate.
    master.http = Address(hostname, port) if isinstance(hostname, str) and hostname else http
    return master


def _excerpt(content: object) -> str:
    return json.dumps(content)[:200]
