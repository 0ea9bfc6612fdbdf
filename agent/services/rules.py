"""Builders for the nftables table that forwards the addresses of one cluster's services.

    table ip mesos-py-services/CLUSTER {
        map services { type ipv4_addr : verdict; elements = { 248.1.2.3 : goto to-248.1.2.3 } }
        map to-248.1.2.3 { elements = { 0 : 192.0.2.1 . 31000, 1 : 192.0.2.2 . 31007 } }
        chain to-248.1.2.3 {
            tcp dport 10000 dnat ip to numgen random mod 2 map @to-248.1.2.3
            tcp dport 10000 dnat to 192.0.2.1:31000
        }
        chain output {  # repeated in the prerouting hook, for the bridges of containers
            ip daddr vmap @services
        }
        chain postrouting {
            ct original ip daddr RANGE oifname lo snat to ip daddr
            ct original ip daddr RANGE masquerade fully-random
        }
        chain refuse-output {  # repeated in the input and forward hooks
            ip daddr RANGE ct state new reject
        }
    }

Every builder is idempotent, because the agents of one host share the table.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address
from typing import Any, Final

from pyroute2.netlink import NLM_F_CREATE
from pyroute2.netlink.nfnetlink import nftsocket as nft
from pyroute2.nftables.expressions import genex

from agent.isolation.network import names
from agent.isolation.network import nftables as nf
from mesos_py.model.service_addresses import RANGE

# The destinations of each protocol and port of one service.
type Routes = Mapping[tuple[str, int], Sequence[tuple[IPv4Address, int]]]

SERVICE_CHAIN: Final = "to-"
_SERVICES: Final = "services"
# Prefixes of the bridges of containers. Packets from other interfaces are not forwarded, because a
# neighbouring host could then reach services under this host's address.
_BRIDGES: Final = (names.BRIDGES, "docker", "br-")
# Only the first translation of a connection counts, so come before the port mappings.
_PRIORITY: Final = nf.DSTNAT - 10
# linux/netfilter.h, nf_tables.h, nf_conntrack_common.h, icmp.h
_GOTO: Final = -4
_VERDICT_TYPE, _MARK_TYPE = 0xFFFFFF00, 19
_CT_DST_IP, _ORIGINAL, _NEW = 20, 0, 1 << 3
_RANDOM: Final = 1
_NAT_SRC: Final = 0
_ICMP, _TCP_RESET, _PORT_UNREACHABLE = 0, 1, 3


def base(table: str) -> list[Any]:
    """Build the messages that create the table's fixed parts, and keep any services in it."""
    destination = nf.payload(nf.NETWORK_HEADER, 16, 4)
    lookup = genex("lookup", {"set": _SERVICES, "sreg": nf.REG_1, "dreg": nf.REG_VERDICT})
    device = genex("meta", {"dreg": nf.REG_1, "key": nf.META_IIFNAME})
    bridged = [
        [device, *nf.compare(nf.EQ, each.encode()), destination, lookup] for each in _BRIDGES
    ]
    # The socket's source address was chosen for the service's address. Replace it with the source
    # that a direct connection to the instance would have, so that replies find their way back.
    original = genex("ct", {"dreg": nf.REG_1, "key": _CT_DST_IP, "direction": _ORIGINAL})
    forwarded = [original, *nf.within(RANGE)]
    snat = genex("nat", {"type": _NAT_SRC, "family": socket.AF_INET, "reg_addr_min": nf.REG_1})
    sources = [
        [*forwarded, *nf.match_device(nf.META_OIFNAME, "lo", nf.EQ), destination, snat],
        [*forwarded, genex("masq", {"flags": {"NF_NAT_RANGE_PROTO_RANDOM_FULLY"}})],
    ]
    unserved = [destination, *nf.within(RANGE), *nf.match_conntrack(nf.CT_STATE, _NEW, nf.NEQ)]
    refusals = [
        [*unserved, *nf.match_protocol("tcp"), genex("reject", {"type": _TCP_RESET})],
        [*unserved, genex("reject", {"type": _ICMP, "icmp_code": _PORT_UNREACHABLE})],
    ]
    made = [nf.table_message(table, nft.NFT_MSG_NEWTABLE)]
    made.append(_new_map(table, _SERVICES, key_type=nf.IPV4_ADDR, data_type=_VERDICT_TYPE))
    for kind, name, hook, priority, listed in (
        ("nat", "output", nf.OUTPUT, _PRIORITY, [[destination, lookup]]),
        ("nat", "prerouting", nf.PREROUTING, _PRIORITY, bridged),
        ("nat", "postrouting", nf.POSTROUTING, nf.SRCNAT, sources),
        ("filter", "refuse-output", nf.OUTPUT, nf.FILTER, refusals),
        ("filter", "refuse-input", nf.INPUT, nf.FILTER, refusals),
        ("filter", "refuse-forward", nf.FORWARD, nf.FILTER, refusals),
    ):
        made += [nf.base_chain(table, kind, name, hook, priority), nf.flush_chain(table, name)]
        made += [nf.rule(table, name, each) for each in listed]
    return made


def set_service(table: str, ip: str, routes: Routes) -> list[Any]:
    """Build the messages that create a service or replace its destinations."""
    name, pairs = SERVICE_CHAIN + ip, nf.IPV4_ADDR << 6 | nf.INET_SERVICE
    made = [
        nf.new_chain(table, name),
        nf.flush_chain(table, name),
        _new_map(table, name, key_type=_MARK_TYPE, data_type=pairs, data_len=8),
        nf.message(nft.nft_set_elem_list_msg, nft.NFT_MSG_DELSETELEM, 0, table=table, set=name),
    ]
    targets: list[Any] = []
    for (protocol, port), listed in routes.items():
        match = [*nf.match_protocol(protocol), nf.payload(nf.TRANSPORT_HEADER, 2, 2)]
        match += nf.compare(nf.EQ, struct.pack("!H", port))
        if len(listed) > 1:
            # Each port has its own block of keys, so that no key ever leads to another port.
            first = port << 16 | (protocol == "udp") << 15
            targets += [
                _element(struct.pack("=I", key), nf.value_of(nf.target(*each)))
                for key, each in enumerate(listed, first)
            ]
            made.append(
                nf.rule(table, name, [*match, *_choose(name, first, len(listed)), nf.dnat()])
            )
        # This rule also serves a packet that meets the old rule above and the new, smaller map.
        address, number = listed[0]
        fixed = [
            nf.load(nf.REG32_00, address.packed),
            nf.load(nf.REG32_01, struct.pack("!H", number)),
        ]
        made.append(nf.rule(table, name, [*match, *fixed, nf.dnat()]))
    made += nf.element_messages(table, name, nft.NFT_MSG_NEWSETELEM, NLM_F_CREATE, targets)
    return made + _dispatch(table, ip, nft.NFT_MSG_NEWSETELEM, NLM_F_CREATE)


def drop_service(table: str, ip: str) -> list[Any]:
    """Build the messages that remove a service, if it exists."""
    name = SERVICE_CHAIN + ip
    return [
        *set_service(table, ip, {}),
        *_dispatch(table, ip, nft.NFT_MSG_DELSETELEM, 0),
        drop_chain(table, name),
        nf.message(nft.nft_set_msg, nft.NFT_MSG_DELSET, 0, table=table, name=name),
    ]


def drop_chain(table: str, name: str) -> Any:
    return nf.message(nft.nft_chain_msg, nft.NFT_MSG_DELCHAIN, 0, table=table, name=name)


def _choose(name: str, first: int, count: int) -> list[Any]:
    # Round robin would start at the first instance on every agent and after every change.
    number = genex("ng", {"dreg": nf.REG_1, "modulus": count, "type": _RANDOM, "offset": first})
    # The attributes of this expression are not named after the expression.
    number["attrs"][0] = ("NFTA_EXPR_NAME", "numgen")
    return [number, genex("lookup", {"set": name, "sreg": nf.REG_1, "dreg": nf.REG_1})]


def _new_map(table: str, name: str, **types: int) -> Any:
    fields = {"table": table, "name": name, "flags": {"NFT_SET_MAP"}, "key_len": 4, "id": 1}
    return nf.message(nft.nft_set_msg, nft.NFT_MSG_NEWSET, NLM_F_CREATE, **fields, **types)


def _dispatch(table: str, ip: str, kind: int, flags: int) -> list[Any]:
    element = _element(IPv4Address(ip).packed, nf.verdict(_GOTO, SERVICE_CHAIN + ip))
    return nf.element_messages(table, _SERVICES, kind, flags, [element])


def _element(key: bytes, data: Any) -> Any:
    return {"attrs": [("NFTA_SET_ELEM_KEY", nf.value_of(key)), ("NFTA_SET_ELEM_DATA", data)]}
