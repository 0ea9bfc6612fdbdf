"""Send the files of a job to the masters, and fetch stored files for a diff."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Final

from frameworks.jobs.cli import display
from frameworks.jobs.cli.files import contents, local
from frameworks.jobs.core.spec.files import (
    DIGEST_FIELD,
    PROJECT,
    FileEntry,
    has_files,
    member_of,
    parse_entries,
    path_of,
)
from frameworks.jobs.protocol import Json
from mesos_py.base.human_units import format_size
from mesos_py.cli.upload_option import progress_display
from mesos_py.errors import InvalidValue, MesosPyError, NotFound
from mesos_py.uploads import archives, packing
from mesos_py.uploads.archives import Archive
from mesos_py.uploads.client import PackedUpload
from mesos_py.v1.transfer_pb2 import PutUploadRequest

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

_UNPIN: Final = f"remove {DIGEST_FIELD} to send the local files"


class Shipper:
    """An uploader and downloader of the file archives of jobs.

    The archives are held in temporary files, which `stack` closes.
    """

    def __init__(
        self,
        master: str | None,
        operator: OperatorClient,
        stack: contextlib.ExitStack,
        warn: Callable[[str], None] | None = None,
    ) -> None:
        """Create a shipper that prints warnings and progress on stderr.

        If `warn` is given, it receives the warnings, and no progress is printed.
        """
        self._is_quiet = warn is not None
        self._warn = warn or (lambda text: display.say(f"warning: {text}"))
        self._master, self._operator, self._stack = master or None, operator, stack
        self._archives: dict[str, Archive] = {}

    def apply(self, post: Callable[..., Json], request: Json, file: str, *, dry_run: bool) -> Json:
        """Apply a job with its files, which are relative to `file`. Raises MesosPyError."""
        job = request["job"]
        if not has_files(job):
            return post(**request, dry_run=dry_run)
        # Do a dry run first to learn the job's user, which only the master knows. The dry run also
        # rejects an invalid job before a long upload.
        plan = post(**request | {"job": {DIGEST_FIELD: "0" * 64} | job}, dry_run=True)
        user = plan["user"]
        archive = (
            self._pinned(job, file, plan) if DIGEST_FIELD in job else self._pack(job, file, user)
        )
        request = request | {"job": job | {DIGEST_FIELD: archive.digest}, "files_user": user}
        if dry_run:
            return post(**request, dry_run=True)
        # Upload even if the job is unchanged, in case the master has lost its copy.
        upload = PackedUpload(
            archive,
            self._master,
            user=user,
            warn=self._warn if self._is_quiet else display.say,
            identity=self._operator.identity,
        )
        with (
            contextlib.nullcontext()
            if self._is_quiet
            else progress_display(display.say) as progress
        ):
            upload.open(progress)
        with upload:
            return post(**request, dry_run=False)

    def describe(self, *changes: Json) -> bool:
        """Add the list of changed files to each diff entry in which the archive's digest changed.

        The entry gets the key `files`, or `files_error` if the comparison fails. Returns whether
        every comparison succeeded.
        """
        diffs = (entry for change in changes for entry in change.get("diff") or ())
        entries = [entry for entry in diffs if entry["field"] == DIGEST_FIELD]
        for entry in entries:
            self._compare(entry)
        return all("files" in entry for entry in entries)

    def _compare(self, entry: Json) -> None:
        try:
            old, new = (
                contents.read(self._fetch(entry[f"{side}_user"], entry[side]).file)
                if entry[side]
                else {}
                for side in ("old", "new")
            )
            entry["files"] = contents.compare(old, new)
        except MesosPyError as error:
            entry["files_error"] = error.message
        # Close the newer archive. Versions are compared newest first, so the next comparison reuses
        # only the older archive.
        if (done := self._archives.pop(entry["new"], None)) is not None:
            done.file.close()

    def _pack(self, job: Json, file: str, user: str) -> Archive:
        limit = self._operator.put_upload(PutUploadRequest(user=user)).max_bytes
        entries = local.scan(job, file, lambda text: self._warn(f"job {job['name']}: {text}"))
        if (size := packing.size_of(entries)) > limit:
            reason = f"is more than {format_size(limit)}, the master's --upload-max-size"
            field = "files" if job.get("files") else PROJECT
            raise InvalidValue(
                field, format_size(size), f"{reason}. {packing.size_advice(entries)}"
            )
        if links := local.dangling_links(job, entries):
            more = f" (and {len(links) - 1} more)" if len(links) > 1 else ""
            self._warn(
                f"job {job['name']}: files: the target of link {links[0]}{more} "
                "is not shipped; add the target to files, or exclude the link"
            )
        archive = archives.pack(self._stack, entries, lambda _: None)
        return self._archives.setdefault(archive.digest, archive)

    def _fetch(self, user: str, digest: str) -> Archive:
        if digest not in self._archives:
            self._archives[digest] = archives.download(self._stack, self._operator, user, digest)
        return self._archives[digest]

    def _pinned(self, job: Json, file: str, plan: Json) -> Archive:
        """Return the archive with the job's `files_digest`, packed locally or downloaded."""
        digest = job[DIGEST_FIELD]
        with contextlib.suppress(InvalidValue):
            if (archive := self._pack(job, file, plan["user"])).digest == digest:
                return archive
        former = (
            each["old"] for each in plan.get("diff", ()) if each["field"] == "user" and each["old"]
        )
        for user in (plan["user"], *former):
            with contextlib.suppress(NotFound):
                archive = self._fetch(user, digest)
                _require_same_entries(job, contents.read(archive.file))
                self._warn(f"job {job['name']} uses its stored files; {_UNPIN}")
                return archive
        reason = f"matches neither the local files nor an upload of user {plan['user']!r}"
        raise InvalidValue(DIGEST_FIELD, digest, f"{reason}; {_UNPIN}")


def _require_same_entries(job: Json, stored: contents.Contents) -> None:
    """Raise InvalidValue if the job's `files` field no longer matches the stored archive."""
    entries = parse_entries(job)
    for entry in entries:
        if entry.path != "." and str(member_of(entry.path)) not in stored:
            raise InvalidValue(entry.field, entry.path, f"is not among the stored files; {_UNPIN}")
    for name in stored:
        if not any(_includes(entry, PurePosixPath(name)) for entry in entries):
            raise InvalidValue("files", path_of(name), f"is stored, but no longer listed; {_UNPIN}")


def _includes(entry: FileEntry, name: PurePosixPath) -> bool:
    root = member_of(entry.path)
    return name == root or (
        name.is_relative_to(root) and not local.is_excluded(entry, name.relative_to(root))
    )
