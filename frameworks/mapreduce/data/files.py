"""URL resolution, listing and moving of files on any fsspec file system.

A path without a scheme is local, or on a file system mounted at the same path everywhere.
`hdfs:///path` maps to the default file system if one is set, so that Hadoop programs work without
HDFS.
"""

from __future__ import annotations

import errno
import os
import posixpath
import re
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple
from urllib.parse import quote

import msgspec

from frameworks.mapreduce import conf as properties
from mesos_py.errors import AlreadyExists, InvalidValue, MesosPyError, NotFound

DEFAULT_FS: Final = "MESOS_PY_MAPREDUCE_FS"

# URL scheme -> the mesos-py extra that it needs.
_EXTRAS: Final = {
    "s3": "s3",
    "s3a": "s3",
    "gs": "gs",
    "gcs": "gs",
    "abfs": "abfs",
    "az": "abfs",
    "hdfs": "hdfs",
    "sftp": "sftp",
    "ssh": "sftp",
}
# Object stores publish a file only when it is complete, and rename by copying.
OBJECT_STORES: Final = frozenset({"s3", "s3a", "gs", "gcs", "abfs", "az", "adl", "oss"})

_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*):/")

# fsspec has no types.
FileSystem = Any
Kind = Literal["file", "directory", "other"]


class Unreadable(MesosPyError):
    """Error reading an input file. `position` is the offset in the stored file, if known."""

    code = "unreadable"

    def __init__(self, url: str, reason: str, position: int | None = None) -> None:
        where = "" if position is None else f" at byte {position}"
        super().__init__(f"input {url}{where}: {reason}", url=url, position=position)
        self.url = url
        self.reason = reason
        self.position = position

    def __reduce__(self) -> tuple[object, ...]:
        return (type(self), (self.url, self.reason, self.position))


class Entry(NamedTuple):
    """A directory entry. `size` is in bytes, or -1 if unknown."""

    path: str
    kind: Kind
    size: int

    @property
    def name(self) -> str:
        return self.path.rstrip("/").rpartition("/")[2]


# --- URLs ----------------------------------------------------------------------------------------


def default_fs(conf: Mapping[str, str]) -> str:
    """Return the URL or path that `hdfs:///` maps to, or "" to leave it to the HDFS client."""
    found = properties.DEFAULT_FS.of(conf) or os.environ.get(DEFAULT_FS, "")
    scheme, _, rest = found.partition(":")
    own = scheme.lower() == "hdfs" and not rest.strip("/")
    return "" if own else found


def absolute(url: str, conf: Mapping[str, str], field: str = "url") -> str:
    """Return a URL that is independent of the working directory and environment.

    Globs are not expanded. Raises InvalidValue naming `field`.
    """
    if not url or "\0" in url:
        raise InvalidValue(field, url, "is not a valid file name")
    scheme = scheme_of(url)
    if scheme == "file":
        return "file://" + _local(url, field)
    rest = url[len(scheme) + 1 :]
    if scheme == "hdfs" and (not rest.startswith("//") or rest[2:3] in ("", "/")):
        return _under_default_fs(url, rest, conf, field)
    if "::" in rest:
        raise InvalidValue(field, url, "chains of file systems (::) are not supported")
    return f"{scheme}:{rest}"


def scheme_of(url: str) -> str:
    """Return the URL's lower-case scheme, or "file" for a plain path."""
    found = _SCHEME.match(url)
    return found[1].lower() if found else "file"


def local_path(url: str) -> str | None:
    """Return the path of a `file:///` URL, or None for any other URL."""
    return url.removeprefix("file://") if url.startswith("file:///") else None


def _local(url: str, field: str) -> str:
    path = url
    if _SCHEME.match(url):
        path = url[len("file:") :]
        if path.startswith("//"):
            host, slash, path = path[2:].partition("/")
            if host not in ("", "localhost"):
                raise InvalidValue(field, url, "refers to another host")
            path = slash + path
    return posixpath.normpath("/" + str(Path(path).absolute()).lstrip("/"))


def _under_default_fs(url: str, path: str, conf: Mapping[str, str], field: str) -> str:
    # A mapped path must not escape the root.
    if ".." in path.split("/"):
        raise InvalidValue(field, url, "must not contain ..")
    root = default_fs(conf)
    path = posixpath.normpath("/" + path.lstrip("/"))
    if not root:
        return f"hdfs://{path}"
    return absolute(root, {}, properties.DEFAULT_FS.name).removesuffix("/") + path


# --- File systems --------------------------------------------------------------------------------


def resolve(url: str, conf: Mapping[str, str], field: str = "url") -> tuple[FileSystem, str]:
    """Return the file system and path for a URL.

    Raises InvalidValue if the scheme is unknown or its package is not installed.
    """
    import fsspec
    from fsspec.implementations.local import LocalFileSystem

    full = absolute(url, conf, field)
    path = local_path(full)
    if path is not None:
        return LocalFileSystem(), path
    scheme = scheme_of(full)
    try:
        fs, path = fsspec.core.url_to_fs(full, **_options(scheme))
    except (ImportError, ValueError) as error:
        extra = _EXTRAS.get(scheme)
        hint = f"; install mesos-py[{extra}]" if extra else ""
        raise InvalidValue(field, url, f"{scheme}: cannot be used: {error}{hint}") from None
    except Exception as error:
        # Each fsspec backend has its own exception types.
        raise InvalidValue(
            field, url, f"{scheme}: cannot be used: {describe_error(error)}"
        ) from error
    return fs, path


def _options(scheme: str) -> dict[str, object]:
    options: dict[str, object] = {}
    if scheme in OBJECT_STORES:
        # Other processes write to the store, so cached listings go stale.
        options["use_listings_cache"] = False
    if scheme in ("http", "https"):
        options["encoded"] = True
        # Read the stored bytes, without transparent decompression.
        options["client_kwargs"] = {
            "auto_decompress": False,
            "trust_env": True,
            "headers": {"Accept-Encoding": "identity"},
        }
    return options


def url_of(url: str, path: str, fs: FileSystem) -> str:
    """Return the URL of `path` on the same file system as the absolute `url`."""
    if url.startswith("file:///"):
        return f"file://{path}"
    bare = url.rstrip("/")
    own = fs._strip_protocol(bare)
    # Only some backends include the host in their paths.
    if bare.endswith(own):
        return bare.removesuffix(own) + path
    return str(fs.unstrip_protocol(path))


def is_local(fs: FileSystem) -> bool:
    return bool(getattr(fs, "local_file", False))


def is_http(fs: FileSystem) -> bool:
    """Return whether `fs` is HTTP, which has no globs and marks directories with a slash."""
    return "http" in fs.protocol


def describe_error(error: BaseException) -> str:
    """Format an error from any file system on one line."""
    if isinstance(error, MesosPyError):
        return error.message
    status = getattr(error, "status", None)
    if isinstance(status, int):
        return f"the server returned HTTP {status} {getattr(error, 'message', '')}".rstrip()
    if isinstance(error, FileNotFoundError):
        return "does not exist"
    if isinstance(error, PermissionError):
        return "permission denied"
    if isinstance(error, OSError) and error.errno and error.strerror:
        return error.strerror
    text = " ".join(str(error).split())[:300]
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


@contextmanager
def reading(url: str) -> Iterator[None]:
    """Convert exceptions other than MesosPyError to Unreadable."""
    try:
        yield
    except MesosPyError:
        raise
    except Exception as error:
        raise Unreadable(url, describe_error(error)) from error


# --- Listing -------------------------------------------------------------------------------------


def entry(fs: FileSystem, path: str) -> Entry | None:
    """Return the entry at `path`, following symlinks, or None if it does not exist."""
    try:
        if is_local(fs):
            return _of_stat(path, Path(path).stat())
        return _of_info(fs.info(path))
    except FileNotFoundError, NotADirectoryError:
        return None


def listing(fs: FileSystem, path: str) -> list[Entry]:
    """List a directory in byte order, following symlinks. Broken ones have kind "other"."""
    if is_local(fs):
        found = list(_scan(path))
    elif is_http(fs):
        found = list(_list_http(fs, path))
    else:
        own = path.rstrip("/")
        # An object store may list the directory's own marker object.
        found = [
            one for one in map(_of_info, fs.ls(path, detail=True)) if one.path.rstrip("/") != own
        ]
    return sorted(found, key=lambda one: os.fsencode(one.name))


def _scan(path: str) -> Iterator[Entry]:
    with os.scandir(path) as found:
        for one in found:
            try:
                yield _of_stat(one.path, one.stat())
            except FileNotFoundError:
                if one.is_symlink():
                    yield Entry(one.path, "other", 0)


def _list_http(fs: FileSystem, url: str) -> Iterator[Entry]:
    # Parse an agent's sandbox listing (docs/reference/tasks/sandboxes.md).
    try:
        found = msgspec.json.decode(fs.cat_file(url), type=_Directory)
    except msgspec.MsgspecError:
        raise InvalidValue("url", url, "is not a directory on an agent's file server") from None
    if found.more:
        raise InvalidValue("url", url, f"has more than {len(found.entries)} entries")
    for one in found.entries:
        yield Entry(f"{url.rstrip('/')}/{quote(one.name)}", _kind(one.kind), one.size)


class _HttpEntry(msgspec.Struct):
    name: str
    kind: str
    size: int


class _Directory(msgspec.Struct):
    entries: list[_HttpEntry]
    more: bool = False


def _of_stat(path: str, found: os.stat_result) -> Entry:
    if stat.S_ISREG(found.st_mode):
        return Entry(path, "file", found.st_size)
    return Entry(path, "directory" if stat.S_ISDIR(found.st_mode) else "other", 0)


def _of_info(info: Mapping[str, Any]) -> Entry:
    size = info.get("size")
    return Entry(str(info["name"]), _kind(info["type"]), size if isinstance(size, int) else -1)


def _kind(text: str) -> Kind:
    if text == "file":
        return "file"
    return "directory" if text == "directory" else "other"


# --- Moving --------------------------------------------------------------------------------------


def move(fs: FileSystem, src: str, dst: str) -> None:
    """Move `src` to `dst`, replacing it and creating its parent directory.

    Local moves are atomic and durable. Elsewhere an interrupted move may leave `dst` missing or,
    except on object stores, partial, but `src` survives until `dst` is complete. Repeating the call
    is always safe. Raises NotFound if neither file exists.
    """
    if is_local(fs):
        _move_local(src, dst)
        return
    if not fs.exists(src):
        if fs.exists(dst):
            return
        raise NotFound("file", src, "does not exist")
    directory = dst.rstrip("/").rpartition("/")[0]
    if directory:
        fs.makedirs(directory, exist_ok=True)
    if fs.isdir(dst):
        raise AlreadyExists(f"{dst} is a directory", path=dst)
    if not _is_store(fs) and fs.exists(dst):
        # Not every file system overwrites on rename.
        fs.rm_file(dst)
    fs.mv(src, dst)
    if not fs.exists(dst):
        # Some backends ignore the result of a failed rename.
        raise OSError(errno.EIO, "destination is missing after the move", dst)


def _move_local(src: str, dst: str) -> None:
    target = Path(dst)
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        Path(src).replace(target)
    except FileNotFoundError:
        if target.exists():
            return
        raise NotFound("file", src, "does not exist") from None
    sync_directory(target.parent)


def sync_directory(path: Path) -> None:
    """Fsync a directory so that its entries survive a crash."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _is_store(fs: FileSystem) -> bool:
    names = fs.protocol if isinstance(fs.protocol, tuple) else (fs.protocol,)
    return not OBJECT_STORES.isdisjoint(names)


def has_atomic_writes(fs: FileSystem) -> bool:
    """Return whether files on `fs` become visible only once complete."""
    return _is_store(fs)
