"""Shared gRPC code: protocol versions, channel options, port binding and error mapping."""

from __future__ import annotations

import asyncio
import errno
import json
import re
import socket
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn, cast

import grpc
import grpc.aio

from mesos_py import errors
from mesos_py.base.address import Address, parse_address
from mesos_py.security import own_account
from mesos_py.security.tls import tls_errors
from mesos_py.transport.checked_channel import CheckedChannel
from mesos_py.transport.outbox import Outbox
from mesos_py.transport.wire_errors import TLS_REJECTED, decode_error, parts_of
from mesos_py.version import VERSION

if TYPE_CHECKING:
    from mesos_py.security.identity import Identity
    from mesos_py.security.tls.server import ServerTls

Options = list[tuple[str, Any]]

# --- versions ---------------------------------------------------------------

PROTOCOL_VERSION: Final = 1
OLDEST_PROTOCOL_VERSION: Final = 1


def negotiate(peer_version: int) -> int:
    """Return the protocol version to use with a peer. An unset version (0) means 1.

    Raises UnsupportedProtocol if the peer's version is too old or too new.
    """
    version = peer_version or 1
    if OLDEST_PROTOCOL_VERSION <= version <= PROTOCOL_VERSION:
        return version
    supported = (
        str(PROTOCOL_VERSION)
        if OLDEST_PROTOCOL_VERSION == PROTOCOL_VERSION
        else f"{OLDEST_PROTOCOL_VERSION} to {PROTOCOL_VERSION}"
    )
    older = "the peer" if version < OLDEST_PROTOCOL_VERSION else "this side"
    raise errors.UnsupportedProtocol(
        f"the peer speaks protocol version {version}, mesos-py {VERSION} here speaks {supported}: "
        f"update {older}",
        peer_version=version,
        oldest=OLDEST_PROTOCOL_VERSION,
        newest=PROTOCOL_VERSION,
    )


# --- connections ---------------------------------------------------------------------------------


@dataclass(frozen=True)
class LinkTimeouts:
    """Connection, heartbeat and reconnect settings. Durations are in seconds."""

    # Timeout for connecting and receiving the first response.
    connect_s: float = 10.0
    # Mesos DEFAULT_HEARTBEAT_INTERVAL, sent to schedulers in SUBSCRIBED.
    heartbeat_s: float = 15.0
    # A scheduler that missed this many heartbeats in a row reconnects.
    missed_heartbeats: int = 3
    # Mesos: --agent_ping_timeout and --max_agent_ping_timeouts.
    agent_ping_s: float = 15.0
    max_agent_ping_timeouts: int = 5
    # Backoff between attempts.
    backoff_first_s: float = 0.1
    backoff_cap_s: float = 5.0
    # Time that streams get to finish when a server shuts down.
    grace_s: float = 1.0

    @property
    def agent_silence_s(self) -> float:
        """The time without a response after which an agent is marked unreachable."""
        return self.agent_ping_s * self.max_agent_ping_timeouts


LINK_TIMEOUTS: Final = LinkTimeouts()

KEEPALIVE_S: Final = 10
MAX_MESSAGE_BYTES: Final = 32 * 1024 * 1024
MAX_PENDING_STREAMS: Final = 100_000

_COMMON_OPTIONS: Final[Options] = [
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    # TCP alone takes minutes to detect a dead machine.
    ("grpc.keepalive_time_ms", KEEPALIVE_S * 1000),
    ("grpc.keepalive_timeout_ms", KEEPALIVE_S * 1000),
    # gRPC uses the longer of the two timeouts, and this one defaults to a minute.
    ("grpc.http2.ping_timeout_ms", KEEPALIVE_S * 1000),
    ("grpc.http2.max_pings_without_data", 0),
    # The flow-control window follows the measured bandwidth-delay product.
    ("grpc.http2.bdp_probe", 1),
]


def channel_options() -> Options:
    """Return the options for gRPC client channels."""
    return [
        *_COMMON_OPTIONS,
        ("grpc.keepalive_permit_without_calls", 1),
        # Disable the idle timeout, which would close a connection to a standby master after 30
        # minutes without calls.
        ("grpc.client_idle_timeout_ms", 2**31 - 1),
        ("grpc.primary_user_agent", f"mesos-py/{VERSION}"),
        # Cluster traffic must not go through $http_proxy.
        ("grpc.enable_http_proxy", 0),
        # Only the caller knows whether a call is safe to retry.
        ("grpc.enable_retries", 0),
        # gRPC's backoff grows to 120 s and is shared by all channels to an address. Keep it short
        # and private, so that election.Backoff controls reconnects.
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.max_reconnect_backoff_ms", 1000),
    ]


def server_options() -> Options:
    """Return the options for gRPC servers."""
    return [
        *_COMMON_OPTIONS,
        # Otherwise a second daemon on a used port starts and gets half the calls.
        ("grpc.so_reuseport", 0),
        # Do not disconnect clients with "too many pings".
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.max_ping_strikes", 0),
        ("grpc.http2.min_ping_interval_without_data_ms", 1000),
        # By default, gRPC starts rejecting at 1000 pending streams, which a large cluster exceeds
        # when all agents reconnect to a new leader.
        ("grpc.server.max_pending_requests", MAX_PENDING_STREAMS),
        ("grpc.server.max_pending_requests_hard_limit", MAX_PENDING_STREAMS),
    ]


def open_channel(
    target: Address | str, identity: Identity | None = None, *, loopback_only: bool = False
) -> grpc.aio.Channel:
    """Open a channel to an address or to a gRPC target such as "unix:/path".

    It uses TLS if `identity` does. Pass `identity.metadata()` with each call. Without TLS, calls
    fail if the address is another account's loopback port, or with `loopback_only`, if it is not on
    loopback at all.
    """
    tls = identity.tls() if identity is not None else None
    if tls is None:
        return _without_tls(grpc.aio.insecure_channel, target, loopback_only)
    return grpc.aio.secure_channel(str(target), tls.channel_credentials(), channel_options())


def open_blocking_channel(target: Address, identity: Identity) -> grpc.Channel:
    """Like `open_channel`, but for synchronous calls."""
    tls = identity.tls()
    if tls is None:
        return _without_tls(grpc.insecure_channel, target, False)
    return grpc.secure_channel(str(target), tls.channel_credentials(), channel_options())


def _without_tls[M](new_channel: Callable[..., M], target: Address | str, loopback_only: bool) -> M:
    check: Callable[[], None] | None = None
    if own_account.checks_listeners() and not str(target).startswith("unix:"):
        address = parse_address(target) if isinstance(target, str) else target
        if (ip := own_account.resolve(address)) is not None:
            target = Address(str(ip), address.port)
        if ip is not None and ip.is_loopback:
            check = partial(own_account.check_listener, ip, address.port)
        elif loopback_only:
            check = own_account.refuse_other_host
    channel = new_channel(str(target), options=channel_options())
    return channel if check is None else cast("M", CheckedChannel(channel, check))


def is_up(channel: grpc.aio.Channel) -> bool:
    """Return whether the channel has an established HTTP/2 connection."""
    return channel.get_state() is grpc.ChannelConnectivity.READY


def new_server(*interceptors: grpc.aio.ServerInterceptor) -> grpc.aio.Server:
    """Create an unbound gRPC server with `server_options`."""
    return grpc.aio.server(interceptors=interceptors, options=server_options())


def bind(server: grpc.aio.Server, ip: str, port: int, tls: ServerTls | None = None) -> int:
    """Bind `server` and return the port. Port 0 picks a free one.

    Raises PortInUse, or InvalidValue for a non-local address or a privileged port.
    """
    where = f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"
    try:
        if tls is None:
            bound = server.add_insecure_port(where)
        else:
            bound = server.add_secure_port(where, tls.grpc_credentials())
    except RuntimeError as error:
        raise bind_error(ip, port) from error
    if bound == 0:  # grpcio before 1.60 returns 0 instead of raising
        raise bind_error(ip, port)
    return bound


def bind_error(ip: str, port: int) -> errors.MesosPyError:
    """Return an error that explains why the port could not be bound."""
    # gRPC hides the errno, so retry with a plain socket.
    try:
        family = socket.AF_INET6 if ":" in ip else socket.AF_INET
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((ip, port))
            probe.listen()
    except OSError as error:
        if error.errno == errno.EACCES:
            return errors.InvalidValue("port", port, f"no permission to bind it on {ip}")
        if error.errno == errno.EADDRNOTAVAIL:
            return errors.HostNotReady("ip", ip, "cannot be bound: no interface has this address")
        if error.errno != errno.EADDRINUSE:
            return errors.InvalidValue("ip", ip, f"cannot be bound: {error.strerror or error}")
    return errors.PortInUse(f"port {port} on {ip} is in use by another process", ip=ip, port=port)


# --- errors on the wire -----------------------------------------------------

# The most specific class wins. Classes can share a code because ERROR_KEY carries the exact type.
STATUS_OF: Final[dict[type[errors.MesosPyError], grpc.StatusCode]] = {
    errors.InvalidValue: grpc.StatusCode.INVALID_ARGUMENT,
    errors.NotFound: grpc.StatusCode.NOT_FOUND,
    errors.Conflict: grpc.StatusCode.ABORTED,
    errors.AlreadyExists: grpc.StatusCode.ALREADY_EXISTS,
    errors.InsufficientResources: grpc.StatusCode.RESOURCE_EXHAUSTED,
    errors.Refused: grpc.StatusCode.FAILED_PRECONDITION,
    errors.Unauthenticated: grpc.StatusCode.UNAUTHENTICATED,
    errors.Forbidden: grpc.StatusCode.PERMISSION_DENIED,
    errors.UnsupportedProtocol: grpc.StatusCode.UNIMPLEMENTED,
    errors.Superseded: grpc.StatusCode.FAILED_PRECONDITION,
    errors.NotLeader: grpc.StatusCode.FAILED_PRECONDITION,
    errors.Unavailable: grpc.StatusCode.UNAVAILABLE,
    errors.TooLarge: grpc.StatusCode.RESOURCE_EXHAUSTED,
    errors.PortInUse: grpc.StatusCode.ALREADY_EXISTS,
    errors.InternalError: grpc.StatusCode.INTERNAL,
    errors.MesosPyError: grpc.StatusCode.UNKNOWN,
}

ERROR_KEY: Final = "mesos-py-error-bin"
LEADER_KEY: Final = "leader"

# gRPC replaces a status whose trailing metadata exceeds 8 KiB. These limits are in UTF-8 bytes;
# escaping and base64 can expand them sixfold.
_MAX_DETAILS: Final = 1000
_MAX_FIELD: Final = 150

WRITE_FAILED: Final = "Internal error from Core"
_NOT_GRPC: Final = re.compile(r"parsing HTTP/2|http1\.x|ALPN|NO_APPLICATION_PROTOCOL")
_CLOSED_EARLY: Final = re.compile(
    r"Socket closed|reset by peer|Broken pipe|Handshake (read|write) failed"
)
_STATUS_POLL_S: Final = 0.005
_STATUS_POLLS: Final = 40


class Status(NamedTuple):
    """The final status of a gRPC call."""

    code: grpc.StatusCode
    details: str
    metadata: tuple[tuple[str, str | bytes], ...]


def status_code(error: BaseException) -> grpc.StatusCode:
    """Return the gRPC status code for `error`, or INTERNAL if it is not a MesosPyError."""
    for cls in type(error).__mro__:
        if cls in STATUS_OF:
            return STATUS_OF[cls]
    return grpc.StatusCode.INTERNAL


def to_status(error: BaseException) -> Status:
    """Convert an exception to a gRPC status.

    For unexpected exceptions only the type is sent, because the message may be sensitive.
    """
    if not isinstance(error, errors.MesosPyError):
        return Status(
            status_code(error), f"internal error: {type(error).__name__}; see the log", ()
        )
    parts = {name: _part(getattr(error, name)) for name in parts_of(type(error))}
    encoded = json.dumps({"code": error.code, "parts": parts}, ensure_ascii=False).encode()
    metadata: list[tuple[str, str | bytes]] = [(ERROR_KEY, encoded)]
    if isinstance(error, errors.NotLeader):
        metadata.append((LEADER_KEY, error.leader or ""))
    return Status(status_code(error), _truncate(error.message, _MAX_DETAILS), tuple(metadata))


async def abort(context: grpc.aio.ServicerContext[Any, Any], error: BaseException) -> NoReturn:
    """Fail the current gRPC call with the status for `error`. Never returns."""
    code, details, metadata = to_status(error)
    await context.abort(code, details, metadata)
    raise AssertionError("abort() of gRPC returned")


def from_rpc_error(error: grpc.aio.AioRpcError, peer: str | Address) -> errors.MesosPyError:
    """Convert a failed gRPC call to a MesosPyError.

    Rebuilds the original exception if a mesos-py peer sent one, and otherwise maps the status code.
    Use it as `raise from_rpc_error(error, peer) from error`.
    """
    # iter(): in older grpcio versions, Metadata.keys() yields pairs, which breaks dict().
    metadata = dict(iter(error.trailing_metadata() or ()))
    code, details = error.code(), error.details() or ""
    if code is grpc.StatusCode.FAILED_PRECONDITION and LEADER_KEY in metadata:
        return errors.NotLeader(_leader(metadata[LEADER_KEY]))
    encoded = metadata.get(ERROR_KEY)
    if isinstance(encoded, bytes):
        decoded = decode_error(encoded, details)
        if decoded is not None:
            return decoded
    return _error_from_code(code, details, str(peer))


def messages[M](call: grpc.aio.StreamStreamCall[Any, M], peer: str | Address) -> AsyncIterator[M]:
    """Iterate over the messages of `call`, raising MesosPyError if the stream fails.

    Call this before the first write, so that a failed write cannot hide the peer's status.
    """
    return _messages(call, peer, PeerStatus(call))


async def _messages[M](
    call: grpc.aio.StreamStreamCall[Any, M], peer: str | Address, peer_status: PeerStatus
) -> AsyncIterator[M]:
    try:
        # call.read() drops buffered messages once the status has arrived, including an ERROR event
        # that explains why the stream ended.
        async for message in call:
            yield message
    except grpc.aio.AioRpcError as error:
        status = await peer_status.wait() if error.details() == WRITE_FAILED else None
        if status is not None and status.code() is grpc.StatusCode.OK:
            return
        raise from_rpc_error(status or error, peer) from error
    except asyncio.CancelledError as error:
        # grpc.aio also raises this when it cancels the call itself. Propagating that would end the
        # task silently.
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        raise errors.Unavailable(f"the connection to {peer} was lost", address=str(peer)) from error


class PeerStatus:
    """A watcher that captures the status with which the peer ended a call.

    If the peer ends a call during a write, grpc.aio records both the write failure and the peer's
    status, which may be a redirect. They arrive in either order and overwrite each other.
    """

    def __init__(self, call: grpc.aio.StreamStreamCall[Any, Any]) -> None:
        self._call = call
        self._status: grpc.aio.AioRpcError | None = None
        # The callback fires only for the first status; the second must be polled.
        call.add_done_callback(self._capture)

    async def wait(self) -> grpc.aio.AioRpcError | None:
        """Poll briefly for the peer's status. Return None if it does not arrive."""
        for _ in range(_STATUS_POLLS):
            self._capture()
            if self._status is not None:
                break
            await asyncio.sleep(_STATUS_POLL_S)
        return self._status

    def _capture(self, _call: object = None) -> None:
        call = self._call
        details = _result_now(call.details())
        if self._status is None and details != WRITE_FAILED:
            self._status = grpc.aio.AioRpcError(
                _result_now(call.code()),
                _result_now(call.initial_metadata()),
                _result_now(call.trailing_metadata()),
                details,
            )


def _result_now[M](coroutine: Coroutine[Any, Any, M]) -> M:
    """Get the result of a ready coroutine without yielding, before the status can change."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast("M", stop.value)
    coroutine.close()
    raise RuntimeError("the status of a finished call is unavailable")


async def write[M](call: grpc.aio.StreamStreamCall[M, Any], message: M) -> bool:
    """Write to a stream, respecting flow control.

    Returns False if the call has ended; `messages` reports the cause.
    """
    try:
        await call.write(message)
    # grpc.aio raises either of the last two for a call that has already ended.
    except grpc.aio.AioRpcError, grpc.aio.UsageError, asyncio.InvalidStateError:
        return False
    return True


def _error_from_code(code: grpc.StatusCode, details: str, peer: str) -> errors.MesosPyError:
    message = _truncate(details, _MAX_DETAILS) or "no reason given"
    match code:
        case grpc.StatusCode.UNAVAILABLE if _NOT_GRPC.search(message):
            return errors.Unavailable(
                f"cannot reach {peer}: it does not speak gRPC; if this is the HTTP port "
                "(--http-port), use the gRPC port instead (--port, 5060 by default on a master)",
                address=peer,
            )
        case grpc.StatusCode.UNAVAILABLE:
            return errors.Unavailable(
                f"cannot reach {peer}: {_connect_failure(message)}", address=peer
            )
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            return errors.Unavailable(f"{peer} did not respond in time", address=peer)
        case grpc.StatusCode.CANCELLED:
            return errors.Unavailable(f"the connection to {peer} was lost: {message}", address=peer)
        # WRITE_FAILED is generated locally and not by the peer; see `PeerStatus`.
        case grpc.StatusCode.INTERNAL if "RST_STREAM" in message or message == WRITE_FAILED:
            return errors.Unavailable(f"the connection to {peer} was lost: {message}", address=peer)
        case grpc.StatusCode.RESOURCE_EXHAUSTED:
            return errors.TooLarge(f"{peer}: {message}", address=peer, limit=MAX_MESSAGE_BYTES)
        case grpc.StatusCode.UNIMPLEMENTED:
            return errors.UnsupportedProtocol(f"{peer} does not support this call: {message}")
        case grpc.StatusCode.INTERNAL | grpc.StatusCode.UNKNOWN | grpc.StatusCode.DATA_LOSS:
            return errors.InternalError(f"{peer} failed: {message}", address=peer)
        case _:
            return errors.Refused(f"{peer} refused ({code.name}): {message}", address=peer)


def _connect_failure(message: str) -> str:
    if (reason := tls_errors.explain(message)) is not None:
        return reason
    if "TSI_DATA_CORRUPTED" in message:
        # With TLS 1.3, the server's rejection arrives as an alert after the handshake. grpcio drops
        # the alert's text and reports corrupted data.
        return TLS_REJECTED
    if message.startswith("failed to connect") and _CLOSED_EARLY.search(message):
        # gRPC servers give no reason when they reject a handshake.
        return (
            "it closed the connection; if it uses TLS, a valid client certificate may be required "
            "(see MESOS_PY_IDENTITY), and otherwise TLS must be off. A Unix login applies only to "
            "the address that `mesos-py login` prints"
        )
    # gRPC nests its messages, with the OS error last.
    reason = message.rsplit("Failed to connect to remote host: ", 1)[-1]
    # Older grpcio versions add the system call and errno.
    return re.sub(r"^connect: (.*) \(\d+\)$", r"\1", reason)


def _part(value: object) -> object:
    if value is None or isinstance(value, (bool, int, float)):
        return value
    return _truncate(str(value), _MAX_FIELD)


def _truncate(text: str, limit: int) -> str:
    """Truncate `text` to at most `limit` bytes of valid UTF-8."""
    encoded = text.encode("utf-8", "replace")
    if len(encoded) > limit:
        return encoded[: limit - 3].decode("utf-8", "ignore") + "…"
    return encoded.decode("utf-8")


def _leader(value: str | bytes) -> str | None:
    try:
        return str(parse_address(value if isinstance(value, str) else value.decode(), "leader"))
    except errors.InvalidValue, UnicodeDecodeError:
        return None


__all__ = [
    "ERROR_KEY",
    "KEEPALIVE_S",
    "LEADER_KEY",
    "LINK_TIMEOUTS",
    "MAX_MESSAGE_BYTES",
    "OLDEST_PROTOCOL_VERSION",
    "PROTOCOL_VERSION",
    "STATUS_OF",
    "TLS_REJECTED",
    "LinkTimeouts",
    "Outbox",
    "Status",
    "abort",
    "bind",
    "bind_error",
    "channel_options",
    "from_rpc_error",
    "is_up",
    "messages",
    "negotiate",
    "new_server",
    "open_blocking_channel",
    "open_channel",
    "server_options",
    "status_code",
    "to_status",
    "write",
]
