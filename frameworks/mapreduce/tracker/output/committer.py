"""The output committer: claims a job's directory, commits parts and marks success.

Every step is idempotent, so it can be repeated after a crash. The core decides which attempt
commits.

    OUTPUT/_temporary/_job                owner marker: job id and tracker state URL
    OUTPUT/_temporary/_after-N            new owner, if the previous job never started
    OUTPUT/_temporary/ATTEMPT/part-00000  uncommitted part
    OUTPUT/part-00000                     committed part
    OUTPUT/_SUCCESS                       written last
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from frameworks.mapreduce.conf import MARK_SUCCESS
from frameworks.mapreduce.data import files
from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.tracker.state.directory import StateDirectory
from mesos_py.errors import AlreadyExists, NotFound
from mesos_py.telemetry import logs

log = logs.get("mapreduce.output")

TEMPORARY: Final = "_temporary"
SUCCESS: Final = "_SUCCESS"
_OWNER: Final = f"{TEMPORARY}/_job"
_AFTER: Final = "_after-"


@dataclass(frozen=True, slots=True)
class Owner:
    """The job that claimed an output directory, and its tracker's state URL if known."""

    job_id: str
    state: str = ""


def _after(number: int) -> str:
    return f"{TEMPORARY}/{_AFTER}{number}"


def _never(owner: Owner) -> bool:
    return False


class OutputCommitter:
    """Blocking operations on a job's output, usable from any thread. I/O errors propagate."""

    def __init__(self, spec: JobSpec) -> None:
        """Resolve the output URL. Raises InvalidValue for an unknown file system."""
        self.url = spec.output
        self._job_id = spec.job_id
        self._conf: Mapping[str, str] = spec.conf
        self._fs, path = files.resolve(spec.output, spec.conf, "output")
        self._path = path.rstrip("/")
        self._directory = StateDirectory(files.absolute(spec.output, spec.conf, "output"))

    def prepare(
        self,
        again: bool = False,
        state: str = "",
        is_abandoned: Callable[[Owner], bool] = _never,
    ) -> None:
        """Create the output directory and claim it for this job.

        Args:
            again: This is a resubmission, so the job may have created the directory already.
            state: The tracker's state URL, for the owner marker.
            is_abandoned: Decides whether another job's unused directory can be taken over.

        Raises:
            AlreadyExists: The directory exists, even if empty, or another job is creating it.
        """
        there = files.entry(self._fs, self._path) is not None
        owners = self._owners() if there else []
        owner = owners[-1] if owners else None
        name = _OWNER
        if owner is not None and owner.job_id == self._job_id:
            return
        if owner is not None and self._has_only_markers() and is_abandoned(owner):
            log.warning(
                "reusing output of a job that never started", output=self.url, job=owner.job_id
            )
            name = _after(len(owners))
        elif there and (owner is not None or not (again and self._has_only_markers())):
            raise self._exists_error()
        if not there:
            self._make()
        # Object stores have no real directories, so this exclusive create is the lock.
        try:
            self._directory.create(name, f"{self._job_id}\n{state}".encode())
        except AlreadyExists:
            raise self._exists_error() from None

    def undo(self) -> None:
        """Revert `prepare` for a rejected job."""
        if self._is_ours():
            self._remove_temporary()
            self._remove_if_empty()

    def commit(self, part_url: str) -> None:
        """Durably move a part into the output directory. Raises NotFound if it is missing."""
        _, source = files.resolve(part_url, self._conf, "part")
        name = source.rstrip("/").rpartition("/")[2]
        files.move(self._fs, source, f"{self._path}/{name}")

    def succeed(self) -> None:
        """Remove temporary files and write `_SUCCESS`, unless another job now owns the output."""
        self._remove_temporary()
        if self._owner():
            return
        self._fs.makedirs(self._path, exist_ok=True)
        if MARK_SUCCESS.of(self._conf):
            # An empty file is written atomically without a temporary file.
            self._fs.pipe_file(f"{self._path}/{SUCCESS}", b"")
        if files.is_local(self._fs):
            files.sync_directory(Path(self._path))

    def fail(self) -> None:
        """Remove temporary files, keeping committed parts.

        A directory left empty is removed too, so that the job can be rerun.
        """
        self._remove_temporary()
        self._remove_if_empty()

    def tidy(self) -> None:
        """Remove files written by late attempts, without touching those of a newer job."""
        self._remove_temporary()

    # --- Steps -----------------------------------------------------------------------------------

    def _make(self) -> None:
        directory = self._path.rpartition("/")[0]
        if directory:
            self._fs.makedirs(directory, exist_ok=True)
        try:
            self._fs.mkdir(self._path, create_parents=False)
        except FileExistsError:
            raise self._exists_error() from None

    def _owners(self) -> list[Owner]:
        """Return the directory's successive owners. All but the last never started."""
        found: list[Owner] = []
        while True:
            name = _after(len(found)) if found else _OWNER
            try:
                job_id, _, state = (
                    self._directory.read(name).decode(errors="replace").partition("\n")
                )
            except NotFound:
                return found
            found.append(Owner(job_id, state))

    def _owner(self) -> Owner | None:
        return next(reversed(self._owners()), None)

    def _is_ours(self) -> bool:
        owner = self._owner()
        return owner is not None and owner.job_id == self._job_id

    def _has_only_markers(self) -> bool:
        """Return whether the directory contains only owner markers."""
        names = [one.name for one in files.listing(self._fs, self._path)]
        own = _OWNER.rpartition("/")[2]
        return not names or (
            names == [TEMPORARY]
            and all(
                one == own or one.startswith(_AFTER) for one in self._directory.names(TEMPORARY)
            )
        )

    def _is_empty(self) -> bool:
        with suppress(OSError):
            return not files.listing(self._fs, self._path)
        return False

    def _remove_temporary(self) -> None:
        """Remove this job's temporary files only."""
        if self._is_ours():
            self._directory.remove_tree(TEMPORARY)
            return
        # Markers without a first owner are left over from an interrupted removal.
        cut_off = not self._owners()
        for name in self._directory.names(TEMPORARY):
            if self._is_mine(name) or (cut_off and name.startswith(_AFTER)):
                self._directory.remove_tree(f"{TEMPORARY}/{name}")
        directory = f"{self._path}/{TEMPORARY}"
        if files.entry(self._fs, directory) is not None:
            with suppress(OSError):
                # Fails harmlessly if another job has files here.
                self._fs.rmdir(directory)

    def _is_mine(self, attempt: str) -> bool:
        name = parse_attempt(attempt)
        return name is not None and name.job_id == self._job_id

    def _remove_if_empty(self) -> None:
        with suppress(FileNotFoundError):
            if not files.listing(self._fs, self._path):
                self._fs.rmdir(self._path)

    def _exists_error(self) -> AlreadyExists:
        owner = self._owner()
        job_id = "" if owner is None else owner.job_id
        by = ""
        if owner is not None:
            of = f" (tracker state: {owner.state})" if owner.state else ""
            by = f": {job_id} is writing it{of}"
        elif self._is_empty():
            by = " and is empty: remove it first"
        return AlreadyExists(
            f"output {self.url} already exists{by}", output=self.url, job_id=job_id
        )
