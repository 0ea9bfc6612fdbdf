"""Serve the console's page and its bundled script and style sheet."""

from __future__ import annotations

import functools
import hashlib
from importlib import resources
from typing import Final

from aiohttp import web

from mesos_py.errors import shown
from mesos_py.http.error_responses import HttpRefusal

_TYPES: Final = {
    "index.html": "text/html; charset=utf-8",
    "app.js": "text/javascript; charset=utf-8",
    "terminal.js": "text/javascript; charset=utf-8",
    "app.css": "text/css; charset=utf-8",
    "icon.svg": "image/svg+xml",
    "licenses.txt": "text/plain; charset=utf-8",
}
# Only bundled code runs, so cluster data could not execute even if it reached the page as markup.
# Connections to other origins are how the page finds a new leader.
HEADERS: Final = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        "connect-src 'self' http: https:; base-uri 'none'; form-action 'none'; "
        "frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}


@functools.cache
def _load(name: str) -> tuple[bytes, str]:
    data = resources.files("master.console").joinpath("static", name).read_bytes()
    return data, f'"{hashlib.sha256(data).hexdigest()[:32]}"'


def serve(request: web.Request, name: str) -> web.Response:
    """Return a file of the console. Raises HttpRefusal for any other name."""
    if name not in _TYPES:
        raise HttpRefusal(404, f"path: {shown(request.path)}: not found")
    data, tag = _load(name)
    headers = {**HEADERS, "Cache-Control": "no-cache", "ETag": tag}
    if request.headers.get("If-None-Match") == tag:
        return web.Response(status=304, headers=headers)
    return web.Response(body=data, headers={**headers, "Content-Type": _TYPES[name]})
