"""The fetcher subprocess, which downloads and extracts the URIs of one task.

It switches to the task's user before opening anything, so it has only the task's permissions. A
crash, timeout or kill affects only that task. See `job` for its protocol.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import json
import os
import resource
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

from agent.fetcher import archives, sources
from agent.fetcher.archives import CHUNK_BYTES, BadArchive, write_all
from agent.fetcher.job import FORMAT, Item, Job, Message
from agent.fetcher.restoring import Restorer
from agent.fetcher.tree import LimitExceeded, Tree, UnsafeEntry
from mesos_py.errors import MesosPyError
from mesos_py.model import sandbox_archive
from mesos_py.model.task_output import reuse_response_buffers

# Minimum interval between progress messages.
_PROGRESS_INTERVAL_S: Final = 0.5
# Extra address space allowed during extraction, mainly for decompression dictionaries.
_UNPACK_MEMORY_BYTES: Final = 1 << 30
_DISK: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS, errno.EIO})


class _Failure(Exception):
    """A job failure, with its category and message."""

    def __init__(self, kind: str, reason: str) -> None:
        super().__init__(kind, reason)
        self.kind = kind
        self.reason = reason


class _Reporter:
    """Writes messages to the agent, rate-limiting progress updates."""

    def __init__(self) -> None:
        self._reported_s = 0.0
        self.item = 0

    def report(self, message: Message) -> None:
        line = json.dumps({"item": self.item, **message})
        os.write(1, line.encode() + b"\n")

    def progress(self, message: Message) -> None:
        now_s = time.monotonic()
        if now_s - self._reported_s >= _PROGRESS_INTERVAL_S:
            self._reported_s = now_s
            self.report(message)


def main() -> None:
    """Read one job from stdin, run it and report progress on stdout."""
    os.umask(0o022)
    reuse_response_buffers()
    # A core dump could contain credentials.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    line = sys.stdin.buffer.readline()
    if not line:
        return
    job: Job = json.loads(line)
    threading.Thread(target=_exit_with_agent, daemon=True).start()
    reporter = _Reporter()
    code = 1
    try:
        run(job, reporter)
        reporter.report({"what": "done"})
        code = 0
    except _Failure as failure:
        reporter.report({"what": "failed", "kind": failure.kind, "why": failure.reason})
    except MemoryError:
        reporter.report({"what": "failed", "kind": "refused", "why": "needs too much memory"})
    except BrokenPipeError:
        pass
    except Exception as error:
        # Report unexpected errors too, so that the task's status names them.
        text = f"{type(error).__name__}: {error}"[:300]
        reporter.report({"what": "failed", "kind": "other", "why": text})
    # Skip interpreter cleanup, because library threads may be blocked on the network.
    os._exit(code)


def run(job: Job, reporter: _Reporter) -> None:
    """Switch to the task's user and fetch each item. Raises _Failure."""
    version = job.get("format", 1)
    if version != FORMAT:
        reason = f"job format {version!r} is not supported by the installed fetcher ({FORMAT})"
        raise _Failure("other", f"{reason}; restart the agent or upgrade mesos-py")
    fetched = [item["uri"] for item in job["items"] if item["source"] is None]
    try:
        sources.prepare(fetched)
    except sources.SourceError as error:
        raise _Failure("source", str(error)) from None
    if any(item["extract"] for item in job["items"]):
        with contextlib.suppress(ImportError):
            import zstandard  # noqa: F401
    _switch_user(job["user"])
    sandbox, sink = job["sandbox"], job["sink"]
    tree = Tree(sandbox, job["max_bytes"]) if sandbox is not None else None
    for number, item in enumerate(job["items"]):
        reporter.item = number
        reporter.report({"what": "start"})
        if tree is not None and item.get("outputs"):
            _restore(item, tree, reporter)
        elif tree is not None:
            _fetch(item, tree, reporter)
        else:
            assert sink is not None
            limit = Tree(-1, job["max_bytes"])
            copied = _copy(item, sink, limit, reporter)
            reporter.report({"what": "got", "bytes": copied})


def _exit_with_agent() -> None:
    while sys.stdin.buffer.read(4096):
        pass
    os._exit(1)


def _switch_user(user: tuple[int, int, list[int]] | None) -> None:
    if user is None:
        return
    uid, gid, groups = user
    try:
        os.setgroups(groups)
        os.setresgid(gid, gid, gid)
        os.setresuid(uid, uid, uid)
    except OSError as error:
        raise _Failure("other", f"cannot switch to uid {uid}: {error.strerror}") from None


def _fetch(item: Item, tree: Tree, reporter: _Reporter) -> None:
    """Fetch one item into the sandbox and extract it if requested."""
    form = archives.format_of(item["target"][-1]) if item["extract"] else None
    if form is not None and item["source"] is not None:
        # As in Mesos, a cached archive is extracted but not copied.
        _verify(item, item["source"], reporter)
        _unpack(sources.as_binary(item["source"]), form, item, tree, reporter)
        return
    mode = 0o755 if item["executable"] else 0o644
    try:
        fd = tree.file(item["target"], mode)
        try:
            copied = _copy(item, fd, tree, reporter)
        except BaseException:
            # Do not leave a partial file that looks complete.
            with contextlib.suppress(OSError):
                tree.remove(item["target"])
            raise
        finally:
            os.close(fd)
        reporter.report({"what": "got", "bytes": copied})
        if form is not None:
            _unpack(sources.as_binary(tree.read(item["target"])), form, item, tree, reporter)
    except UnsafeEntry as error:
        raise _Failure("refused", str(error)) from None
    except OSError as error:
        raise _write_failure(error) from None


def _restore(item: Item, tree: Tree, reporter: _Reporter) -> None:
    """Write another task's outputs to the sandbox."""

    def progress(written: int) -> None:
        reporter.progress({"what": "bytes", "bytes": written})

    def skipped(path: str, reason: str) -> None:
        reporter.report({"what": "skipped", "why": f"{path!r} {reason}"[:1000]})

    assert item["source"] is not None
    try:
        with open(item["source"], "rb") as stream:  # noqa: PTH123
            Restorer(sandbox_archive.read(stream), tree, progress, skipped).run(item["exclude"])
    except MesosPyError as error:
        raise _Failure("source", error.message) from None
    except UnsafeEntry as error:
        raise _Failure("refused", str(error)) from None
    except OSError as error:
        raise _write_failure(error) from None


def _copy(item: Item, fd: int, limit: Tree, reporter: _Reporter) -> int:
    """Copy an item to `fd`, verify it and return its size. Raises _Failure."""
    stream, total = _open_item(item)
    digest = hashlib.new(item["checksum"][0]) if item["checksum"] else None
    copied = 0
    try:
        if total is not None and item["source"] is None:
            reporter.report({"what": "bytes", "bytes": 0, "total": total})
        while data := _read(item, stream):
            limit.charge(len(data))
            try:
                write_all(fd, data)
            except OSError as error:
                raise _write_failure(error) from None
            if digest is not None:
                digest.update(data)
            copied += len(data)
            progress: Message = {"what": "bytes", "bytes": copied}
            if total is not None:
                progress["total"] = total
            reporter.progress(progress)
    except LimitExceeded as error:
        raise _Failure("refused", f"is {error}") from None
    finally:
        with contextlib.suppress(Exception):
            stream.close()
    if total is not None and copied != total:
        raise _Failure("source", f"ended after {copied} of {total} bytes")
    if digest is not None and item["checksum"] is not None:
        _compare(item["checksum"], digest.hexdigest())
    return copied


def _open_item(item: Item) -> sources.OpenSource:
    if item["source"] is not None:
        size = os.fstat(item["source"]).st_size
        return sources.OpenSource(sources.as_binary(item["source"]), size)
    try:
        return sources.open_uri(item["uri"])
    except Exception as error:
        raise _Failure("source", _redact(item, sources.error_text(error))) from None


def _read(item: Item, stream: sources.Stream) -> bytes:
    try:
        return stream.read(CHUNK_BYTES)
    except Exception as error:
        text = _redact(item, sources.error_text(error))
        raise _Failure("source", f"transfer failed: {text}") from None


def _verify(item: Item, fd: int, reporter: _Reporter) -> None:
    if item["checksum"] is None:
        return
    digest = hashlib.new(item["checksum"][0])
    at = 0
    while data := os.pread(fd, CHUNK_BYTES, at):
        digest.update(data)
        at += len(data)
        reporter.progress({"what": "bytes", "bytes": at})
    _compare(item["checksum"], digest.hexdigest())


def _compare(expected: tuple[str, str], found: str) -> None:
    kind, digits = expected
    if found != digits:
        raise _Failure("checksum", f"wrong checksum: {kind} is {found}, not {digits}")


def _unpack(
    source: BinaryIO, form: archives.Format, item: Item, tree: Tree, reporter: _Reporter
) -> None:
    moved = 0

    def progress(entries: int, written: int) -> None:
        nonlocal moved
        moved = written
        reporter.progress({"what": "bytes", "bytes": written})

    with source, _limit_memory():
        try:
            exact = item.get("upload", False)
            entries = archives.unpack(source, form, item["target"], tree, progress, exact=exact)
        except UnsafeEntry as error:
            raise _Failure("refused", f"not unpacked: {error}") from None
        except LimitExceeded as error:
            raise _Failure("refused", f"not unpacked: {error}") from None
        except BadArchive as error:
            raise _Failure("refused", str(error)) from None
        except OSError as error:
            raise _write_failure(error) from None
    reporter.report({"what": "unpacked", "entries": entries, "bytes": moved})


@contextlib.contextmanager
def _limit_memory() -> Iterator[None]:
    """Limit the address space during extraction, since an archive can demand huge buffers."""
    pages = int(Path("/proc/self/statm").read_text().split()[0])
    before = resource.getrlimit(resource.RLIMIT_AS)
    soft = pages * resource.getpagesize() + _UNPACK_MEMORY_BYTES
    if before[1] != resource.RLIM_INFINITY:
        soft = min(soft, before[1])
    resource.setrlimit(resource.RLIMIT_AS, (soft, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_AS, before)


def _write_failure(error: OSError) -> _Failure:
    text = os.strerror(error.errno) if error.errno else str(error)
    if error.errno == errno.ENOSPC:
        text = "the disk of the agent is full (no space left on device)"
    kind = "disk" if error.errno in _DISK else "other"
    return _Failure(kind, f"cannot be written: {text}")


def _redact(item: Item, text: str) -> str:
    """Redact the URI in a library's error message, because it may contain credentials."""
    return text.replace(item["uri"], item["shown"])
