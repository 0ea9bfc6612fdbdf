"""The Mesos endpoints `/files/browse`, `/files/read`, `/files/download` and `/files/debug`."""

from __future__ import annotations

import contextlib
import posixpath
import stat
from typing import Any, Final

from aiohttp import web

from agent.api.access.visibility import Visibility
from agent.api.http.sandboxes import file_headers, send
from agent.api.virtual_files import VirtualFiles
from agent.core.state.agent_state import AgentState
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.http import access
from mesos_py.http.access import caller_of
from mesos_py.http.file_queries import number_of, path_of, shape_of
from mesos_py.http.pages import callback_of, json_answer
from mesos_py.http.server import Routes
from mesos_py.v1 import types_pb2 as pb

_NS: Final = 10**9


class FilesEndpoints:
    """Handlers for the `/files/*` routes. As in Mesos, they accept any HTTP method."""

    def __init__(self) -> None:
        self._open: tuple[VirtualFiles, AgentState] | None = None

    def open(self, files: VirtualFiles, state: AgentState) -> None:
        """Start serving requests, once recovery has finished."""
        self._open = (files, state)

    def add_to(self, routes: Routes) -> None:
        """Register the `/files/*` routes."""
        routes.add("/files/browse", self.browse, access=access.READ)
        routes.add("/files/read", self.read, access=access.READ)
        routes.add("/files/download", self.download, access=access.READ)
        routes.add("/files/debug", self.debug, access=access.endpoint("/files/debug"))

    async def browse(self, request: web.Request) -> web.StreamResponse:
        callback_of(request.query)
        found = await self._require_open()[0].entries(path_of(request), caller_of(request))
        return json_answer(request, [_file_info_json(each) for each in found])

    async def read(self, request: web.Request) -> web.StreamResponse:
        """Return part of a file, or only its size if `offset` is absent or -1."""
        callback_of(request.query)
        path = path_of(request)
        offset, length = number_of(request, "offset"), number_of(request, "length")
        size, data = await self._require_open()[0].read(path, offset, length, caller_of(request))
        return json_answer(request, shape_of(size, offset, data))

    async def download(self, request: web.Request) -> web.StreamResponse:
        path = path_of(request)
        found = await self._require_open()[0].open_path(path, caller_of(request))
        with contextlib.closing(found):
            if found.is_directory:
                raise InvalidValue("path", path, "is a directory, which cannot be downloaded")
            headers = file_headers(posixpath.basename(path), found.status, download=True)
            headers["Content-Type"] = "application/octet-stream"
            return await send(request, found, 0, headers)

    async def debug(self, request: web.Request) -> web.StreamResponse:
        files, state = self._require_open()
        return json_answer(request, files.table(state, Visibility(caller_of(request))))

    def _require_open(self) -> tuple[VirtualFiles, AgentState]:
        if self._open is None:
            raise Unavailable("Agent has not finished recovery")
        return self._open


def _file_info_json(info: pb.FileInfo) -> dict[str, Any]:
    return {
        "gid": info.gid,
        "mode": stat.filemode(info.mode),
        "mtime": float(info.mtime.nanoseconds // _NS),
        "nlink": info.nlink,
        "path": info.path,
        "size": info.size,
        "uid": info.uid,
    }
