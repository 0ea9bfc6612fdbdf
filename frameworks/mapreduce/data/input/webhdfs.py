"""HDFS block locations from the NameNode's WebHDFS REST API."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from typing import Final
from urllib.parse import quote, urlsplit

import aiohttp
import msgspec

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data.input.listing import InputFile
from frameworks.mapreduce.data.locations import Block, Locator
from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs

log = logs.get("mapreduce.locations")

# Time limit for all of a job's lookups. A NameNode serves thousands per second.
BUDGET_S: Final = 10.0
_PARALLEL: Final = 32

# The documented operation (Hadoop 3.2, 2.9.2), then its predecessor.
_OPERATIONS: Final = ("GETFILEBLOCKLOCATIONS", "GET_BLOCK_LOCATIONS")


class _Location(msgspec.Struct):
    offset: int
    length: int
    hosts: tuple[str, ...]


class _Locations(msgspec.Struct):
    located: list[_Location] = msgspec.field(name="BlockLocation", default_factory=list)


class _DataNode(msgspec.Struct):
    host: str = msgspec.field(name="hostName")


class _BlockId(msgspec.Struct):
    size: int = msgspec.field(name="numBytes")


class _Located(msgspec.Struct, rename="camel"):
    start_offset: int
    block: _BlockId
    locations: list[_DataNode]


class _LocatedBlocks(msgspec.Struct, rename="camel"):
    located_blocks: list[_Located]


class _Response(msgspec.Struct):
    """The response to either block location operation."""

    new: _Locations | None = msgspec.field(name="BlockLocations", default=None)
    old: _LocatedBlocks | None = msgspec.field(name="LocatedBlocks", default=None)

    def blocks(self) -> list[Block]:
        found = [] if self.new is None else self.new.located
        older = [] if self.old is None else self.old.located_blocks
        return [Block(one.offset, one.length, one.hosts) for one in found] + [
            Block(one.start_offset, one.block.size, tuple(node.host for node in one.locations))
            for one in older
        ]


class _NameNodeError(Exception):
    """An error response from the NameNode."""


class WebHdfs(Locator):
    """The `webhdfs://[USER@]HOST:PORT` locator, addressed as in dfs.namenode.http-address.

    Handles hdfs, webhdfs and swebhdfs inputs. After a failure or timeout, the remaining files have
    no locations.
    """

    def __init__(self, text: str, conf: Mapping[str, str], *, budget_s: float = BUDGET_S) -> None:
        super().__init__(text, conf)
        try:
            parts = urlsplit(text)
            port = parts.port
        except ValueError:
            port = None
        if not port or not parts.hostname or parts.path.strip("/"):
            raise InvalidValue(properties.LOCATIONS.name, text, "must be webhdfs://HOST:PORT")
        web = "https" if parts.scheme == "swebhdfs" else "http"
        host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
        self._base = f"{web}://{host}:{port}/webhdfs/v1"
        self._user = f"&user.name={quote(parts.username)}" if parts.username else ""
        self._budget_s = budget_s
        self._operation = _OPERATIONS[0]

    def hosts(self, files: Sequence[InputFile]) -> list[list[Block]]:
        return asyncio.run(self._lookup_all(files))

    async def _lookup_all(self, files: Sequence[InputFile]) -> list[list[Block]]:
        found: list[list[Block]] = [[] for _ in files]
        # An empty file has no blocks.
        waiting = [(i, path) for i, file in enumerate(files) if file.size and (path := _path(file))]
        if not waiting:
            return found
        refused: list[str] = []
        try:
            async with asyncio.timeout(self._budget_s), aiohttp.ClientSession() as session:
                # Probe with one file to learn which operation, if any, works.
                i, path = waiting[0]
                found[i] = await self._probe(session, path)
                queue = iter(waiting[1:])
                async with asyncio.TaskGroup() as group:
                    for _ in range(min(_PARALLEL, len(waiting))):
                        group.create_task(self._lookup_worker(session, queue, found, refused))
        except* (_NameNodeError, aiohttp.ClientError, TimeoutError, msgspec.MsgspecError) as errors:
            refused.append(_cause(errors))
        if refused:
            log.warning(
                "failed to get block locations",
                namenode=self._base,
                known=sum(map(bool, found)),
                asked=len(waiting),
                error=refused[-1],
            )
        return found

    async def _lookup_worker(
        self,
        session: aiohttp.ClientSession,
        queue: Iterator[tuple[int, str]],
        found: list[list[Block]],
        refused: list[str],
    ) -> None:
        for i, path in queue:
            try:
                found[i] = await self._lookup(session, path)
            except _NameNodeError as error:
                refused.append(f"{path}: {error}")

    async def _probe(self, session: aiohttp.ClientSession, path: str) -> list[Block]:
        try:
            return await self._lookup(session, path)
        except _NameNodeError:
            # Older NameNodes reject the newer operation.
            self._operation = _OPERATIONS[1]
            return await self._lookup(session, path)

    async def _lookup(self, session: aiohttp.ClientSession, path: str) -> list[Block]:
        url = f"{self._base}{quote(path)}?op={self._operation}{self._user}"
        async with session.get(url) as response:
            data = await response.read()
            if response.status != 200:
                raise _NameNodeError(_reason(response.status, data))
            return msgspec.json.decode(data, type=_Response).blocks()


def _path(file: InputFile) -> str:
    """Return the file's HDFS path, or "" if it is on another file system."""
    # Avoid urlsplit, because HDFS names may contain ? and #.
    scheme, _, rest = file.url.partition("://")
    known = scheme in ("hdfs", "webhdfs", "swebhdfs")
    return "/" + rest.partition("/")[2] if known else ""


def _reason(status: int, data: bytes) -> str:
    try:
        remote_error = msgspec.json.decode(data)["RemoteException"]
        return f"{status} {remote_error['exception']}: {remote_error['message']}"
    except msgspec.MsgspecError, LookupError, TypeError:
        return f"the server returned HTTP {status}"


def _cause(errors: BaseException) -> str:
    while isinstance(errors, BaseExceptionGroup):
        errors = errors.exceptions[0]
    return f"{type(errors).__name__}: {errors}" if str(errors) else type(errors).__name__
