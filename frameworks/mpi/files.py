"""The HTTP server from which agents fetch a job's --file arguments.

There is no authentication, so each file gets an unguessable URL.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import threading
from collections.abc import Mapping, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

from mesos_py import CommandInfo, InvalidValue, uri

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


class FileServer:
    """An HTTP file server that runs on a background thread between `start` and `close`."""

    def __init__(self, paths: Sequence[Path]) -> None:
        self._paths = {f"/{secrets.token_urlsafe(16)}/{n}": path for n, path in enumerate(paths)}
        self._server: _Server | None = None
        self._thread: threading.Thread | None = None

    def start(self, address: str) -> list[CommandInfo.URI]:
        """Start the server if there are files, and return fetcher URIs that use `address`."""
        if not self._paths:
            return []
        if self._server is None:
            self._server = _Server(self._paths)
            self._thread = threading.Thread(
                target=self._server.serve_forever, args=(_POLL_INTERVAL_S,), daemon=True
            )
            self._thread.start()
        port = self._server.server_address[1]
        return [
            uri(
                f"http://{address}:{port}{url_path}",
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

    def __init__(self, paths: Mapping[str, Path]) -> None:
        self.paths = paths
        super().__init__(("", 0), _Handler)

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore client disconnects; the agent reports failed fetches."""


class _Handler(BaseHTTPRequestHandler):
    timeout = _CLIENT_TIMEOUT_S

    def do_GET(self) -> None:
        assert isinstance(self.server, _Server)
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
