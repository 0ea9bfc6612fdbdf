"""The executor's copies of files from `addFile` and `addPyFile`."""

from __future__ import annotations

import os
from pathlib import Path

from frameworks.rdd.executor import packets, worker_messages
from frameworks.rdd.executor.driver_link import BlockClient
from frameworks.rdd.protocol.messages import AddFiles, BlockId
from mesos_py.errors import Unavailable
from mesos_py.telemetry import logs

_log = logs.get("rdd.executor")


class UserFiles:
    """Downloads added files from the driver into `directory`, each atomically."""

    def __init__(self, directory: Path, driver: str, peers: BlockClient) -> None:
        self._directory = directory
        self._driver = driver
        self._peers = peers
        self._missing: dict[str, tuple[BlockId, ...]] = {}
        self._python: list[str] = []

    def add(self, message: AddFiles) -> None:
        """Queue files for download. An existing file of the same name stays until replaced."""
        self._missing.update(message.files)
        self._python += message.paths

    @property
    def complete(self) -> bool:
        """Whether all added files have been downloaded."""
        return not self._missing

    @property
    def paths(self) -> worker_messages.Paths:
        """The message that gives workers the files directory and the sys.path entries."""
        names = [each for each in self._python if each not in self._missing]
        return worker_messages.Paths(
            str(self._directory), tuple(str(self._directory / each) for each in names)
        )

    async def fetch(self) -> None:
        """Download all missing files, including any added during the call.

        After trying them all, raises Unavailable naming those that failed. The next call retries
        them.
        """
        failed: dict[str, str] = {}
        while names := [each for each in self._missing if each not in failed]:
            blocks = self._missing[names[0]]
            try:
                await self._fetch(names[0], blocks)
            except (Unavailable, OSError) as error:
                failed[names[0]] = str(error)
            else:
                if self._missing[names[0]] == blocks:
                    del self._missing[names[0]]
        if failed:
            detail = "; ".join(f"{name}: {why}" for name, why in failed.items())
            _log.warning("cannot fetch added files", reason=detail)
            raise Unavailable(f"cannot fetch files from addFile: {detail}")

    async def _fetch(self, name: str, blocks: tuple[BlockId, ...]) -> None:
        os.makedirs(self._directory, exist_ok=True)  # noqa: PTH103
        unfinished = self._directory / f".{name}.part"
        fd = os.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)
        try:
            start = 0
            for block in blocks:

                def on_data(piece: bytes, position: int, start: int = start) -> None:
                    packets.write_all(fd, piece, start + position)

                start += await self._peers.fetch_from_any((self._driver,), block, on_data)
        finally:
            os.close(fd)
        unfinished.rename(self._directory / name)
