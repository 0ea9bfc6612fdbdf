"""Job localization: downloading a job's specification and shipped files once per worker."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from frameworks.mapreduce.data import files
from frameworks.mapreduce.model import codec
from frameworks.mapreduce.model.job import JobSpec, Shipped
from frameworks.mapreduce.worker import failures
from frameworks.mapreduce.worker.failures import AttemptFailed, Blame
from frameworks.mapreduce.worker.work_dir import WorkDir, remove_tree
from frameworks.runtime import archives
from frameworks.runtime.processes import fork_child
from mesos_py.pools import exit_status

_SPEC: Final = "job.json"
_FILES: Final = "files"


class _FetchFailure(msgspec.Struct):
    blame: Blame
    message: str


def localize(dirs: WorkDir, job_id: str, job_url: str, log: int) -> JobSpec:
    """Download the job's files if needed and return its specification. Raises AttemptFailed.

    The first attempt downloads while others wait on a lock. It uses a child process, because fsspec
    may start threads, which would make later forks unsafe.
    """
    directory = dirs.job(job_id)
    try:
        directory.parent.mkdir(parents=True, exist_ok=True)
        with dirs.job_lock(job_id).open("wb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            spec = directory / _SPEC
            if not spec.exists():
                _fetch_in_child(directory, job_url, log)
            return codec.decode(JobSpec, spec.read_bytes(), "job.json")
    except OSError as error:
        raise failures.classify(error, "place", f"downloading the files of {job_id}") from error


def link_files(dirs: WorkDir, spec: JobSpec, cwd: Path) -> None:
    """Symlink each shipped file into `cwd`. Raises AttemptFailed."""
    shared = dirs.job(spec.job_id) / _FILES
    for one in spec.shipped:
        target = cwd / one.name
        try:
            target.parent.mkdir(parents=True, exist_ok=True)
            target.symlink_to(shared / one.name)
        except FileExistsError:
            raise AttemptFailed("job", f"shipped file: {one.name}: duplicate name") from None
        except OSError as error:
            raise failures.classify(error, "place", f"linking {one.name}") from error


def _fetch_in_child(directory: Path, job_url: str, log: int) -> None:
    read, write = os.pipe()
    with os.fdopen(read, "rb") as report:
        try:
            child = fork_child(
                lambda: _fetch(directory, job_url, write), fds=(write,), std=(log, log, log)
            )
        finally:
            os.close(write)
        try:
            received = report.read()
            code = child.ended(wait=True) or 0
        finally:
            child.kill()
    if received:
        trouble = msgspec.json.decode(received, type=_FetchFailure)
        raise AttemptFailed(trouble.blame, trouble.message)
    if code:
        raise AttemptFailed("place", f"fetching the job's files {exit_status.describe_exit(code)}")


def _fetch(directory: Path, job_url: str, report: int) -> int:
    try:
        _fetch_all(directory, job_url)
    except Exception as error:
        failed = failures.classify(error, "place", f"reading {job_url}")
        os.write(report, msgspec.json.encode(_FetchFailure(failed.blame, failed.message)))
        return 1
    return 0


def _fetch_all(directory: Path, job_url: str) -> None:
    fs, path = files.resolve(job_url, {})
    data = fs.cat_file(path)
    spec = codec.decode(JobSpec, data, "job.json")
    remove_tree(directory)
    shared = directory / _FILES
    shared.mkdir(parents=True)
    for one in spec.shipped:
        try:
            _fetch_one(one, shared, spec.conf)
        except Exception as error:
            blame: Blame = "place" if isinstance(error, OSError) else "job"
            if isinstance(error, FileNotFoundError):
                # A missing source file would fail on every host.
                blame = "job"
            raise failures.classify(error, blame, f"shipping {one.url} as {one.name}") from error
    # Write job.json last and atomically: it marks the download as complete.
    temporary = directory / f"{_SPEC}.part"
    temporary.write_bytes(data)
    temporary.rename(directory / _SPEC)


def _fetch_one(shipped: Shipped, shared: Path, conf: Mapping[str, str]) -> None:
    target = shared / shipped.name
    if not target.resolve().is_relative_to(shared.resolve()):
        raise AttemptFailed("job", f"shipped file: {shipped.name}: escapes the working directory")
    target.parent.mkdir(parents=True, exist_ok=True)
    fs, path = files.resolve(shipped.url, conf)
    if not shipped.archive:
        fs.get_file(path, str(target))
        with target.open("rb") as opened:
            is_script = opened.read(2) == b"#!"
        target.chmod(0o755 if shipped.executable or is_script else 0o644)
        return
    packed = target.with_name(f"{target.name}.packed")
    fs.get_file(path, str(packed))
    unpack(packed, target)
    packed.unlink()


def unpack(packed: Path, target: Path) -> None:
    """Extract a zip or tar archive into the new directory `target`, never outside it.

    Raises AttemptFailed for other file types.
    """
    if not archives.is_archive(packed):
        raise AttemptFailed("job", f"{target.name}: is not a zip or tar archive")
    target.mkdir()
    archives.extract(packed, target)
