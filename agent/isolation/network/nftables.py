"""Builders for nftables netlink messages and expressions, which all of the agent's tables use."""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import Any, Final

from pyroute2.netlink import NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_REQUEST
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nfgen_msg
from pyroute2.netlink.nfnetlink import nftsocket as nft
from pyroute2.nftables.expressions import genex

# Elements per message, because a netlink attribute is limited to 64 KB.
CHUNK: Final = 500
# linux/netfilter/nfnetlink.h: delimiters of an atomic batch.
_BATCH_BEGIN: Final = 0x10
_BATCH_END: Final = 0x11

# linux/netfilter.h, nf_tables.h, rtnetlink.h, nf_conntrack_common.h
PREROUTING, INPUT, FORWARD, OUTPUT, POSTROUTING = 0, 1, 2, 3, 4
DSTNAT, FILTER, SRCNAT = -100, 0, 100
DROP, ACCEPT = 0, 1
REG_VERDICT: Final = 0
REG_1: Final = 1
# Two 4-byte registers that overlay the start of register 1.
REG32_00, REG32_01 = 8, 9
EQ, NEQ = 0, 1
META_IIFNAME, META_OIFNAME, META_L4PROTO = 6, 7, 16
NETWORK_HEADER, TRANSPORT_HEADER = 1, 2
FIB_ADDRTYPE, FIB_DADDR = 3, 2
RTN_LOCAL: Final = 2
CT_STATE, CT_STATUS = 0, 2
ESTABLISHED_OR_RELATED: Final = 1 << 1 | 1 << 2
IPS_DST_NAT: Final = 1 << 5
NAT_DST: Final = 1
# Type codes that nft(8) uses to display the map, six bits per concatenated type.
INET_PROTO, INET_SERVICE, IPV4_ADDR = 12, 13, 7
PROTOCOLS: Final = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP}


class _Rule(nft.nft_rule_msg):  # type: ignore[misc]
    class nft_expr(nft.nft_rule_msg.nft_expr):  # type: ignore[misc]  # noqa: N801
        # pyroute2 wrongly declares NFTA_FIB_RESULT as flags instead of an integer.
        class nft_fib(nft.nft_regs):  # type: ignore[misc]  # noqa: N801
            nla_map = (
                ("NFTA_FIB_UNSPEC", "none"),
                ("NFTA_FIB_DREG", "regs"),
                ("NFTA_FIB_RESULT", "be32"),
                ("NFTA_FIB_FLAGS", "be32"),
            )


def batch(messages: Sequence[Any]) -> list[Any]:
    """Wrap messages in a batch that the kernel applies atomically."""
    return [_batch_marker(_BATCH_BEGIN), *messages, _batch_marker(_BATCH_END)]


def drop_table(table: str) -> list[Any]:
    return [table_message(table, nft.NFT_MSG_NEWTABLE), table_message(table, nft.NFT_MSG_DELTABLE)]


def match_conntrack(key: int, bits: int, operator: int) -> list[Any]:
    """Match if none (EQ) or any (NEQ) of the conntrack `bits` is set."""
    return [
        genex("ct", {"dreg": REG_1, "key": key}),
        *masked(struct.pack("=I", bits)),
        *compare(operator, bytes(4)),
    ]


def match_device(direction: int, device: str, operator: int) -> list[Any]:
    name = device.encode().ljust(16, b"\0")
    return [genex("meta", {"dreg": REG_1, "key": direction}), *compare(operator, name)]


def match_protocol(protocol: str) -> list[Any]:
    number = genex("meta", {"dreg": REG_1, "key": META_L4PROTO})
    return [number, *compare(EQ, bytes([PROTOCOLS[protocol]]))]


def payload(header: int, offset: int, length: int) -> Any:
    """Load a field of the packet into register 1."""
    return genex("payload", {"dreg": REG_1, "base": header, "offset": offset, "len": length})


def within(network: IPv4Network) -> list[Any]:
    """Match if register 1 holds an address of `network`."""
    return [*masked(network.netmask.packed), *compare(EQ, network.network_address.packed)]


def target(address: IPv4Address, port: int) -> bytes:
    """Pack a destination for `dnat`."""
    return address.packed + struct.pack("!H2x", port)


def dnat() -> Any:
    """Redirect the connection to the `target` in register 1."""
    registers = {"reg_addr_min": REG32_00, "reg_proto_min": REG32_01}
    return genex("nat", {"type": NAT_DST, "family": socket.AF_INET, **registers})


def masked(mask: bytes) -> list[Any]:
    fields = {"sreg": REG_1, "dreg": REG_1, "len": len(mask)}
    return [genex("bitwise", {**fields, "mask": value_of(mask), "xor": value_of(bytes(len(mask)))})]


def load(register: int, value: bytes) -> Any:
    return genex("immediate", {"dreg": register, "data": value_of(value)})


def verdict(code: int, chain: str = "") -> dict[str, Any]:
    """Build a verdict as data. A jump or goto names its `chain`."""
    attributes = [("NFTA_VERDICT_CODE", code), *([("NFTA_VERDICT_CHAIN", chain)] if chain else [])]
    return {"attrs": [("NFTA_DATA_VERDICT", {"attrs": attributes})]}


def compare(operator: int, value: bytes) -> list[Any]:
    return [genex("cmp", {"sreg": REG_1, "op": operator, "data": value_of(value)})]


def value_of(value: bytes) -> dict[str, Any]:
    return {"attrs": [("NFTA_DATA_VALUE", value)]}


def table_message(name: str, kind: int) -> Any:
    create = NLM_F_CREATE if kind == nft.NFT_MSG_NEWTABLE else 0
    return message(nft.nft_table_msg, kind, create, name=name)


def base_chain(table: str, kind: str, name: str, hook: int, priority: int) -> Any:
    hook_attrs = [("NFTA_HOOK_HOOKNUM", hook), ("NFTA_HOOK_PRIORITY", priority)]
    return message(
        nft.nft_chain_msg,
        nft.NFT_MSG_NEWCHAIN,
        NLM_F_CREATE,
        table=table,
        name=name,
        hook={"attrs": hook_attrs},
        type=kind,
        policy=ACCEPT,
    )


def new_chain(table: str, name: str) -> Any:
    return message(nft.nft_chain_msg, nft.NFT_MSG_NEWCHAIN, NLM_F_CREATE, table=table, name=name)


def flush_chain(table: str, name: str) -> Any:
    return message(nft.nft_rule_msg, nft.NFT_MSG_DELRULE, 0, table=table, chain=name)


def rule(table: str, chain: str, expressions: list[Any]) -> Any:
    return message(
        _Rule,
        nft.NFT_MSG_NEWRULE,
        NLM_F_CREATE | NLM_F_APPEND,
        table=table,
        chain=chain,
        expressions=expressions,
    )


def element_messages(
    table: str, name: str, kind: int, flags: int, elements: list[Any]
) -> list[Any]:
    return [
        message(
            nft.nft_set_elem_list_msg,
            kind,
            flags,
            table=table,
            set=name,
            elements=elements[start : start + CHUNK],
        )
        for start in range(0, len(elements), CHUNK)
    ]


def message(cls: Any, kind: int, more_flags: int, /, **attributes: Any) -> Any:
    made = cls()
    made["attrs"] = [(cls.name2nla(name), value) for name, value in attributes.items()]
    made["header"]["type"] = NFNL_SUBSYS_NFTABLES << 8 | kind
    made["header"]["flags"] = NLM_F_REQUEST | NLM_F_ACK | more_flags
    made["nfgen_family"] = socket.AF_INET
    return made


def _batch_marker(kind: int) -> Any:
    made = nfgen_msg()
    made["header"]["type"] = kind
    made["header"]["flags"] = NLM_F_REQUEST
    made["res_id"] = NFNL_SUBSYS_NFTABLES
    return made
