"""The `srvr` probe of ZooKeeper servers."""

import asyncio
import socket
import ssl

import pytest

from mesos_py.election.zookeeper.members import State, parse_reply, probe_members
from mesos_py.election.zookeeper.url import parse_url
from tests.kit import pki


def reply(version, mode):
    return f"Zookeeper version: {version}-1f, built on 2024-12-29\nZxid: 0x0\nMode: {mode}\n"


@pytest.mark.parametrize(
    ("text", "state", "unsafe"),
    [
        (reply("3.8.0", "leader"), State.LEADER, True),
        (reply("3.9.3", "follower"), State.FOLLOWER, True),
        (reply("3.9.4", "follower"), State.FOLLOWER, False),
        (reply("3.10.0", "observer"), State.OBSERVER, False),
        (reply("3.8.0", "standalone"), State.STANDALONE, False),
        (reply("3.9.4", "read-only"), State.NO_QUORUM, False),
        ("This ZooKeeper instance is not currently serving requests\n", State.NO_QUORUM, False),
        ("srvr is not executed because it is not in the whitelist.\n", State.UNKNOWN, False),
        ("", State.CLOSED, False),
    ],
)
def test_reply_gives_the_state_and_whether_writes_can_be_lost(text, state, unsafe):
    member = parse_reply("z", text)
    assert (member.state, member.can_lose_writes) == (state, unsafe)


@pytest.mark.parametrize("listens", [False, True])
async def test_closed_or_silent_port_is_unreachable(listens):
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        if listens:
            port.listen()
        (member,) = await probe_members(parse_url(f"zk://127.0.0.1:{port.getsockname()[1]}/m"), 0.1)
    assert member.state is State.UNREACHABLE


@pytest.mark.parametrize(
    ("days", "trusted", "state"),
    [(5, True, State.LEADER), (-1, True, State.CERTIFICATE_EXPIRED), (5, False, State.TLS_FAILED)],
)
async def test_tls_probe_judges_the_intermediate_authority(tmp_path, days, trusted, state):
    root = pki.issue("root", ca=True)
    issuer = pki.issue("issuer", root if trusted else None, ca=True, days=days)
    served = pki.write_identity(tmp_path / "zk", [root], pki.issue("zk", issuer), issuer)
    client = pki.write_identity(tmp_path / "client", [root], pki.issue("client", root))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(served / "cert.pem", served / "key.pem")
    transports = []

    async def answer(reader, writer):
        transports.append(writer.transport)
        if await reader.readexactly(4) == b"srvr":
            writer.write(reply("3.9.4", "leader").encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0, ssl=context) as server:
        url = f"zk+tls://127.0.0.1:{server.sockets[0].getsockname()[1]}/m?identity={client}"
        (member,) = await probe_members(parse_url(url), 90)
        for each in transports:
            each.abort()
    expires_s = issuer.certificate.not_valid_after_utc.timestamp() if member.serves else None
    assert (member.state, member.expires_s) == (state, expires_s)
