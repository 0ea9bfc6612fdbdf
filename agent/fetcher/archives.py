"""Safe extraction of untrusted archives.

Extraction stops at absolute paths, "..", links that escape the sandbox, paths through a symlink,
special files, setuid or setgid files, and at the size limit. Members that were already extracted
remain.

The fetcher subprocess imports this module, so it must not import mesos_py or grpc.
"""

from __future__ import annotations

import bz2
import enum
import gzip
import lzma
import os
import stat
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Sequence
from typing import IO, BinaryIO, Final, NamedTuple, Self, cast

from agent.fetcher.tree import MAX_DEPTH, LimitExceeded, Tree, UnsafeEntry

CHUNK_BYTES: Final = 256 * 1024
MAX_ENTRIES: Final = 500_000
_MAX_LINK: Final = 4095
_SPECIAL: Final = stat.S_ISUID | stat.S_ISGID
_ZIP_MEMBER_SIGNATURE: Final = b"PK\x03\x04"
_ZIP_END_SIGNATURE: Final = b"PK\x05\x06"
# The size of a zip's end-of-central-directory record. Only the archive's comment may follow it.
_ZIP_END_BYTES: Final = 22
# This central directory offset is a placeholder: the real offset is in the ZIP64 record.
_ZIP64_OFFSET: Final = 0xFFFFFFFF


class Kind(enum.Enum):
    TAR = enum.auto()
    ZIP = enum.auto()
    # A single compressed file, which is extracted next to the original.
    SINGLE = enum.auto()


class Format(NamedTuple):
    kind: Kind
    compression: str
    suffix: str


class BadArchive(Exception):
    """The archive is corrupt or not in the expected format."""


_FORMATS: Final = (
    *(Format(Kind.TAR, "", suffix) for suffix in (".tar",)),
    *(Format(Kind.TAR, "gz", suffix) for suffix in (".tar.gz", ".tgz")),
    *(Format(Kind.TAR, "bz2", suffix) for suffix in (".tar.bz2", ".tbz2")),
    *(Format(Kind.TAR, "xz", suffix) for suffix in (".tar.xz", ".txz")),
    *(Format(Kind.TAR, "zst", suffix) for suffix in (".tar.zst", ".tzst")),
    Format(Kind.ZIP, "", ".zip"),
    *(Format(Kind.SINGLE, each, f".{each}") for each in ("gz", "bz2", "xz", "zst")),
)

# Called with the number of entries and bytes extracted so far.
Progress = Callable[[int, int], None]


def format_of(name: str) -> Format | None:
    """Return the archive format for a file name, or None if it is not an archive."""
    fitting = [each for each in _FORMATS if name.endswith(each.suffix) and name != each.suffix]
    return max(fitting, key=lambda each: len(each.suffix), default=None)


def checked_name(name: str) -> list[str]:
    """Split a member's path into components. Raise `UnsafeEntry` if it could escape the sandbox."""
    if name.startswith("/"):
        raise UnsafeEntry(f"the member {name[:200]!r} has an absolute name")
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if ".." in parts:
        raise UnsafeEntry(f"the member {name[:200]!r} contains '..'")
    if "\0" in name:
        raise UnsafeEntry(f"the member {name[:200]!r} has a null character in its name")
    if len(parts) > MAX_DEPTH:
        raise UnsafeEntry(f"the member {name[:200]!r} is more than {MAX_DEPTH} directories deep")
    return parts


def unpack(
    source: BinaryIO,
    form: Format,
    target: Sequence[str],
    tree: Tree,
    progress: Progress,
    *,
    exact: bool = False,
) -> int:
    """Extract `source`, whose sandbox path is `target`, and return the number of entries.

    If `exact` is set, files from a tar archive keep their modification times and are not forced to
    be writable.

    Raises `UnsafeEntry` or `LimitExceeded` for rejected content, BadArchive for corrupt data and
    OSError for write failures.
    """
    writer = _Writer(tree, progress, exact=exact)
    try:
        if form.kind is Kind.ZIP:
            _unpack_zip(source, writer)
        elif form.kind is Kind.TAR:
            with _decompressed(source, form.compression) as plain:
                _unpack_tar(plain, writer)
        else:
            with _decompressed(source, form.compression) as plain:
                name = target[-1].removesuffix(form.suffix)
                writer.file([*target[:-1], name], plain, 0o644)
    except UnsafeEntry, LimitExceeded:
        raise
    except (
        tarfile.TarError,
        zipfile.BadZipFile,
        lzma.LZMAError,
        zlib.error,
        EOFError,
        NotImplementedError,
        ValueError,
        RuntimeError,
    ) as error:
        raise BadArchive(f"is not a valid {form.suffix[1:]} file: {error}") from None
    except OSError as error:
        # Decompressors report bad data as an OSError without an errno.
        if error.errno is None:
            text = f"is not a valid {form.suffix[1:]} file: {error}"
            raise BadArchive(text) from None
        raise
    return writer.entries


class _Writer:
    """Writes archive members to the sandbox while counting entries and bytes."""

    def __init__(self, tree: Tree, progress: Progress, *, exact: bool) -> None:
        self._exact = exact
        self._tree = tree
        self._progress = progress
        self.entries = 0
        self.bytes = 0
        # Directory modes are applied last, because they may forbid writing.
        self._modes: dict[tuple[str, ...], int] = {}

    def count(self) -> None:
        self.entries += 1
        if self.entries > MAX_ENTRIES:
            raise LimitExceeded(f"more than {MAX_ENTRIES} entries in one archive")
        self._progress(self.entries, self.bytes)

    def file(
        self, parts: Sequence[str], source: IO[bytes] | BinaryIO, mode: int, mtime: float = 0.0
    ) -> None:
        self.count()
        if not parts:
            raise UnsafeEntry("a file in the archive has no name")
        fd = self._tree.file(parts, mode if self._exact else mode | 0o600)
        try:
            while data := source.read(CHUNK_BYTES):
                self._tree.charge(len(data))
                write_all(fd, data)
                self.bytes += len(data)
                self._progress(self.entries, self.bytes)
            # An mtime of 0 means "not set", as in a job's `files`. Keep the current time in that
            # case, because HTTP caches would miss changes to a file whose mtime is always 0.
            if self._exact and mtime:
                os.utime(fd, (mtime, mtime))
        finally:
            os.close(fd)

    def directory(self, parts: Sequence[str], mode: int) -> None:
        self.count()
        os.close(self._tree.directory(parts))
        if parts:
            self._modes[tuple(parts)] = mode & 0o777 | (0o500 if self._exact else 0o700)

    def symlink(self, parts: Sequence[str], target: str) -> None:
        self.count()
        if not parts or len(target) > _MAX_LINK:
            raise UnsafeEntry(f"the member {'/'.join(parts)!r} is not a valid link")
        self._tree.symlink(parts, target)

    def hardlink(self, parts: Sequence[str], target: str) -> None:
        self.count()
        below = checked_name(target)
        if not parts or not below:
            raise UnsafeEntry(f"the member {'/'.join(parts)!r} is not a valid link")
        self._tree.hardlink(parts, below)

    def skip(self, count: int) -> None:
        self._tree.charge(count)
        self._progress(self.entries, self.bytes)

    def finish(self) -> None:
        for parts, mode in self._modes.items():
            try:
                fd = self._tree.directory(parts)
            except UnsafeEntry:
                continue  # replaced by a later member
            try:
                os.fchmod(fd, mode)
            finally:
                os.close(fd)


def write_all(fd: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]


def _decompressed(source: BinaryIO, compression: str) -> BinaryIO:
    if compression == "gz":
        return cast(BinaryIO, gzip.GzipFile(fileobj=source, mode="rb"))
    if compression == "bz2":
        return cast(BinaryIO, bz2.BZ2File(source, "rb"))
    if compression == "xz":
        return cast(BinaryIO, lzma.LZMAFile(source, "rb"))
    if compression == "zst":
        import zstandard

        reader = zstandard.ZstdDecompressor(max_window_size=1 << 27)
        return cast(BinaryIO, _Zstd(reader.stream_reader(source, read_across_frames=True)))
    return source


class _Zstd:
    """Reader that converts ZstdError to EOFError. zstandard does not report truncated input."""

    def __init__(self, inner: BinaryIO) -> None:
        import zstandard

        self._inner = inner
        self._error: type[Exception] = zstandard.ZstdError

    def read(self, size: int = -1) -> bytes:
        try:
            return self._inner.read(size)
        except self._error as error:
            raise EOFError(str(error)) from None

    def __enter__(self) -> _Zstd:
        return self

    def __exit__(self, *_: object) -> None:
        self._inner.close()


class _StrictTarInfo(tarfile.TarInfo):
    """A `TarInfo` that raises on a damaged header, where `tarfile` would silently stop reading."""

    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile, /) -> Self:
        try:
            return super().fromtarfile(archive)
        except (tarfile.TruncatedHeaderError, tarfile.InvalidHeaderError) as error:  # type: ignore[attr-defined]
            raise tarfile.ReadError(str(error)) from None


def _unpack_tar(source: BinaryIO, writer: _Writer) -> None:
    # Stream mode reads members in order and never seeks.
    with tarfile.open(
        fileobj=source, mode="r|", errorlevel=2, errors="surrogateescape", tarinfo=_StrictTarInfo
    ) as archive:
        for member in archive:
            parts = checked_name(member.name)
            if member.isdir():
                writer.directory(parts, member.mode)
            elif member.isfile():
                if member.mode & _SPECIAL:
                    raise UnsafeEntry(f"the member {member.name!r} is a setuid or setgid program")
                content = archive.extractfile(member)
                assert content is not None
                writer.file(parts, content, member.mode & 0o777, member.mtime)
            elif member.issym():
                writer.symlink(parts, member.linkname)
            elif member.islnk():
                writer.hardlink(parts, member.linkname)
            else:
                raise UnsafeEntry(
                    f"the member {member.name!r} is a device, pipe or other special file"
                )
            # TarFile keeps every member, which wastes memory on large archives.
            archive.members = []  # type: ignore[attr-defined]
    # Read to EOF so that the decompressor verifies its checksum.
    while data := source.read(CHUNK_BYTES):
        writer.skip(len(data))
    writer.finish()


def _is_embedded(archive: zipfile.ZipFile, source: BinaryIO) -> bool:
    """Return whether the zip that `zipfile` found is nested inside another archive.

    For example, if a zip that contains jar files is truncated, `zipfile` finds the last jar
    instead. Extra data on just one side of a zip does not imply nesting: an executable zip starts
    with a script.
    """
    start = min((each.header_offset for each in archive.infolist()), default=archive.start_dir)
    source.seek(0)
    starts_as_zip = source.read(len(_ZIP_MEMBER_SIGNATURE)) == _ZIP_MEMBER_SIGNATURE
    source.seek(-_ZIP_END_BYTES - len(archive.comment), os.SEEK_END)
    end = source.read(_ZIP_END_BYTES)
    if not end.startswith(_ZIP_END_SIGNATURE):
        return start > 0
    # A file that ends like a zip may still be an outer zip that was truncated right after an inner
    # one. Detect this by the inner zip's offsets, which do not match the positions in the file.
    directory_offset = int.from_bytes(end[16:20], "little")
    is_shifted = directory_offset not in (archive.start_dir, _ZIP64_OFFSET)
    return starts_as_zip and start > 0 and is_shifted


def _unpack_zip(source: BinaryIO, writer: _Writer) -> None:
    with zipfile.ZipFile(source) as archive:
        if _is_embedded(archive, source):
            raise zipfile.BadZipFile("it is truncated, or is another kind of archive")
        for member in archive.infolist():
            parts = checked_name(member.filename)
            # Archives from non-Unix systems have no modes.
            mode = member.external_attr >> 16 if member.create_system == 3 else 0
            kind = stat.S_IFMT(mode)
            if member.is_dir():
                writer.directory(parts, mode & 0o777 or 0o755)
            elif kind == stat.S_IFLNK:
                if member.file_size > _MAX_LINK:
                    raise UnsafeEntry(f"the member {member.filename!r} is not a valid link")
                with archive.open(member) as content:
                    target = content.read(_MAX_LINK + 1)
                writer.symlink(parts, os.fsdecode(target))
            elif kind in (0, stat.S_IFREG):
                if mode & _SPECIAL:
                    raise UnsafeEntry(
                        f"the member {member.filename!r} is a setuid or setgid program"
                    )
                with archive.open(member) as content:
                    writer.file(parts, content, mode & 0o777 if mode else 0o644)
            else:
                text = f"the member {member.filename!r} is a device, pipe or other special file"
                raise UnsafeEntry(text)
    writer.finish()
