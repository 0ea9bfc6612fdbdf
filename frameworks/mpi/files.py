"""The HTTP server from which agents fetch a job's --file arguments.

On an unsecured cluster, agents fetch each file from an unguessable URL. Listings show URIs, so on a
secure cluster the task downloads the files itself, over TLS and with a token from a secret.
"""

from __future__ import annotations

import contextlib
import hmac
import json
import os
import secrets
import shlex
import shutil
import ssl
import tempfile
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

from frameworks.mpi import download
from mesos_py import CommandInfo, InvalidValue, uri
from mesos_py.base.address import is_loopback
from mesos_py.pools.job_certificate import JobCertificate
from mesos_py.security.tokens import new_token

# Socket timeout for stalled clients.
_CLIENT_TIMEOUT_S: Final = 60.0
_POLL_INTERVAL_S: Final = 0.1


def validate_paths(paths: Sequence[str]) -> list[Path]:
    """Return absolute paths, or raise InvalidValue for an unreadable file or a duplicate name."""
    names = set()
    found = []
    for text in paths:
        path = Path(text)
        if not path.is_file():
            raise InvalidValue("--file", text, "does not exist or is not a file")
        if not os.access(path, os.R_OK):
            raise InvalidValue("--file", text, "cannot be read")
        if path.name in names:
            raise InvalidValue("--file", text, f"duplicates the file name {path.name}")
        names.add(path.name)
        found.append(path.absolute())
    return found


@dataclass(frozen=True, slots=True)
class Delivery:
    """How a task gets the files: URIs, or shell commands to run first and their secrets."""

    uris: Sequence[CommandInfo.URI] = ()
    script: str = ""
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)


class FileServer:
    """An HTTP file server that runs on a background thread between `start` and `close`."""

    def __init__(self, paths: Sequence[Path], *, secure: bool = False) -> None:
        self._secure = secure
        self._paths = {f"/{secrets.token_urlsafe(16)}/{n}": path for n, path in enumerate(paths)}
        self._server: _Server | None = None
        self._thread: threading.Thread | None = None

    def start(self, address: str) -> Delivery:
        """Start the server if there are files, and return how tasks get them from `address`."""
        if not self._paths:
            return Delivery()
        tls = JobCertificate.create(address) if self._secure else None
        self._server = server = _Server(address if is_loopback(address) else "", self._paths, tls)
        self._thread = threading.Thread(
            target=server.serve_forever, args=(_POLL_INTERVAL_S,), daemon=True
        )
        self._thread.start()
        where = f"{address}:{server.server_address[1]}"
        if tls is None:
            return Delivery(uris=self._uris(where))
        files = [
            (url_path, path.name, 0o755 if os.access(path, os.X_OK) else 0o644)
            for url_path, path in self._paths.items()
        ]
        job = {"server": where, "ca": tls.ca, "authorization": server.authorization, "files": files}
        source = shlex.quote(Path(download.__file__).read_text())
        script = f"python3 -I -S -c {source} || exit\nunset {download.VARIABLE}\n"
        return Delivery(script=script, secrets={download.VARIABLE: json.dumps(job)})

    def _uris(self, where: str) -> list[CommandInfo.URI]:
        return [
            uri(
                f"http://{where}{url_path}",
                executable=os.access(path, os.X_OK),
                extract=False,
                output_file=path.name,
            )
            for url_path, path in self._paths.items()
        ]

    def close(self) -> None:
        """Stop the server. Idempotent."""
        if self._server is not None and self._thread is not None:
            self._server.shutdown()
            self._thread.join()
            self._server.server_close()
            self._server = None


class _Server(ThreadingHTTPServer):
    # All agents of a large job may connect at once.
    request_queue_size = 1024
    daemon_threads = True

    def __init__(self, ip: str, paths: Mapping[str, Path], tls: JobCertificate | None) -> None:
        self.paths = paths
        # The header value that clients must send, or "".
        self.authorization = "" if tls is None else f"Bearer {new_token()}"
        context = None if tls is None else _server_context(tls)
        super().__init__((ip, 0), _Handler)
        if context is not None:
            # Handshakes run on the handlers' threads, so a stalled client blocks no other.
            self.socket = context.wrap_socket(
                self.socket, server_side=True, do_handshake_on_connect=False
            )

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore client disconnects; the agent reports failed fetches."""


def _server_context(tls: JobCertificate) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    # `ssl` loads keys only from files.
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(tls.cert + tls.key)
        file.flush()
        context.load_cert_chain(file.name)
    return context


class _Handler(BaseHTTPRequestHandler):
    timeout = _CLIENT_TIMEOUT_S

    def do_GET(self) -> None:
        assert isinstance(self.server, _Server)
        given = self.headers.get("Authorization", "").encode()
        wanted = self.server.authorization.encode()
        if wanted and not hmac.compare_digest(given, wanted):
            self.send_error(403)
            return
        path = self.server.paths.get(self.path)
        if path is None:
            self.send_error(404)
            return
        try:
            with path.open("rb") as file:
                self.send_response(200)
                self.send_header("Content-Type", "application/octet-stream")
                self.send_header("Content-Length", str(os.fstat(file.fileno()).st_size))
                self.end_headers()
                with contextlib.suppress(ConnectionError, TimeoutError):
                    shutil.copyfileobj(file, self.wfile)
        except OSError as error:
            self.send_error(500, error.strerror)

    def log_message(self, format: str, *args: object) -> None:
        """Suppress the access log, which would mix with the job's output."""
