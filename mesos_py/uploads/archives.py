"""The archive of an upload as a temporary file, packed locally or read from the master."""

from __future__ import annotations

import contextlib
import hashlib
import tempfile
from collections.abc import Callable, Iterable, Iterator
from typing import IO, NamedTuple

from mesos_py.errors import NotFound, Refused
from mesos_py.operator import OperatorClient
from mesos_py.uploads import packing
from mesos_py.v1.transfer_pb2 import GetUploadRequest


class Archive(NamedTuple):
    """An open tar file, its SHA-256 and its size."""

    file: IO[bytes]
    digest: str
    size: int


def pack(
    stack: contextlib.ExitStack, entries: Iterable[packing.Entry], progress: Callable[[int], None]
) -> Archive:
    """Pack entries into a temporary tar file that `stack` closes.

    Raises InvalidValue or Refused.
    """
    with _writing(stack, "pack") as file:
        return Archive(file, packing.pack(entries, file, progress), file.tell())


def download(
    stack: contextlib.ExitStack, client: OperatorClient, user: str, digest: str
) -> Archive:
    """Download an upload into a temporary file that `stack` closes. Raises MesosPyError."""
    request, found = GetUploadRequest(user=user, digest=digest), hashlib.sha256()
    with _writing(stack, "store") as file:
        while data := client.read_upload(request).data:
            found.update(data)
            request.offset += file.write(data)
        file.flush()
    if found.hexdigest() != digest:
        raise NotFound("upload", digest, "the master's copy is incomplete or damaged")
    return Archive(file, digest, request.offset)


@contextlib.contextmanager
def _writing(stack: contextlib.ExitStack, verb: str) -> Iterator[IO[bytes]]:
    try:
        file = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        # Close the raw file first, so that closing the buffer does not retry a failed write.
        stack.callback(file.raw.close)
        yield file
    except OSError as error:
        where = "the temporary directory (TMPDIR)"
        raise Refused(f"cannot {verb} the upload in {where}: {error.strerror}") from None
