"""Builders for the nftables table that keeps loopback servers private. No I/O.

nftables can read the owner of a socket only from a packet that the socket sends. The table
therefore notes the client's user when it sends SYN, and decides when the server answers with
SYN-ACK. This needs no cgroup. In the syntax of nft(8), for IPv4:

    table inet mesos-py-loopback/AGENT {
        chain output {
            ip daddr 127.0.0.0/8 tcp flags SYN jump call
            ip saddr 127.0.0.0/8 tcp flags SYN-ACK jump answer
        }
        chain input {  # A server on all addresses is meant for everyone.
            ip daddr 127.0.0.0/8 tcp flags SYN socket wildcard 1 ct mark set ALLOWED
        }
        chain call {
            tcp sport . tcp dport @refused reject with tcp reset
            ct mark set meta skuid
            meta skuid TRUSTED ct mark set ALLOWED
        }
        chain answer {
            ct mark ALLOWED accept
            meta skuid . ct mark @same-user accept
            meta skuid . tcp sport @private add @refused { tcp dport . tcp sport timeout 3s }
            meta skuid . tcp sport @private reject with tcp reset
            meta skuid . tcp sport @outside accept
            meta skuid != @users accept
            reject with tcp reset
        }
    }

`reject` answers the sender of a packet, which in the chain `answer` is the server. The client hears
nothing, and sends SYN again after a second. If the server is known to be private, the chain `call`
then refuses the client. If the agent has not seen the server yet, the client keeps trying, because
the server may turn out to run outside the tasks.

A server that is flooded answers with SYN cookies, which have no owner. They reach the last rule.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from pyroute2.netlink import NLM_F_CREATE
from pyroute2.netlink.nfnetlink import nftsocket as nft
from pyroute2.nftables.expressions import genex

from agent.isolation.network import nftables as nf
from agent.loopback.servers import Server

# linux/netfilter.h and nf_tables.h
_INET, _IPV4, _IPV6 = 1, 2, 10
_META_SKUID, _META_NFPROTO = 10, 15
_CT_MARK: Final = 3
_SOCKET_WILDCARD: Final = 2
_JUMP: Final = -3
_TCP_RESET: Final = 1
_UID_TYPE, _MARK_TYPE = 24, 19
_SYN, _ACK = 0x02, 0x10
# Offsets in the TCP header.
_SOURCE_PORT, _DESTINATION_PORT, _FLAGS = 0, 2, 13
# Longer than a client waits before it repeats its SYN.
_REFUSED_MS: Final = 3000
_ADD: Final = 0
# No account has this user ID.
_ALLOWED: Final = b"\xff" * 4
# An empty chain, whose flushing shows that the table still exists.
_PROBE: Final = "probe"


class Table(NamedTuple):
    """The contents of the table.

    Attributes:
        users: The users whose loopback servers are private, unless they are listed in `outside`.
        private: The servers that are known to run in a task.
        outside: The servers of `users` that are known to run outside the tasks.
        trusted: The users who may connect to every server: root, and the caller of sudo.
    """

    users: frozenset[int]
    private: frozenset[Server]
    outside: frozenset[Server]
    trusted: frozenset[int]


def replace(name: str, table: Table) -> list[Any]:
    """Build the messages that create the table, in place of any with the same name."""
    made = [*nf.drop_table(name), nf.table_message(name, nft.NFT_MSG_NEWTABLE)]
    owners = table.users | {each.uid for each in table.private}
    servers = _UID_TYPE << 6 | nf.INET_SERVICE
    made += _set(name, "users", _UID_TYPE, 4, map(_uid, table.users))
    made += _set(name, "same-user", _UID_TYPE << 6 | _MARK_TYPE, 8, (2 * _uid(e) for e in owners))
    made += _set(name, "private", servers, 8, map(_key, table.private))
    made += _set(name, "outside", servers, 8, map(_key, table.outside))
    ports, filled_by_rules = (
        nf.INET_SERVICE << 6 | nf.INET_SERVICE,
        {"NFT_SET_TIMEOUT", "NFT_SET_EVAL"},
    )
    made += _set(name, "refused", ports, 8, (), flags=filled_by_rules, timeout=_REFUSED_MS)
    made += [nf.new_chain(name, each) for each in (_PROBE, "call", "answer")]
    made.append(nf.base_chain(name, "filter", "output", nf.OUTPUT, nf.FILTER))
    made.append(nf.base_chain(name, "filter", "input", nf.INPUT, nf.FILTER))
    for chain, listed in _rules(table.trusted).items():
        made += [nf.rule(name, chain, each) for each in listed]
    return _for_both_families(made)


def drop(name: str) -> list[Any]:
    """Build the messages that delete the table, if it exists."""
    return _for_both_families(nf.drop_table(name))


def probe(name: str) -> list[Any]:
    """Build messages that change nothing, and fail if the table does not exist."""
    return _for_both_families([nf.flush_chain(name, _PROBE)])


def _rules(trusted: Iterable[int]) -> dict[str, list[list[Any]]]:
    owner = genex("meta", {"dreg": nf.REG32_00, "key": _META_SKUID})
    mark = genex("ct", {"dreg": nf.REG32_01, "key": _CT_MARK})
    port = _port(_SOURCE_PORT, nf.REG32_01)
    # Both load the client's port and the server's port, from a SYN and from a SYN-ACK.
    ports_of_call = [_port(_SOURCE_PORT, nf.REG32_00), _port(_DESTINATION_PORT, nf.REG32_01)]
    ports_of_answer = [_port(_DESTINATION_PORT, nf.REG32_00), port]
    refuse_later = genex("dynset", {"set_name": "refused", "op": _ADD, "sreg_key": nf.REG32_00})
    wildcard = genex("socket", {"key": _SOCKET_WILDCARD, "dreg": nf.REG_1})
    accept, reject = _verdict(nf.ACCEPT), genex("reject", {"type": _TCP_RESET})
    is_private = [owner, port, _member("private")]
    calls, answers = (
        _handshakes(_SYN, to_loopback=True),
        _handshakes(_SYN | _ACK, to_loopback=False),
    )
    return {
        "output": [
            *([*each, _verdict(_JUMP, "call")] for each in calls),
            *([*each, _verdict(_JUMP, "answer")] for each in answers),
        ],
        "input": [
            [*each, wildcard, *nf.compare(nf.EQ, b"\1"), *_set_mark(_ALLOWED)] for each in calls
        ],
        "call": [
            [*ports_of_call, _member("refused"), reject],
            [owner, genex("ct", {"sreg": nf.REG32_00, "key": _CT_MARK})],
            *([owner, *nf.compare(nf.EQ, _uid(e)), *_set_mark(_ALLOWED)] for e in sorted(trusted)),
        ],
        "answer": [
            [
                genex("ct", {"dreg": nf.REG_1, "key": _CT_MARK}),
                *nf.compare(nf.EQ, _ALLOWED),
                accept,
            ],
            [owner, mark, _member("same-user"), accept],
            [*is_private, *ports_of_answer, refuse_later],
            [*is_private, reject],
            [owner, port, _member("outside"), accept],
            [owner, _member("users", flags={"NFT_LOOKUP_F_INV"}), accept],
            [reject],
        ],
    }


def _handshakes(flags: int, *, to_loopback: bool) -> list[list[Any]]:
    """Match a step of TCP's handshake to or from a loopback address, once for each IP version."""
    matches = []
    for family, source, destination, prefix in (
        (_IPV4, 12, 16, b"\x7f"),
        (_IPV6, 8, 24, socket.inet_pton(socket.AF_INET6, "::1")),
    ):
        matches.append(
            [
                genex("meta", {"dreg": nf.REG_1, "key": _META_NFPROTO}),
                *nf.compare(nf.EQ, bytes([family])),
                nf.payload(nf.NETWORK_HEADER, destination if to_loopback else source, len(prefix)),
                *nf.compare(nf.EQ, prefix),
                *nf.match_protocol("tcp"),
                nf.payload(nf.TRANSPORT_HEADER, _FLAGS, 1),
                *nf.masked(bytes([_SYN | _ACK])),
                *nf.compare(nf.EQ, bytes([flags])),
            ]
        )
    return matches


def _port(offset: int, register: int) -> Any:
    fields = {"base": nf.TRANSPORT_HEADER, "offset": offset, "len": 2}
    return genex("payload", {"dreg": register, **fields})


def _set_mark(value: bytes) -> list[Any]:
    return [nf.load(nf.REG_1, value), genex("ct", {"sreg": nf.REG_1, "key": _CT_MARK})]


def _member(name: str, **options: Any) -> Any:
    return genex("lookup", {"set": name, "sreg": nf.REG32_00, **options})


def _verdict(code: int, chain: str = "") -> Any:
    return genex("immediate", {"dreg": nf.REG_VERDICT, "data": nf.verdict(code, chain)})


def _set(
    table: str, name: str, key_type: int, key_len: int, keys: Iterable[bytes], **options: Any
) -> list[Any]:
    fields = {"table": table, "name": name, "key_type": key_type, "key_len": key_len, "id": 1}
    elements = [{"attrs": [("NFTA_SET_ELEM_KEY", nf.value_of(each))]} for each in keys]
    return [
        nf.message(nft.nft_set_msg, nft.NFT_MSG_NEWSET, NLM_F_CREATE, **fields, **options),
        *nf.element_messages(table, name, nft.NFT_MSG_NEWSETELEM, NLM_F_CREATE, elements),
    ]


def _uid(uid: int) -> bytes:
    return struct.pack("=I", uid)


def _key(server: Server) -> bytes:
    return _uid(server.uid) + struct.pack("!H2x", server.port)


def _for_both_families(messages: list[Any]) -> list[Any]:
    for each in messages:
        each["nfgen_family"] = _INET
    return messages
