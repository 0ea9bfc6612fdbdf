"""The upload store.

Most uploads are temporary, and clients send them again after a failover. The uploads of stored jobs
are durable. They stay pinned (protected from deletion) while the registry refers to them. After
that, they stay for as long as a run's results do, unless new uploads need the space.
"""

from __future__ import annotations

import contextlib
import math
import os
import re
import shutil
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import IO, Final

from master.uploads.files import PARTIAL, UploadFile
from master.uploads.flags import UploadFlags
from mesos_py.base.human_units import format_size
from mesos_py.config.types import size_text
from mesos_py.errors import InvalidValue, NotFound, Refused, shown
from mesos_py.model.task_input import DIGEST, MAX_CHUNK_BYTES, upload_name
from mesos_py.v1.transfer_pb2 import PutUploadRequest, UploadChunk

# An upload that its client has not renewed for LEASE_S may be evicted to make room. After a further
# KEEP_S, the upload is deleted.
LEASE_S: Final = 60.0
KEEP_S: Final = 3600.0
# A job's upload is the code that made its results, which agents keep for this long by default.
KEEP_STORED_S: Final = 30 * 86_400.0
# How long a new durable upload is protected from deletion, so that the client can submit its job.
# The period is longer than a leader election.
PIN_S: Final = 180.0
# The maximum numbers of uploads with an open file descriptor. An upload's file is closed only once
# the upload is both complete and durable.
MAX_PER_USER: Final = 256
MAX_UPLOADS: Final = 2048
# The maximum numbers of stored uploads, whether their files are open or closed. A limit is needed
# because a backup opens every upload that a job uses.
MAX_STORED_PER_USER: Final = 4096
MAX_STORED: Final = 16384
# Disk space that uploads must leave free for the registry and the task history.
MIN_FREE_BYTES: Final = 512 << 20

DIRECTORY: Final = "uploads"
_FILE_NAME: Final = re.compile(r"([0-9a-f]{64})-([0-9a-f]{64})")

# The SHA-256 digests of the user name and of the content. The user name is hashed because it may
# not be a valid file name.
type _Key = tuple[str, str]


def _key(user: str, digest: str) -> _Key:
    return upload_name(user, digest).partition("-")[0], digest


def path_of(work_dir: Path, user: str, digest: str) -> Path:
    """Return the file of a durable upload."""
    return work_dir / DIRECTORY / upload_name(user, digest)


class UploadStore:
    """Uploads by user and digest. Its methods block, and must be called from one thread."""

    def __init__(self, directory: Path | None, limits: UploadFlags) -> None:
        """Open a store in `directory`, or in the system's temporary directory if that is None.

        Raises InvalidValue or OSError.
        """
        totals = {"user": limits.upload_user_size_bytes, "store": limits.upload_store_size_bytes}
        for name, total in totals.items():
            if total < limits.upload_max_size_bytes:
                reason = (
                    f"is less than --upload-max-size ({size_text(limits.upload_max_size_bytes)})"
                )
                raise InvalidValue(f"--upload-{name}-size", size_text(total), reason)
        self.limits = limits
        self._directory = directory
        self._uploads: dict[_Key, UploadFile] = {}
        self.is_durable = directory is not None
        for path in directory.glob(f"{DIRECTORY}/*") if directory else ():
            if match := _FILE_NAME.fullmatch(path.name):
                self._uploads[match[1], match[2]] = UploadFile.load(path)
            elif _FILE_NAME.fullmatch(path.name.removesuffix(PARTIAL)):
                path.unlink()

    def is_empty(self) -> bool:
        return not self._uploads

    def close(self) -> None:
        """Close all files. Durable uploads stay on disk."""
        while self._uploads:
            self._uploads.popitem()[1].file.close()

    def put(self, request: PutUploadRequest, now_s: float) -> tuple[int, bool]:
        """Store a chunk. Return the bytes received so far, and whether it completed the upload.

        Raises InvalidValue or Refused.
        """
        self._validate(request)
        key = _key(request.user, request.digest)
        upload = self._find(key)
        if upload is not None and upload.size != request.size:
            raise InvalidValue("size", request.size, f"was {upload.size} in earlier requests")
        if request.release:
            if upload is not None:
                upload.leased_until_s = now_s
            return 0, False
        try:
            if upload is None:
                self._make_room(request.user, request.size, now_s)
                upload = self._uploads[key] = UploadFile.create(self._directory, request.size)
            upload.leased_until_s = now_s + LEASE_S
            if request.durable:
                upload.pinned_until_s = now_s + PIN_S
                upload.mark_used()
                if upload.path is None and self._directory is not None:
                    upload.move_to(path_of(self._directory, request.user, request.digest))
            completed = self._receive(key, request)
        except OSError as error:
            self._remove(key)
            raise Refused(f"the master cannot store the upload: {error.strerror}") from None
        return upload.received, completed

    def _receive(self, key: _Key, request: PutUploadRequest) -> bool:
        upload, completed = self._uploads[key], False
        if request.offset == upload.received and (data := request.data):
            upload.append(data)
            completed = upload.received == upload.size
        if completed and upload.hash.hexdigest() != request.digest:
            self._remove(key)
            raise InvalidValue("digest", request.digest, "does not match the data")
        if upload.received == upload.size:
            upload.commit()
        return completed

    def pin(self, needed: Iterable[tuple[str, str]], read_s: float) -> None:
        """Protect the uploads that jobs use from deletion.

        `needed` has the (user, digest) pairs that the registry listed at the time `read_s`. Any
        other upload loses its protection if its `pinned_until_s` is before that time.
        """
        keys = {_key(*each) for each in needed}
        for key, upload in self._uploads.items():
            if key in keys:
                upload.pinned_until_s = max(upload.pinned_until_s or 0.0, read_s)
                upload.mark_used()
            elif upload.pinned_until_s is not None and upload.pinned_until_s < read_s:
                upload.pinned_until_s = None
                upload.leased_until_s = max(upload.leased_until_s, read_s - upload.idle_s())

    def read(self, user: str, digest: str, offset: int, length: int) -> UploadChunk:
        """Read a chunk of an upload. Raises NotFound or OSError.

        The chunk has no data until the upload is complete and verified.
        """
        upload = self._find(_key(user, digest))
        if upload is None:
            raise NotFound("upload", digest, f"the master does not have it for user {shown(user)}")
        chunk = UploadChunk(size=upload.size, received=upload.received)
        if offset < upload.size == upload.received:
            with upload.open() as file:
                chunk.data = os.pread(file.fileno(), length, offset)
        return chunk

    def received(self, user: str, digest: str) -> int:
        upload = self._find(_key(user, digest))
        return 0 if upload is None else upload.received

    def has(self, user: str, digest: str) -> bool:
        """Return whether an upload is complete."""
        upload = self._find(_key(user, digest))
        return upload is not None and upload.received == upload.size

    def names(self) -> list[str]:
        """Return the `upload_name` of each complete upload."""
        found = ((key, self._find(key)) for key in list(self._uploads))
        return ["-".join(key) for key, each in found if each and each.received == each.size]

    def open(self, wanted: Iterable[tuple[str, str]]) -> dict[tuple[str, str], IO[bytes]]:
        """Open the complete uploads among the (user, digest) pairs.

        The returned files stay readable even if the uploads are evicted.
        """
        with contextlib.ExitStack() as stack:
            complete = (each for each in wanted if self.has(*each))
            files = {e: stack.enter_context(self._uploads[_key(*e)].open()) for e in complete}
            stack.pop_all()
        return files

    def expire(self, now_s: float) -> None:
        """Delete the unpinned uploads whose lease ended KEEP_S or KEEP_STORED_S ago."""
        for key, upload in list(self._uploads.items()):
            if _needed_until_s(upload) + (KEEP_STORED_S if upload.is_stored else KEEP_S) <= now_s:
                self._remove(key)

    def _find(self, key: _Key) -> UploadFile | None:
        upload = self._uploads.get(key)
        if upload is not None and upload.path is not None and not upload.path.exists():
            # The file was deleted externally. Forget the upload, so that a client or another master
            # can send it again.
            self._remove(key)
            return None
        return upload

    def _validate(self, request: PutUploadRequest) -> None:
        if not DIGEST.fullmatch(request.digest):
            raise InvalidValue("digest", request.digest, "must be 64 lower-case hexadecimal digits")
        if not 0 < request.size <= (limit := self.limits.upload_max_size_bytes):
            reason = f"must be 1 byte to {format_size(limit)} (--upload-max-size)"
            raise InvalidValue("size", request.size, reason)
        if (length := len(request.data)) > min(MAX_CHUNK_BYTES, request.size - request.offset):
            raise InvalidValue("data", f"{length} bytes", "exceeds 1 MiB or the upload's size")

    def _make_room(self, user: str, size: int, now_s: float) -> None:
        """Evict uploads with expired leases until a new upload fits. Raises Refused or OSError."""
        per_user, total = self.limits.upload_user_size_bytes, self.limits.upload_store_size_bytes
        owner, _ = _key(user, "")
        own = [key for key in self._uploads if key[0] == owner]
        if count := self._exceeded(own, per_user - size, MAX_PER_USER, MAX_STORED_PER_USER, now_s):
            limit = f"{format_size(per_user)} (--upload-user-size) or {count} uploads"
            raise Refused(f"the stored and running jobs of user {shown(user)} would exceed {limit}")
        if count := self._exceeded(
            list(self._uploads), total - size, MAX_UPLOADS, MAX_STORED, now_s
        ):
            limit = f"{format_size(total)} (--upload-store-size) or {count} uploads"
            raise Refused(f"the master would hold more than {limit}; try again later")
        free = shutil.disk_usage(self._directory or tempfile.gettempdir()).free - MIN_FREE_BYTES
        stored = sum(each.received for each in self._uploads.values())
        if not self._evict(self._uploads, free + stored - size, MAX_STORED, now_s):
            raise Refused(
                f"the master's disk is full: it has no room for an upload of {format_size(size)}, "
                f"because uploads must leave {format_size(MIN_FREE_BYTES)} free for the registry"
            )

    def _exceeded(
        self, keys: list[_Key], size: int, max_open: int, max_stored: int, now_s: float
    ) -> int:
        """Evict uploads among `keys` to make room for a new upload. Return 0 on success.

        On failure, return the limit to show in the error: `max_open` if the uploads with open files
        leave no room, and otherwise `max_stored`.
        """
        opened = [key for key in keys if not self._uploads[key].file.closed]
        if not self._evict(opened, size, max_open, now_s):
            return max_open
        return 0 if self._evict(keys, size, max_stored, now_s) else max_stored

    def _evict(self, keys: Iterable[_Key], size: int, count: int, now_s: float) -> bool:
        """Evict uploads among `keys` until at most `size` bytes and under `count` uploads remain.

        Returns False if that would require evicting an upload that is still in use.
        """
        chosen = [(key, self._uploads[key]) for key in keys if key in self._uploads]
        chosen.sort(key=lambda pair: -_needed_until_s(pair[1]))
        used = sum(each.size for _, each in chosen)
        while used > size or len(chosen) >= count:
            if not chosen or _needed_until_s(chosen[-1][1]) > now_s:
                return False
            key, upload = chosen.pop()
            used -= upload.size
            self._remove(key)
        return True

    def _remove(self, key: _Key) -> None:
        if (upload := self._uploads.pop(key, None)) is not None:
            upload.delete()


def _needed_until_s(upload: UploadFile) -> float:
    return upload.leased_until_s if upload.pinned_until_s is None else math.inf
