"""The upload store, whose content is soft state that clients send again to a new leader.

Files have no names, so other users cannot open them and a crash leaves nothing behind.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final, TypeAlias

from master.uploads.flags import UploadFlags
from mesos_py.base.human_units import format_size
from mesos_py.config.types import size_text
from mesos_py.errors import InvalidValue, NotFound, Refused, shown
from mesos_py.model.task_input import DIGEST, MAX_CHUNK_BYTES
from mesos_py.v1.transfer_pb2 import PutUploadRequest, UploadChunk

# An upload that was not renewed for this long may be evicted, and after KEEP_S it is deleted.
LEASE_S: Final = 60.0
KEEP_S: Final = 3600.0
# Each upload holds a file descriptor.
MAX_PER_USER: Final = 256
MAX_UPLOADS: Final = 2048
# Disk space that is left to the registry and the history.
MIN_FREE_BYTES: Final = 512 << 20

# (user, digest)
_Key: TypeAlias = tuple[str, str]


class _Upload:
    def __init__(self, directory: Path | None, size: int) -> None:
        self.file = tempfile.TemporaryFile(dir=directory, buffering=0)  # noqa: SIM115
        self.size = size
        self.received = 0
        self.hash = hashlib.sha256()
        self.leased_until_s = 0.0


class UploadStore:
    """Uploads by user and digest. Its methods block, and must be called from one thread."""

    def __init__(self, directory: Path | None, limits: UploadFlags) -> None:
        """Use `directory`, or else the temporary one. Raises InvalidValue for the limits."""
        totals = {"user": limits.upload_user_size_bytes, "store": limits.upload_store_size_bytes}
        for name, total in totals.items():
            if total < limits.upload_max_size_bytes:
                reason = (
                    f"is less than --upload-max-size ({size_text(limits.upload_max_size_bytes)})"
                )
                raise InvalidValue(f"--upload-{name}-size", size_text(total), reason)
        self.limits = limits
        self._directory = directory
        self._uploads: dict[_Key, _Upload] = {}

    def put(self, request: PutUploadRequest, now_s: float) -> tuple[int, bool]:
        """Apply a request. Return the bytes received, and whether it completed the upload.

        Raises InvalidValue or Refused.
        """
        self._validate(request)
        key = request.user, request.digest
        upload = self._uploads.get(key)
        if upload is not None and upload.size != request.size:
            raise InvalidValue("size", request.size, f"was {upload.size} in earlier requests")
        if request.release:
            if upload is not None:
                upload.leased_until_s = now_s
            return 0, False
        try:
            if upload is None:
                self._make_room(request.user, request.size, now_s)
                upload = self._uploads[key] = _Upload(self._directory, request.size)
            upload.leased_until_s = now_s + LEASE_S
            if request.offset != upload.received or not (data := request.data):
                return upload.received, False
            written = upload.file.write(data)
        except OSError as error:
            self._remove(key)
            raise Refused(f"the master cannot store the upload: {error.strerror}") from None
        upload.hash.update(data[:written])
        upload.received += written
        complete = upload.received == upload.size
        if complete and upload.hash.hexdigest() != request.digest:
            self._remove(key)
            raise InvalidValue("digest", request.digest, "does not match the data")
        return upload.received, complete

    def read(self, user: str, digest: str, offset: int, length: int) -> UploadChunk:
        """Read part of an upload, or nothing until it is verified. Raises NotFound or OSError."""
        upload = self._uploads.get((user, digest))
        if upload is None:
            raise NotFound("upload", digest, f"the master does not have it for user {shown(user)}")
        chunk = UploadChunk(size=upload.size, received=upload.received)
        if offset < upload.size == upload.received:
            chunk.data = os.pread(upload.file.fileno(), length, offset)
        return chunk

    def expire(self, now_s: float) -> None:
        """Delete the uploads whose lease ended KEEP_S ago."""
        for key, upload in list(self._uploads.items()):
            if upload.leased_until_s + KEEP_S <= now_s:
                self._remove(key)

    def _validate(self, request: PutUploadRequest) -> None:
        if not DIGEST.fullmatch(request.digest):
            raise InvalidValue("digest", request.digest, "must be 64 lower-case hexadecimal digits")
        if not 0 < request.size <= (limit := self.limits.upload_max_size_bytes):
            reason = f"must be 1 byte to {format_size(limit)} (--upload-max-size)"
            raise InvalidValue("size", request.size, reason)
        if (length := len(request.data)) > min(MAX_CHUNK_BYTES, request.size - request.offset):
            raise InvalidValue("data", f"{length} bytes", "exceeds 1 MiB or the upload's size")

    def _make_room(self, user: str, size: int, now_s: float) -> None:
        """Evict unleased uploads until a new one fits. Raises Refused or OSError."""
        per_user, total = self.limits.upload_user_size_bytes, self.limits.upload_store_size_bytes
        if not self._evict(lambda key: key[0] == user, per_user - size, MAX_PER_USER, now_s):
            limit = f"{format_size(per_user)} (--upload-user-size) or {MAX_PER_USER} uploads"
            raise Refused(f"the running jobs of user {shown(user)} would exceed {limit}")
        if not self._evict(bool, total - size, MAX_UPLOADS, now_s):
            limit = f"{format_size(total)} (--upload-store-size) or {MAX_UPLOADS} uploads"
            raise Refused(f"the master would hold more than {limit}; try again later")
        free = shutil.disk_usage(self._directory or tempfile.gettempdir()).free - MIN_FREE_BYTES
        stored = sum(each.received for each in self._uploads.values())
        if not self._evict(bool, free + stored - size, MAX_UPLOADS, now_s):
            raise Refused(f"the master's disk has no room for an upload of {format_size(size)}")

    def _evict(self, among: Callable[[_Key], bool], size: int, count: int, now_s: float) -> bool:
        """Reduce some uploads to `size` bytes and fewer than `count`, if their leases allow it."""
        chosen = [(key, each) for key, each in self._uploads.items() if among(key)]
        chosen.sort(key=lambda pair: -pair[1].leased_until_s)
        used = sum(each.size for _, each in chosen)
        while used > size or len(chosen) >= count:
            if not chosen or chosen[-1][1].leased_until_s > now_s:
                return False
            key, upload = chosen.pop()
            used -= upload.size
            self._remove(key)
        return True

    def _remove(self, key: _Key) -> None:
        if (upload := self._uploads.pop(key, None)) is not None:
            upload.file.close()
