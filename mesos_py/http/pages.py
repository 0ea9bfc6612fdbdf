"""JSON responses with support for ETags, gzip and JSONP."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from aiohttp import web

from mesos_py.errors import InvalidValue
from mesos_py.http.cache import SMALL_BYTES, Page
from mesos_py.http.json_models import text

JSON: Final = "application/json"
SCRIPT: Final = "text/javascript"

_MAX_CALLBACK: Final = 200
# Allow only function and member names, to prevent script injection.
_CALLBACK: Final = re.compile(r"[\w$.\[\]]*", re.ASCII)
# Stop browsers from guessing another content type.
_HEADERS: Final = {"X-Content-Type-Options": "nosniff"}


def callback_of(query: Mapping[str, str]) -> str | None:
    """Return the JSONP callback name from `?jsonp=`, if any. Raises InvalidValue."""
    name = query.get("jsonp")
    if name is None:
        return None
    if len(name) > _MAX_CALLBACK or not _CALLBACK.fullmatch(name):
        raise InvalidValue("jsonp", name, "must be the name of a function")
    return name


def json_answer(request: web.Request, shape: object) -> web.Response:
    """Build an uncached JSON or JSONP response. Raises InvalidValue for a bad callback name."""
    body = text(shape).encode()
    callback = callback_of(request.query)
    if callback is None:
        return web.Response(body=body, content_type=JSON, headers=_HEADERS)
    return _jsonp_response(callback, body)


async def answer(request: web.Request, page: Page) -> web.Response:
    """Serve a cached page, honoring If-None-Match, Accept-Encoding and `?jsonp=`.

    Raises InvalidValue for a bad callback name.
    """
    callback = callback_of(request.query)
    if callback is not None:
        return _jsonp_response(callback, page.body)
    headers = {**_HEADERS, "ETag": page.etag, "Vary": "Accept-Encoding"}
    compress = len(page.body) >= SMALL_BYTES and _accepts_gzip(request.headers)
    if compress:
        # Each encoding needs its own ETag.
        headers["ETag"] = f'{page.etag[:-1]}-gzip"'
    if request.method in ("GET", "HEAD") and _etag_matches(request.headers, headers["ETag"]):
        return web.Response(status=304, headers=headers)
    if not compress:
        return web.Response(body=page.body, content_type=JSON, headers=headers)
    headers["Content-Encoding"] = "gzip"
    return web.Response(body=await page.packed(), content_type=JSON, headers=headers)


def _jsonp_response(callback: str, body: bytes) -> web.Response:
    script = callback.encode() + b"(" + body + b")"
    return web.Response(body=script, content_type=SCRIPT, headers=_HEADERS)


def _etag_matches(headers: Mapping[str, str], etag: str) -> bool:
    etags = [
        each.strip().removeprefix("W/") for each in headers.get("If-None-Match", "").split(",")
    ]
    return etag in etags or "*" in etags


def _accepts_gzip(headers: Mapping[str, str]) -> bool:
    for each in headers.get("Accept-Encoding", "").split(","):
        name, _, weight = each.partition(";")
        if name.strip().lower() in ("gzip", "*"):
            return weight.replace(" ", "") not in ("q=0", "q=0.0", "q=0.00", "q=0.000")
    return False


__all__ = ["answer", "callback_of", "json_answer"]
