"""The TLS layer of the built-in HTTP/2 server, driven by an in-memory client."""

import asyncio
import random
import ssl
from unittest.mock import Mock

import pytest

from master.api.http2 import tls
from master.api.runtime.fair_queue import FairQueue
from mesos_py.security.authority import Authority
from tests.kit.local import LIMIT_S


class Wire(asyncio.Transport):
    def __init__(self):
        self.sent = ssl.MemoryBIO()
        self.ended, self.written = asyncio.Event(), asyncio.Event()
        self.reading = True

    def write(self, data):
        self.sent.write(data)
        self.written.set()

    def close(self):
        self.ended.set()

    @property
    def closed(self):
        return self.ended.is_set()

    abort = close

    def is_closing(self):
        return self.closed

    def is_reading(self):
        return self.reading

    def pause_reading(self):
        self.reading = False

    def resume_reading(self):
        self.reading = True

    def get_extra_info(self, name, default=None):
        return ("127.0.0.1", 9) if name == "peername" else default


class Session(asyncio.Protocol):
    """A client, the layer, and the protocol on top of it."""

    def __init__(self, directory, *, certificate=True):
        def context(protocol, name):
            made = ssl.SSLContext(protocol)
            made.verify_mode = ssl.CERT_REQUIRED
            made.load_verify_locations(directory / "admin/ca.pem")
            if name:
                made.load_cert_chain(directory / name / "cert.pem", directory / name / "key.pem")
            return made

        self.wire, self.outgoing = Wire(), ssl.MemoryBIO()
        self.received, self.rejections, self.transport = b"", [], None
        self.client = context(ssl.PROTOCOL_TLS_CLIENT, certificate and "admin").wrap_bio(
            self.wire.sent, self.outgoing, server_hostname="127.0.0.1"
        )
        self.has_data = asyncio.Event()
        self.fair_queue = FairQueue(60)
        self.handshakes = tls.Handshakes(self.fair_queue, lambda *why: self.rejections.append(why))
        self.layer = tls.TlsLayer(context(ssl.PROTOCOL_TLS_SERVER, "master"), self, self.handshakes)
        self.layer.connection_made(self.wire)

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.received += data
        self.has_data.set()

    def deliver(self):
        self.layer.data_received(self.outgoing.read())

    def handshake(self):
        """Run the handshake, except that the client's last message is not delivered yet."""
        with pytest.raises(ssl.SSLWantReadError):
            self.client.do_handshake()
        self.deliver()
        self.client.do_handshake()
        return self


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return Authority.create(tmp_path_factory.mktemp("tls") / "security", ["127.0.0.1"]).directory


@pytest.mark.parametrize("seed", range(10))
async def test_tls_data_arrives_whole_however_tcp_splits_it(directory, seed):
    rng, session = random.Random(seed), Session(directory).handshake()
    messages = [rng.randbytes(rng.choice([1, 90, 16_384, 16_385, 70_000])) for _ in range(12)]
    for message in messages:
        session.client.write(message)
    while session.outgoing.pending:
        session.layer.data_received(session.outgoing.read(rng.choice([1, 5, 700, 200_000])))
    assert session.received == b"".join(messages)
    assert not session.wire.closed


async def test_tls_client_reads_the_response_and_a_clean_close(directory):
    session = Session(directory).handshake()
    session.deliver()
    assert session.transport.get_extra_info("ssl_object").getpeercert()
    session.transport.write(b"response")
    session.transport.close()
    assert (session.client.read(), session.client.read()) == (b"response", b"")
    assert session.wire.closed


@pytest.mark.parametrize("last", [b"", b"last"])
async def test_close_notify_closes_the_connection_after_the_data(directory, last):
    session = Session(directory).handshake()
    session.deliver()
    if last:
        session.client.write(last)
    with pytest.raises(ssl.SSLWantReadError):
        session.client.unwrap()
    session.deliver()
    assert (session.received, session.wire.closed) == (last, True)


async def test_corrupt_tls_record_is_not_delivered(directory):
    session = Session(directory).handshake()
    session.client.write(b"first")
    session.client.write(b"second")
    data = bytearray(session.outgoing.read())
    data[-1] ^= 1
    session.layer.data_received(bytes(data))
    assert (session.received, session.wire.closed) == (b"first", True)


async def test_a_client_without_a_required_certificate_is_rejected(directory):
    session = Session(directory, certificate=False).handshake()
    session.client.write(b"request")
    session.deliver()
    [(peer, reason)] = session.rejections
    assert peer == "127.0.0.1:9"
    assert "certificate" in reason
    assert (session.transport, session.received, session.wire.closed) == (None, b"", True)


async def test_client_that_never_starts_the_tls_handshake_is_disconnected(directory, monkeypatch):
    monkeypatch.setattr(tls, "HANDSHAKE_TIMEOUT_S", 0)
    session = Session(directory)
    async with asyncio.timeout(LIMIT_S):
        await session.wire.ended.wait()
    assert session.wire.closed
    assert (session.transport, session.rejections) == (None, [])


async def test_large_tls_response_arrives_whole(directory):
    session, response = Session(directory).handshake(), random.Random(1).randbytes(100_000)
    session.deliver()
    session.transport.write(response)
    assert b"".join(session.client.read(16_384) for _ in range(7)) == response
    assert not session.handshakes.timeouts


async def test_tls_handshake_waits_for_a_busy_master_without_timing_out(directory):
    session = Session(directory)
    session.fair_queue.queue(lambda: None)
    with pytest.raises(ssl.SSLWantReadError):
        session.client.do_handshake()
    session.layer.data_received(session.outgoing.read(10))
    session.deliver()
    assert (session.wire.sent.pending, session.wire.reading) == (0, True)
    session.handshakes.timeouts[session.layer].cancel()
    session.layer._timed_out()
    async with asyncio.timeout(LIMIT_S):
        await session.wire.written.wait()
    session.client.do_handshake()
    session.client.write(b"request")
    session.deliver()
    async with asyncio.timeout(LIMIT_S):
        await session.has_data.wait()
    assert (session.received, session.wire.reading) == (b"request", True)
    assert not session.wire.closed


def begin_last_step(session, size=-1):
    """Deliver the client's last handshake message, and begin the step without running it."""
    session.handshakes.schedule = Mock()
    session.layer.data_received(session.outgoing.read(size))
    del session.handshakes.schedule
    assert session.layer.begin_step()


@pytest.mark.parametrize("first_bytes", [10, -1])
async def test_input_during_a_handshake_step_is_limited_and_delivered_later(directory, first_bytes):
    session, request = Session(directory).handshake(), random.Random(1).randbytes(20_000)
    begin_last_step(session, first_bytes)
    session.client.write(request)
    session.deliver()
    assert not session.wire.reading
    session.layer.run_step()
    session.layer.finish_step()
    assert (session.received, session.wire.reading) == (request, True)


@pytest.mark.parametrize(("certificate", "rejections"), [(True, 0), (False, 1)])
async def test_client_that_leaves_during_a_handshake_step_is_not_connected(
    directory, certificate, rejections
):
    session = Session(directory, certificate=certificate).handshake()
    begin_last_step(session)
    session.wire.close()
    session.layer.connection_lost(None)
    session.layer.run_step()
    session.layer.finish_step()
    assert (session.transport, session.handshakes.timeouts) == (None, {})
    assert len(session.rejections) == rejections


async def test_busy_master_rejects_a_client_without_a_certificate(directory):
    session = Session(directory, certificate=False).handshake()
    session.fair_queue.queue(lambda: None)
    session.client.write(b"request")
    session.deliver()
    async with asyncio.timeout(LIMIT_S):
        await session.wire.ended.wait()
    assert (session.transport, session.received, len(session.rejections)) == (None, b"", 1)


async def test_shutdown_drops_queued_tls_handshake_steps(directory):
    session = Session(directory).handshake()
    session.fair_queue.queue(lambda: None)
    session.deliver()
    session.handshakes.abort_all()
    assert not session.layer.begin_step()


async def test_shutdown_aborts_unfinished_tls_handshakes(directory):
    session = Session(directory).handshake()
    session.handshakes.abort_all()
    assert session.wire.closed
