"""Directory listings and file contents from task sandboxes, relayed from the agents."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import dataclasses
import stat
from collections.abc import AsyncIterator, Callable
from typing import Any, Final

from master.console.paging import Json, Query, searchable
from mesos_py.errors import Unavailable
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

MAX_READ_BYTES: Final = 256 * 1024
TIMEOUT_S: Final = 10.0


def read_request(query: Query, path: str) -> agent_pb2.ReadLogRequest:
    """Build the request for a `path` in the sandbox of the query's `framework` and `task`."""
    request = agent_pb2.ReadLogRequest(path=path, launched_time=query.time("launched"))
    request.framework_id.value = query.required("framework")
    request.task_id.value = query.required("task")
    return request


@contextlib.asynccontextmanager
async def agent_timeout() -> AsyncIterator[None]:
    """Raise Unavailable if a request to an agent takes too long."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            yield
    except TimeoutError:
        raise Unavailable(f"the agent did not answer within {TIMEOUT_S:g} s") from None


async def files(query: Query) -> Json:
    """List a directory, subdirectories first."""
    async with agent_timeout():
        request = read_request(query, query.text("path"))
        listed = await query.operator.sandboxes.list_files(request, query.view.caller)
    orders: dict[str, Callable[[pb.FileInfo], Any]] = {
        "name": lambda each: (not stat.S_ISDIR(each.mode), each.path),
        "size": lambda each: each.size,
        "modified": lambda each: each.mtime.nanoseconds,
    }

    def row(each: pb.FileInfo) -> Json:
        kind = "directory" if stat.S_ISDIR(each.mode) else "file" if stat.S_ISREG(each.mode) else ""
        return {
            "name": each.path,
            "kind": kind or "other",
            "mode": stat.filemode(each.mode),
            "owner": each.uid,
            "size": each.size,
            "modified": each.mtime.nanoseconds / 1e9,
        }

    listing = searchable(query, list(listed.files), lambda each: each.path, orders, "name")
    # The agent has just checked the permission, and the listing is fresh, so skip the cache.
    page = await dataclasses.replace(listing, size=0).page(query, row)
    return page | {"truncated": listed.truncated}


async def _read(query: Query, offset: int, length: int) -> tuple[int, bytes]:
    """Read part of a file, and return the actual start offset with the data.

    The start is after `offset` if log rotation has removed the requested bytes.
    """
    request = read_request(query, query.required("path"))
    request.offset, request.length = offset, length
    async with agent_timeout():
        stream = query.operator.sandboxes.read_log(request, query.view.caller)
        chunks = [each async for each in stream]
    start, data = chunks[0].offset if chunks else max(0, offset), b""
    for each in chunks:
        if each.offset == start + len(data):
            data += each.data
    return start, data


async def size_of(query: Query) -> int:
    """Return the size of a file, including the parts of a log that were rotated."""
    start, data = await _read(query, -1, 1)
    return start + len(data)


async def file(query: Query) -> Json:
    """Read part of a file as base64. A negative `offset` counts from the end."""
    offset = query.integer("offset", 0, -(2**62), 2**62)
    length = query.integer("length", MAX_READ_BYTES, 1, MAX_READ_BYTES)
    start, data = await _read(query, offset, length)
    return {"start": start, "size": await size_of(query), "data": base64.b64encode(data).decode()}
