"""The agent's nftables table, which forwards host ports to containers.

Failures raise OSError with the kernel's errno.
"""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Sequence
from ipaddress import IPv4Network
from typing import Any, Final

# The package must come first. Its modules import each other in cycles, so a thread that starts with
# one of them fails if another thread is importing the package. This import waits for that thread.
import pyroute2  # noqa: F401
from pyroute2.netlink.exceptions import NetlinkError
from pyroute2.netlink.nfnetlink import nfgen_msg
from pyroute2.netlink.nfnetlink import nftsocket as nft
from pyroute2.netlink.nfnetlink.nfctsocket import NFCTAttrTuple, NFCTSocket
from pyroute2.nftables.main import NFTables

from agent.isolation.network import nftables, rules
from agent.isolation.network.links import netlink_errors, repeated_if_interrupted
from agent.isolation.network.rules import Entry

# Maximum map elements per batch, limited by the netlink socket buffer.
_MAX_BATCH: Final = 2 * nftables.CHUNK
# Maximum ports per conntrack flush, because each one scans the whole table.
_MAX_FLUSHED_PORTS: Final = 16
_SO_SNDBUFFORCE, _SO_RCVBUFFORCE = 32, 33
_BUFFER_BYTES: Final = 16 * 1024 * 1024


class Nat:
    """One agent's nftables table. Not thread-safe."""

    def __init__(self, table: str) -> None:
        self._table = table

    def exists(self) -> bool:
        return self._table in tables()

    def make(self, bridge: str, network: IPv4Network, ports: Sequence[Entry] = ()) -> None:
        """Create or replace the table, with exactly these port mappings."""
        first, rest = ports[:_MAX_BATCH], ports[_MAX_BATCH:]
        self._send("create the table", rules.new_table(self._table, bridge, network, first))
        self.change((), rest)

    def drop(self) -> None:
        """Delete the table if it exists."""
        self._send("remove the table", nftables.drop_table(self._table))

    @repeated_if_interrupted
    def ports(self) -> list[Entry]:
        """Return the current port mappings, or [] if the table does not exist."""
        request, kind = rules.all_elements(self._table)
        try:
            with netlink_errors(f"list the ports of {self._table}"), _netlink() as netlink:
                return rules.read(netlink.request_get(request, kind))
        except OSError as error:
            if error.errno == errno.ENOENT:
                return []
            raise

    def change(self, removed: Sequence[Entry], added: Sequence[Entry]) -> None:
        """Remove and add port mappings in atomic batches.

        Raises OSError if a removed entry is missing or an added one already exists.
        """
        if len(removed) + len(added) <= _MAX_BATCH:
            messages = rules.remove(self._table, removed) + rules.add(self._table, added)
            if messages:
                self._send("map ports", messages)
            return
        for start in range(0, len(removed), _MAX_BATCH):
            self.change(removed[start : start + _MAX_BATCH], ())
        for start in range(0, len(added), _MAX_BATCH):
            self.change((), added[start : start + _MAX_BATCH])

    def _send(self, action: str, messages: Sequence[Any]) -> None:
        send(f"{action} in {self._table}", messages)


def send(action: str, messages: Sequence[Any]) -> None:
    """Apply nftables messages atomically. `action` describes them in an error."""
    with netlink_errors(action), _netlink() as netlink:
        # The kernel takes a batch only in one piece.
        with contextlib.suppress(PermissionError):
            netlink.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _BUFFER_BYTES)
            netlink.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
        netlink.nlm_request_batch(nftables.batch(messages))


@repeated_if_interrupted
def tables() -> list[str]:
    """Return the names of the host's IPv4 tables."""
    with netlink_errors("list the tables of nftables"), _netlink() as netlink:
        found = netlink.request_get(nfgen_msg(), nft.NFT_MSG_GETTABLE)
        return [each.get_attr("NFTA_TABLE_NAME") for each in found]


@repeated_if_interrupted
def chains(table: str) -> list[str]:
    """Return the names of a table's chains, or [] if the table does not exist."""
    with netlink_errors(f"list the chains of {table}"), _netlink() as netlink:
        found = netlink.request_get(nfgen_msg(), nft.NFT_MSG_GETCHAIN)
        own = (each for each in found if each.get_attr("NFTA_CHAIN_TABLE") == table)
        return [each.get_attr("NFTA_CHAIN_NAME") for each in own]


def flush_conntrack(ports: Sequence[Entry]) -> None:
    """Delete the UDP conntrack entries of removed port mappings.

    Otherwise an active client would keep reaching the old container's address for minutes. New TCP
    connections use the new mapping anyway.
    """
    udp_ports = [each for each in ports if each.protocol == "udp"][:_MAX_FLUSHED_PORTS]
    if not udp_ports:
        return
    with netlink_errors("flush conntrack entries"):
        for each in udp_ports:
            for original in _tracked(each):
                # A pyroute2 NFCTSocket handles only one request.
                with NFCTSocket() as netlink, contextlib.suppress(NetlinkError):
                    netlink.entry("del", tuple_orig=original)


def _tracked(port: Entry) -> list[Any]:
    """Return the UDP flows that were forwarded by this mapping."""
    sought = NFCTAttrTuple(proto=socket.IPPROTO_UDP, dport=port.host_port)
    with NFCTSocket() as netlink:
        return [
            _tuple(found, "ORIG")
            for found in netlink.dump(tuple_orig=sought)
            if _tuple(found, "REPLY").saddr == str(port.address)
        ]


def _tuple(found: Any, name: str) -> Any:
    return NFCTAttrTuple.from_netlink(socket.AF_INET, found.get_attr(f"CTA_TUPLE_{name}"))


def _netlink() -> Any:
    return NFTables(nfgen_family=socket.AF_INET)
