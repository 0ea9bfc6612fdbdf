"""The client that sends an upload to the leading master, and resends it after each failover."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path, PurePosixPath
from typing import IO, Final

from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import InvalidValue, MesosPyError, Unavailable
from mesos_py.model.task_input import MAX_CHUNK_BYTES, UPLOAD_PREFIX
from mesos_py.model.task_output import reuse_response_buffers
from mesos_py.operator import OperatorClient
from mesos_py.scheduler.aio import default_user
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs
from mesos_py.uploads import archives, packing
from mesos_py.v1.transfer_pb2 import PutUploadRequest

log = logs.get("uploads")

RENEW_S: Final = 2.0
_RETRY_S: Final = 0.5
_RELEASE_S: Final = 1.0
# Timeouts for copying to a standby master. The first call only probes the standby, and must be
# quick. The last call includes an fsync of the archive.
_PROBE_S: Final = 5.0
_SYNC_S: Final = 60.0
# The chunk size grows only while each chunk takes less than _QUICK_S, so that calls on a slow link
# do not time out.
_MIN_CHUNK_BYTES: Final = 32 * 1024
_QUICK_S: Final = 1.0

# A callback that takes the step ("packing" or "sending"), the bytes done and the total bytes.
type Progress = Callable[[str, int, int], None]


class Upload:
    """A snapshot of local files that tasks can fetch while this object is open.

    ```python
    with Upload(["job.sh", "lib"]) as upload:
        command = command_info("./job.sh", uris=[upload.uri])
    ```

    Args:
        paths: Files and directories. Each appears in the sandbox under its base name.
        master: The master's location, with the defaults of `OperatorClient`.
        user: The Unix user of the tasks. Defaults to the identity's user, or the current one.
        exclude: Shell patterns for names, or paths in the sandbox, to leave out of directories.
        identity: TLS settings and credentials. Defaults to `Identity.from_environment()`.
        warn: Called with a message if files are left out unasked, or if a master's restart or
            failover could lose a durable upload. Also called, from a background thread, if the
            master later refuses the upload. Defaults to logging.
        durable: Store the upload on every running master's disk, for a job submitted next.
        project: A folder whose contents are sent too, without `.git`, virtual environments and
            what Git ignores.
        outputs: The tasks' output patterns. The project's files that match are not sent.
        mounted: The sandbox paths at which the tasks have mounts. The project's files there are not
            sent.
        secrets: Local files that tasks get as secrets. They are left out of every folder.

    Attributes:
        size: The size of the archive in bytes. Set by `open`.
        copies: The number of masters that have a durable upload on disk. Set by `open`.
    """

    def __init__(
        self,
        paths: Iterable[str | os.PathLike[str]],
        master: str | None = None,
        *,
        user: str | None = None,
        exclude: Iterable[str] = (),
        identity: Identity | None = None,
        warn: Callable[[str], None] | None = None,
        durable: bool = False,
        project: str | os.PathLike[str] | None = None,
        outputs: Sequence[str] = (),
        mounted: Sequence[str] = (),
        secrets: Iterable[str] = (),
    ) -> None:
        for field, value in (("paths", paths), ("exclude", exclude), ("outputs", outputs)):
            if isinstance(value, str | os.PathLike):
                raise InvalidValue(field, str(value), "must be a list")
        self._sources = [packing.source_of(each) for each in paths]
        self._exclude = [packing.pattern_of(each) for each in exclude]
        self._warn = warn or (lambda text: log.warning("upload is unavailable", why=text))
        self._note = warn or (lambda text: log.warning("files are not sent", why=text))
        if project is not None:
            from mesos_py.uploads import projects

            projects.check(projects.FIELD, root := Path(project), installs=False)
            ignored = projects.Ignored(root, outputs, self._note, mounted)
            self._sources = [projects.in_place(root, each) for each in self._sources]
            self._sources.insert(0, packing.Source(str(root), PurePosixPath(), ignored))
        if hidden := set(map(os.path.realpath, secrets)):
            self._sources = [self._without(hidden, each) for each in self._sources]
        self._client = OperatorClient(
            master, election_timeout_s=ELECTION_TIMEOUT_S, identity=identity
        )
        self._user = user or self._client.identity.defaults.user or default_user()
        self._closed = threading.Event()
        self._keeper: threading.Thread | None = None
        self._digest = ""
        self._durable = durable
        self.size = self.copies = 0

    def _without(self, secrets: set[str], source: packing.Source) -> packing.Source:
        def skip(path: Path) -> bool:
            if source.skip and source.skip(path):
                return True
            if is_secret := os.path.realpath(path) in secrets:
                self._note(f"{os.path.relpath(path)!r} is sent only as a secret")
            return is_secret

        return source._replace(skip=skip)

    @property
    def uri(self) -> str:
        """The value for `CommandInfo.uris`. Raises RuntimeError before `open`."""
        if self._keeper is None:
            raise RuntimeError("the upload has not been opened")
        return UPLOAD_PREFIX + self._digest

    def __enter__(self) -> Upload:
        self.open()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def open(self, progress: Progress | None = None) -> None:
        """Pack and send the files, unless already open. Blocks; raises MesosPyError.

        `progress` takes the step ("packing" or "sending"), the bytes done and the total.
        """
        if self._closed.is_set():
            raise RuntimeError("an upload can only be used once")
        if self._keeper is not None:
            return
        report = progress or _ignore
        reuse_response_buffers()
        with contextlib.ExitStack() as stack:
            stack.callback(self._release)
            archive = self._pack(stack, report)
            self._send(self._client, archive, report)
            if self._durable:
                self._replicate(archive, report)
            arguments = archive, stack.pop_all()
        self._keeper = threading.Thread(None, self._keep, "upload", arguments, daemon=True)
        self._keeper.start()

    def close(self) -> None:
        """Let the master discard the upload. Sandboxes keep their files. Idempotent."""
        self._closed.set()
        if self._keeper is not None:
            # Wait only briefly. If the master does not respond, the upload's lease there expires by
            # itself.
            self._keeper.join(_RELEASE_S)

    def _pack(self, stack: contextlib.ExitStack, report: Progress) -> IO[bytes]:
        limit = self._client.put_upload(PutUploadRequest(user=self._user)).max_bytes
        self._client.election_timeout_s = 0.0
        entries, size = packing.scan(self._sources, self._exclude, limit, warn=self._note)
        archive = archives.pack(stack, entries, lambda done: report("packing", done, size))
        self._digest, self.size = archive.digest, size
        return archive.file

    def _request(self) -> PutUploadRequest:
        return PutUploadRequest(
            user=self._user, digest=self._digest, size=self.size, durable=self._durable
        )

    def _replicate(self, archive: IO[bytes], report: Progress) -> None:
        """Copy the archive to the standbys, and warn if a restart or failover would lose it."""
        probe = PutUploadRequest(user=self._user, durable=True)
        leader = self._client.put_upload(probe)
        risk = "warning: tasks cannot fetch the upload"
        if not leader.durable:
            self._warn(f"{risk} after a restart of the master, which has no --work-dir")
        if leader.elected and not leader.peers:
            self._warn(f"{risk} if this master is lost, because no standby master is running")
        durable = dict.fromkeys(leader.peers, False)
        # Visit the standbys twice. Copying can take so long that the earliest copies' leases
        # expire, and the second round renews them.
        for progress in (report, _ignore):
            for address in list(durable):
                peer = OperatorClient(address, timeout_s=_PROBE_S, identity=self._client.identity)
                try:
                    with peer:
                        durable[address] = peer.put_upload(probe).durable
                        peer.timeout_s = _SYNC_S
                        self._send(peer, archive, progress)
                except MesosPyError as error:
                    del durable[address]
                    self._warn(f"{risk} if master {address} becomes the leader: {error}")
        self._send(self._client, archive, _ignore)
        for address in (each for each in durable if not durable[each]):
            self._warn(f"{risk} from master {address} after its restart: it has no --work-dir")
        self.copies = leader.durable + sum(durable.values())

    def _send(self, client: OperatorClient, archive: IO[bytes], report: Progress) -> None:
        """Renew the upload's lease on a master, and send any bytes that the master lacks."""
        request, length, answered_s = self._request(), _MIN_CHUNK_BYTES, time.monotonic()
        while not self._closed.is_set():
            try:
                offset = client.put_upload(request).received
            except Unavailable:
                if client is not self._client or time.monotonic() - answered_s > ELECTION_TIMEOUT_S:
                    raise
                request.data = b""
                self._closed.wait(_RETRY_S)
                continue
            report("sending", offset, self.size)
            if offset == self.size:
                return
            length = 2 * length if time.monotonic() - answered_s < _QUICK_S else length // 4
            length = min(max(length, _MIN_CHUNK_BYTES), MAX_CHUNK_BYTES)
            answered_s = time.monotonic()
            # Build a new message, because protobuf would keep every earlier chunk in memory.
            request = self._request()
            request.offset, request.data = offset, os.pread(archive.fileno(), length, offset)

    def _keep(self, archive: IO[bytes], clean_up: contextlib.ExitStack) -> None:
        warned = False
        with clean_up:
            while not self._closed.wait(RENEW_S):
                try:
                    self._send(self._client, archive, _ignore)
                    warned = False
                except (MesosPyError, OSError) as error:
                    if not warned:
                        self._warn(f"new tasks cannot fetch the upload: {error}")
                    warned = True

    def _release(self) -> None:
        self._closed.set()
        with self._client, contextlib.suppress(MesosPyError):
            if self._digest:
                request = self._request()
                request.release, self._client.timeout_s = True, _RELEASE_S
                self._client.put_upload(request)


class PackedUpload(Upload):
    """A durable upload of an existing archive, which the caller keeps open."""

    def __init__(
        self,
        archive: archives.Archive,
        master: str | None,
        *,
        user: str,
        warn: Callable[[str], None],
        identity: Identity | None = None,
    ) -> None:
        super().__init__((), master, user=user, warn=warn, durable=True, identity=identity)
        self._archive = archive

    def _pack(self, stack: contextlib.ExitStack, report: Progress) -> IO[bytes]:
        self._client.election_timeout_s = 0.0
        self._digest, self.size = self._archive.digest, self._archive.size
        # Duplicate the descriptor, because the lease renewal thread may outlive the caller's file.
        return stack.enter_context(os.fdopen(os.dup(self._archive.file.fileno()), "rb"))


def _ignore(*_: object) -> None:
    pass
