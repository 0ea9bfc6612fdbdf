"""Keep one broken TLS connection from closing the other connections of its thread.

OpenSSL has one error queue for each thread. When a write fails because the peer has gone, Python
leaves that error in the queue (CPython issue 148594). The next read that would block then raises
it, even on a healthy connection. Dask serves all of a process's connections in one thread, so a
lost worker could disconnect the client.
"""

import contextlib
import ssl
from typing import Any, Final

_SPARE_CONTEXT: Final = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


class TidySocket(ssl.SSLSocket):
    """A TLS socket that leaves no error of its own in OpenSSL's queue."""

    def do_handshake(self, block: bool = False) -> None:
        try:
            super().do_handshake(block)
        finally:
            # A server's handshake succeeds even if it could not write the session tickets.
            _clear_errors()

    def read(self, *args: Any, **kwargs: Any) -> Any:
        try:
            return super().read(*args, **kwargs)
        except OSError as error:
            _clear_after(error)
            raise

    def send(self, *args: Any, **kwargs: Any) -> int:
        try:
            return super().send(*args, **kwargs)
        except OSError as error:
            _clear_after(error)
            raise


def _clear_after(error: OSError) -> None:
    # An SSLError, such as "would block", is frequent and has emptied the queue already.
    if not isinstance(error, ssl.SSLError):
        _clear_errors()


def _clear_errors() -> None:
    # Python has no function for this, but it empties the queue whenever it raises an SSLError.
    with contextlib.suppress(ssl.SSLError):
        _SPARE_CONTEXT.set_ciphers("none")


def install() -> None:
    """Use `TidySocket` in this process. Dask creates its TLS contexts itself."""
    if ssl.SSLContext.sslsocket_class is ssl.SSLSocket:
        ssl.SSLContext.sslsocket_class = TidySocket
