"""Builders for the netlink messages that define the agent's nftables table.

    table ip mesos-py/AGENT {
        map ports {
            type inet_proto . inet_service : ipv4_addr . inet_service
            elements = { tcp . 31000 : 10.213.0.2 . 80 }
        }
        chain prerouting {  # repeated in the output hook, for connections from the host
            type nat hook prerouting priority dstnat
            fib daddr type local dnat ip to meta l4proto . th dport map @ports
        }
        chain postrouting {
            type nat hook postrouting priority srcnat
            ip saddr RANGE oifname != BRIDGE masquerade
            ip saddr RANGE oifname BRIDGE ct status dnat masquerade
        }
        chain forward {
            type filter hook forward priority filter
            oifname BRIDGE iifname != BRIDGE ct state != established,related ct status != dnat drop
        }
    }

Each agent has one table, named after its full id, with one hashed map element per port. The
second masquerade rule handles hairpin traffic from a container to a mapped host port, whose
replies must also pass through NAT. The forward rule drops outside traffic that bypasses the map.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import Any, Final, NamedTuple

from pyroute2.netlink import NLM_F_CREATE
from pyroute2.netlink.nfnetlink import nftsocket as nft
from pyroute2.nftables.expressions import genex

from agent.isolation.network import nftables as nf
from agent.isolation.network.requests import PortMapping

MAP: Final = "ports"
_NAMES: Final = {number: name for name, number in nf.PROTOCOLS.items()}


class Entry(NamedTuple):
    """One port mapping in the nftables map."""

    protocol: str
    host_port: int
    address: IPv4Address
    container_port: int

    @property
    def key(self) -> tuple[str, int]:
        return self.protocol, self.host_port


def entries(mappings: Iterable[PortMapping], address: IPv4Address) -> list[Entry]:
    return [Entry(m.protocol, m.host_port, address, m.container_port) for m in mappings]


def new_table(table: str, bridge: str, network: IPv4Network, ports: Sequence[Entry]) -> list[Any]:
    """Build the messages that create or replace the table with these port mappings."""
    # Deleting a missing table is an error, so create it first.
    made = [
        nf.table_message(table, nft.NFT_MSG_NEWTABLE),
        nf.table_message(table, nft.NFT_MSG_DELTABLE),
    ]
    made.append(nf.table_message(table, nft.NFT_MSG_NEWTABLE))
    made.append(
        nf.message(
            nft.nft_set_msg,
            nft.NFT_MSG_NEWSET,
            NLM_F_CREATE,
            table=table,
            name=MAP,
            flags={"NFT_SET_MAP"},
            key_type=nf.INET_PROTO << 6 | nf.INET_SERVICE,
            key_len=8,
            data_type=nf.IPV4_ADDR << 6 | nf.INET_SERVICE,
            data_len=8,
            id=1,
        )
    )
    for kind, name, hook, priority in (
        ("nat", "prerouting", nf.PREROUTING, nf.DSTNAT),
        ("nat", "output", nf.OUTPUT, nf.DSTNAT),
        ("nat", "postrouting", nf.POSTROUTING, nf.SRCNAT),
        ("filter", "forward", nf.FORWARD, nf.FILTER),
    ):
        made.append(nf.base_chain(table, kind, name, hook, priority))
    made += [nf.rule(table, chain, _to_container()) for chain in ("prerouting", "output")]
    made.append(nf.rule(table, "postrouting", _masquerade_outbound(bridge, network)))
    made.append(nf.rule(table, "postrouting", _masquerade_hairpin(bridge, network)))
    made.append(nf.rule(table, "forward", _drop_unsolicited(bridge)))
    return made + add(table, ports)


def add(table: str, ports: Sequence[Entry]) -> list[Any]:
    elements = [
        {
            "attrs": [
                ("NFTA_SET_ELEM_KEY", nf.value_of(_key(each.protocol, each.host_port))),
                (
                    "NFTA_SET_ELEM_DATA",
                    nf.value_of(nf.target(each.address, each.container_port)),
                ),
            ]
        }
        for each in ports
    ]
    return nf.element_messages(table, MAP, nft.NFT_MSG_NEWSETELEM, NLM_F_CREATE, elements)


def remove(table: str, ports: Sequence[Entry]) -> list[Any]:
    """Build the messages that delete port mappings. The batch fails if one is missing."""
    elements = [
        {"attrs": [("NFTA_SET_ELEM_KEY", nf.value_of(_key(each.protocol, each.host_port)))]}
        for each in ports
    ]
    return nf.element_messages(table, MAP, nft.NFT_MSG_DELSETELEM, 0, elements)


def all_elements(table: str) -> tuple[Any, int]:
    """Build the request that lists the port map, and return it with its message type."""
    request = nft.nft_set_elem_list_msg()
    request["attrs"] = [
        ("NFTA_SET_ELEM_LIST_TABLE", table),
        ("NFTA_SET_ELEM_LIST_SET", MAP),
    ]
    return request, nft.NFT_MSG_GETSETELEM


def read(responses: Iterable[Any]) -> list[Entry]:
    """Parse the responses to `all_elements`, skipping unrecognized elements."""
    found = []
    for answer in responses:
        for element in answer.get_attr("NFTA_SET_ELEM_LIST_ELEMENTS") or ():
            key = element.get_attr("NFTA_SET_ELEM_KEY").get_attr("NFTA_DATA_VALUE")
            data = element.get_attr("NFTA_SET_ELEM_DATA").get_attr("NFTA_DATA_VALUE")
            protocol = _NAMES.get(key[0])
            if protocol is not None and len(key) == len(data) == 8:
                (host_port,) = struct.unpack("!H", key[4:6])
                (container_port,) = struct.unpack("!H", data[4:6])
                found.append(Entry(protocol, host_port, IPv4Address(data[:4]), container_port))
    return found


# ---- Rules --------------------------------------------------------------------------


def _to_container() -> list[Any]:
    return [
        genex("fib", {"dreg": nf.REG_1, "result": nf.FIB_ADDRTYPE, "flags": nf.FIB_DADDR}),
        *nf.compare(nf.EQ, struct.pack("=I", nf.RTN_LOCAL)),
        genex("meta", {"dreg": nf.REG32_00, "key": nf.META_L4PROTO}),
        # The TCP or UDP destination port. Other protocols match nothing in the map.
        genex("payload", {"dreg": nf.REG32_01, "base": nf.TRANSPORT_HEADER, "offset": 2, "len": 2}),
        genex("lookup", {"set": MAP, "sreg": nf.REG_1, "dreg": nf.REG_1}),
        nf.dnat(),
    ]


def _masquerade_outbound(bridge: str, network: IPv4Network) -> list[Any]:
    return [
        *_match_source(network),
        *nf.match_device(nf.META_OIFNAME, bridge, nf.NEQ),
        genex("masq", {}),
    ]


def _masquerade_hairpin(bridge: str, network: IPv4Network) -> list[Any]:
    return [
        *_match_source(network),
        *nf.match_device(nf.META_OIFNAME, bridge, nf.EQ),
        *nf.match_conntrack(nf.CT_STATUS, nf.IPS_DST_NAT, nf.NEQ),
        genex("masq", {}),
    ]


def _drop_unsolicited(bridge: str) -> list[Any]:
    verdict = {"attrs": [("NFTA_VERDICT_CODE", nf.DROP)]}
    data = {"attrs": [("NFTA_DATA_VERDICT", verdict)]}
    return [
        *nf.match_device(nf.META_OIFNAME, bridge, nf.EQ),
        *nf.match_device(nf.META_IIFNAME, bridge, nf.NEQ),
        *nf.match_conntrack(nf.CT_STATE, nf.ESTABLISHED_OR_RELATED, nf.EQ),
        *nf.match_conntrack(nf.CT_STATUS, nf.IPS_DST_NAT, nf.EQ),
        genex("immediate", {"dreg": nf.REG_VERDICT, "data": data}),
    ]


def _match_source(network: IPv4Network) -> list[Any]:
    return [nf.payload(nf.NETWORK_HEADER, 12, 4), *nf.within(network)]


# ---- Messages -----------------------------------------------------------------------


def _key(protocol: str, port: int) -> bytes:
    return struct.pack("!B3xH2x", nf.PROTOCOLS[protocol], port)
