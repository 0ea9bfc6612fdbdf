"""Store the cluster ID and the registry's change counter, to detect a lost registry later."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Final

from google.protobuf import json_format

from mesos_py.base.atomic_files import write_durably
from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.telemetry import logs
from mesos_py.v1.registry_pb2 import Position

log = logs.get("master.identity")

NAME: Final = "cluster.json"
FORMAT: Final = 1


class PositionFile:
    """The file in the work directory that holds the last seen registry `Position`.

    I/O errors are only logged, because the agents also remember the position.
    """

    def __init__(self, work_dir: Path | None) -> None:
        self._path = None if work_dir is None else work_dir / NAME
        self._latest = Position()
        self._writing: asyncio.Task[None] | None = None

    def read(self) -> Position | None:
        """Return the stored cluster ID and registry change counter, or None if unavailable."""
        if self._path is None:
            return None
        try:
            content = fields.json_object(NAME, json.loads(self._path.read_bytes()))
            pop_format(self._path, content, FORMAT)
            found = json_format.ParseDict(content, Position(), ignore_unknown_fields=True)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, InvalidValue, json_format.ParseError) as error:
            log.warning("cannot read the cluster's identity", file=str(self._path), error=error)
            return None
        return found if found.cluster_id else None

    def save(self, position: Position) -> None:
        """Write the registry position to the file in the background."""
        if self._path is not None and position != self._latest:
            self._latest = position
            if self._writing is None or self._writing.done():
                self._writing = asyncio.create_task(self._write(self._path))

    async def flush(self) -> None:
        """Wait until the latest registry position has been written to the file."""
        if self._writing is not None:
            await self._writing

    async def _write(self, path: Path) -> None:
        written = None
        while written is not self._latest:
            written = self._latest
            content = json_format.MessageToDict(written, preserving_proto_field_name=True)
            text = json.dumps({FORMAT_KEY: FORMAT, **content})
            try:
                await asyncio.to_thread(write_durably, path, f"{text}\n".encode(), private=True)
            except OSError as error:
                log.warning("cannot save the cluster's identity", file=str(path), error=error)
