"""`SparkContext`, the entry point of a driver program."""

from __future__ import annotations

import contextlib
import getpass
import importlib
import itertools
import logging
import os
import shutil
import sys
import tempfile
import threading
import time
import uuid
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any, ClassVar, Final, NoReturn, TypeVar

from frameworks.rdd import accumulators, properties, usermodules, validation
from frameworks.rdd.accumulators import Accumulator, AccumulatorParam
from frameworks.rdd.api import checkpoints, master_url
from frameworks.rdd.api.call_site import call_site, caller
from frameworks.rdd.api.jobs import JobResults
from frameworks.rdd.api.rdd import RDD
from frameworks.rdd.api.status import StatusTracker
from frameworks.rdd.broadcasts import Broadcast
from frameworks.rdd.compute import file_input, paths
from frameworks.rdd.compute.actions import RunJobFunction
from frameworks.rdd.compute.lineage import Node, PartitionerAwareUnion, Slices, Union
from frameworks.rdd.compute.parallelize import slices
from frameworks.rdd.compute.paths import resolve, url_of
from frameworks.rdd.compute.transformations import flatten
from frameworks.rdd.conf import SparkConf
from frameworks.rdd.core.runner import TAGS, Job, Runner
from frameworks.rdd.errors import NotPicklable, Unsupported
from frameworks.rdd.sparkfiles import ARCHIVE_PREFIX, SparkFiles
from frameworks.runtime.archives import is_archive
from mesos_py.errors import Conflict, InvalidValue
from mesos_py.telemetry import logs
from mesos_py.version import VERSION

T = TypeVar("T")
U = TypeVar("U")


_GROUP: Final = "spark.jobGroup.id"
_DESCRIPTION: Final = "spark.job.description"


log = logs.get("rdd.context")

# Spark log level -> mesos-py log level.
_LEVELS = {
    "ALL": "debug",
    "DEBUG": "debug",
    "TRACE": "debug",
    "INFO": "info",
    "WARN": "warning",
    "ERROR": "error",
    "FATAL": "error",
    "OFF": "error",
}


class SparkContext:
    """The entry point for creating RDDs and running jobs. A process can have one at a time.

    Methods that read files accept any path or URL that fsspec supports, including comma-separated
    lists, globs and directories. They list the files immediately and raise InvalidValue if a path
    does not exist. Job groups, tags and local properties apply to the thread that sets them.

    Args:
        master: `local[N]`, `HOST:PORT` or a `zk://` URL. Defaults to `local[*]`.
        appName: The application name. Defaults to the script name.
        sparkHome: Accepted for compatibility.
        pyFiles: Files to pass to `addPyFile`.
        environment: Environment variables for executors.
        batchSize: The maximum batch size of `parallelize`; 0 means 1,024.
        serializer: Ignored; elements are always pickled.
        conf: Properties. The other arguments override them.
        runner: Runs jobs in place of `master`; for tests and embedding.

    Raises:
        ValueError: Another context is active.
        InvalidValue: The master or a property is invalid.
    """

    PACKAGE_EXTENSIONS: ClassVar[tuple[str, ...]] = (".zip", ".egg", ".jar")

    _active: ClassVar[SparkContext | None] = None
    _lock: ClassVar[threading.RLock] = threading.RLock()

    def __init__(
        self,
        master: str | None = None,
        appName: str | None = None,
        sparkHome: str | None = None,
        pyFiles: Sequence[str] | None = None,
        environment: Mapping[str, object] | None = None,
        batchSize: int = 0,
        serializer: object = None,
        conf: SparkConf | None = None,
        *,
        runner: Runner | None = None,
    ) -> None:
        self._thread = threading.local()
        self._checkpoint_dir: str | None = None
        self._marked: dict[int, Node] = {}
        self._checkpoint_lock = threading.RLock()
        self._ids = itertools.count()
        self._shuffle_ids = itertools.count()
        self.conf = SparkConf(False).setAll((conf or SparkConf()).getAll())
        given = {"spark.master": master, "spark.app.name": appName, "spark.home": sparkHome}
        self.conf.setAll((key, value) for key, value in given.items() if value is not None)
        self.environment = dict(environment or {})
        for key, value in self.environment.items():
            self.conf.setExecutorEnv(key, str(value))
        self.conf.setIfMissing("spark.master", "local[*]")
        self.conf.setIfMissing("spark.app.name", Path(sys.argv[0] or "shell").name)
        self.master = self._text("spark.master")
        self.appName = self._text("spark.app.name")
        self.sparkHome = self.conf.get("spark.home")
        self.startTime = int(time.time() * 1000)
        local = master_url.parse_local(self.master) is not None
        values = dict(self.conf.getAll())
        validation.check_and_report(values, local=local)
        if serializer is not None:
            log.warning("serializer has no effect: elements are always pickled")
        if properties.LOG_LEVEL.name in values:
            self.setLogLevel(properties.LOG_LEVEL.of(values))
        name = f"local-{self.startTime}" if local else f"rdd-{uuid.uuid4().hex[:12]}"
        self.conf.setIfMissing("spark.app.id", name)
        self._batch = batchSize
        self._created_at = call_site()
        self._stopped = threading.Event()
        self._stopping_thread = 0
        self._files: Path | None = None
        self._added: list[str] = []
        self._archives: list[str] = []
        with SparkContext._lock:
            self._check_no_active_context()
            self._runner: Runner | None = runner or master_url.start(self.conf)
            SparkContext._active = self
        try:
            self._add_initial_files(pyFiles or (), values)
            if usermodules.script is not None and not local:
                self._add_script_modules(usermodules.script)
        except BaseException:
            self.stop()
            raise

    def _text(self, key: str) -> str:
        return str(self.conf.get(key, ""))

    def _check_no_active_context(self) -> None:
        other = SparkContext._active
        if other is not None:
            raise ValueError(
                "Cannot run multiple SparkContexts at once; existing SparkContext"
                f"(app={other.appName}, master={other.master}) created by {other._created_at}"
            )

    def _add_initial_files(self, py_files: Sequence[str], conf: Mapping[str, str]) -> None:
        for path in filter(None, [*py_files, *properties.PY_FILES.of(conf)]):
            self.addPyFile(path)
        for path in properties.FILES.of(conf):
            self.addFile(path)
        for path in properties.ARCHIVES.of(conf):
            self.addArchive(path)

    def _add_script_modules(self, script: Path) -> None:
        with tempfile.NamedTemporaryFile() as file:
            if usermodules.bundle(script, Path(file.name)):
                copy = self._copy_file(*resolve(file.name), usermodules.BUNDLE)
                self.runner.add_file(str(copy), python=True)

    @classmethod
    def getOrCreate(cls, conf: SparkConf | None = None) -> SparkContext:
        """Return the active context, or create one from `conf`.

        `conf` does not affect an existing context. If another thread is stopping the context, wait
        for that and create a new one.
        """
        while True:
            with SparkContext._lock:
                existing = SparkContext._active
                if existing is None:
                    return cls(conf=conf)
                if existing._runner is not None:
                    if conf is not None:
                        given = dict(set(conf.getAll()) - set(SparkConf().getAll()))
                        validation.report_late(given, dict(existing.conf.getAll()))
                    return existing
            if not existing._await_stop():
                raise Conflict(
                    "this thread is currently stopping the context", app=existing.appName
                )

    @classmethod
    def active(cls) -> SparkContext | None:
        """Return the active context, or None if there is none or it is stopping."""
        existing = SparkContext._active
        return None if existing is None or existing._runner is None else existing

    @classmethod
    def setSystemProperty(cls, key: str, value: str) -> None:
        """Raise InvalidValue, because there is no JVM. Use `SparkConf.set` instead."""
        raise InvalidValue("key", key, "there is no JVM; set the property on SparkConf")

    # --- Lifecycle -------------------------------------------------------------------------------

    def __enter__(self) -> SparkContext:
        return self

    def __exit__(self, *exc: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Cancel all jobs and wait for the executors to exit. Idempotent and thread-safe."""
        with SparkContext._lock:
            runner, self._runner = self._runner, None
            if runner is not None:
                self._stopping_thread = threading.get_ident()
        if runner is None:
            self._await_stop()
            return
        try:
            runner.stop()
        finally:
            with SparkContext._lock:
                SparkContext._active = None
                files, self._files = self._files, None
                if files is not None:
                    sys.path[:] = [each for each in sys.path if not each.startswith(str(files))]
                    SparkFiles.root = None
                    shutil.rmtree(files, ignore_errors=True)
            self._stopped.set()

    def _await_stop(self) -> bool:
        """Wait for `stop` to finish.

        Returns False immediately if this thread is inside `stop`, for example in a signal handler.
        """
        return self._stopping_thread != threading.get_ident() and self._stopped.wait()

    @property
    def runner(self) -> Runner:
        """The engine that runs jobs. Raises Conflict after the context has stopped."""
        if self._runner is None:
            raise Conflict("Cannot call methods on a stopped SparkContext", app=self.appName)
        return self._runner

    def __reduce__(self) -> NoReturn:
        raise NotPicklable(
            "The SparkContext is used inside a task. It exists only in the driver: a function "
            "passed to a transformation or action can use broadcast variables and accumulators, "
            "but not the context or an object that refers to it"
        )

    def __repr__(self) -> str:
        return f"<SparkContext master={self.master} appName={self.appName}>"

    # --- Attributes ------------------------------------------------------------------------------

    @property
    def version(self) -> str:
        """The mesos-py version."""
        return VERSION

    @property
    def pythonVer(self) -> str:
        """The driver's Python version as `major.minor`."""
        return f"{sys.version_info.major}.{sys.version_info.minor}"

    @property
    def pythonExec(self) -> str:
        """`spark.pyspark.python`, or else the driver's interpreter."""
        return self._text("spark.pyspark.python") or sys.executable

    @property
    def _conf(self) -> SparkConf:
        """An alias of `conf` that is private in PySpark but widely used."""
        return self.conf

    @property
    def applicationId(self) -> str:
        """The id of this application, from `spark.app.id`."""
        return self._text("spark.app.id")

    @property
    def uiWebUrl(self) -> str | None:
        """The URL of the status page, or None if it is not served."""
        return self.runner.page_url

    def sparkUser(self) -> str:
        """Return the user that executors run as."""
        return self._text("spark.mesos_py.user") or getpass.getuser()

    def getConf(self) -> SparkConf:
        """Return a copy of the configuration. Changing it does not affect the context."""
        return SparkConf(False).setAll(self.conf.getAll())

    @property
    def resources(self) -> dict[str, object]:
        """The driver's custom resources, such as GPUs. Always empty."""
        return {}

    def statusTracker(self) -> StatusTracker:
        """Return a `StatusTracker` for this context's jobs and stages."""
        return StatusTracker(self.runner)

    def setLogLevel(self, logLevel: str) -> None:
        """Set the driver's log level: ALL, TRACE, DEBUG, INFO, WARN, ERROR, FATAL or OFF.

        Raises InvalidValue for any other level.
        """
        level = _LEVELS.get(logLevel.upper())
        if level is None:
            raise InvalidValue("logLevel", logLevel, f"is not one of {', '.join(_LEVELS)}")
        if level in ("debug", "info") and not logging.getLogger(logs.ROOT).hasHandlers():
            # Python's fallback handler drops everything below warnings.
            logs.setup(level)
        logs.set_level(level)

    def next_id(self) -> int:
        return next(self._ids)

    def next_shuffle_id(self) -> int:
        return next(self._shuffle_ids)

    def rdd(self, node: Node) -> RDD[Any]:
        """Wrap a lineage node in an RDD."""
        return RDD(node, self)

    @property
    def defaultParallelism(self) -> int:
        """`spark.default.parallelism`, else the current slot count, or 2 without executors."""
        given = self.conf.number("spark.default.parallelism", 0, 0)
        return given or self.runner.slots or 2

    @property
    def defaultMinPartitions(self) -> int:
        """The default `minPartitions` for files: `defaultParallelism`, at most 2."""
        return min(self.defaultParallelism, 2)

    # --- Creating RDDs ---------------------------------------------------------------------------

    def parallelize(self, c: Iterable[T], numSlices: int | None = None) -> RDD[T]:
        """Distribute a local collection as an RDD with `numSlices` partitions.

        The elements are pickled immediately. Raises NotPicklable, naming the offending element.
        """
        count = _positive_count("numSlices", numSlices, self.defaultParallelism)
        parts = slices(c, count, self._batch)
        result = self.rdd(Slices(self.next_id(), count, place=call_site(), slices=parts))
        return result.mapPartitions(flatten) if isinstance(c, range) else result

    def range(
        self, start: int, end: int | None = None, step: int = 1, numSlices: int | None = None
    ) -> RDD[int]:
        """Create an RDD of integers. The arguments work as in the built-in `range`."""
        numbers = range(start) if end is None else range(start, end, step)
        return self.parallelize(numbers, numSlices)

    def emptyRDD(self) -> RDD[Any]:
        """Create an RDD with no elements and no partitions."""
        return self.rdd(Slices(self.next_id(), 0, place=call_site(), slices=()))

    def union(self, rdds: Sequence[RDD[Any]]) -> RDD[Any]:
        """Concatenate RDDs. If all have the same partitioner, merge them partition by partition."""
        if not rdds:
            raise InvalidValue("rdds", rdds, "must not be empty")
        parents = tuple(each._captured() for each in rdds)
        first = parents[0].partitioner
        if first is not None and all(each.partitioner == first for each in parents):
            count = first.partitions
            return self.rdd(
                PartitionerAwareUnion(
                    self.next_id(), count, parents, partitioner=first, place=call_site()
                )
            )
        count = sum(each.partitions for each in parents)
        return self.rdd(Union(self.next_id(), count, parents, place=call_site()))

    # --- Reading files ---------------------------------------------------------------------------

    def textFile(
        self, name: str, minPartitions: int | None = None, use_unicode: bool = True
    ) -> RDD[Any]:
        """Read text files as an RDD of lines without line terminators.

        The input is split into at least `minPartitions` parts, but compressed files are never
        split. With `use_unicode=False`, lines are bytes.
        """
        files = paths.list_files(name)
        wanted = _positive_count("minPartitions", minPartitions or None, self.defaultMinPartitions)
        read = file_input.read_text if use_unicode else file_input.read_lines
        return self._file_rdd(file_input.split_evenly(files, wanted), read)

    def wholeTextFiles(
        self, path: str, minPartitions: int | None = None, use_unicode: bool = True
    ) -> RDD[Any]:
        """Read text files as `(path, content)` pairs. Intended for many small files."""
        files = paths.list_files(path, skip_directories=True)
        wanted = _positive_count("minPartitions", minPartitions or None, self.defaultMinPartitions)
        read = file_input.read_whole_text if use_unicode else file_input.read_whole_bytes
        return self._file_rdd(file_input.group_files(files, wanted), read)

    def binaryFiles(self, path: str, minPartitions: int | None = None) -> RDD[tuple[str, bytes]]:
        """Read binary files as `(path, bytes)` pairs."""
        files = paths.list_files(path, skip_directories=True)
        wanted = _positive_count("minPartitions", minPartitions or None, self.defaultMinPartitions)
        return self._file_rdd(file_input.group_files(files, wanted), file_input.read_binary)

    def binaryRecords(self, path: str, recordLength: int) -> RDD[bytes]:
        """Read binary files as fixed-length records of `recordLength` bytes."""
        size = _positive_count("recordLength", recordLength, 1)
        files = paths.list_files(path)
        pieces = file_input.split_evenly(files, self.defaultMinPartitions, size)
        return self._file_rdd(pieces, partial(file_input.read_records, size))

    def pickleFile(self, name: str, minPartitions: int | None = None) -> RDD[Any]:
        """Read the output of `RDD.saveAsPickleFile`, with one partition per file."""
        return self._file_rdd(
            file_input.one_per_file(paths.list_files(name)), file_input.read_pickles
        )

    def _file_rdd(
        self,
        pieces: Sequence[Sequence[file_input.FileSplit]],
        read: Callable[[file_input.FileSplit], Iterator[Any]],
    ) -> RDD[Any]:
        node = file_input.FileSource(
            self.next_id(), len(pieces), place=call_site(), pieces=pieces, read=read
        )
        return self.rdd(node)

    # --- Thread-local job properties -------------------------------------------------------------

    @property
    def _local(self) -> dict[str, str]:
        if not hasattr(self._thread, "values"):
            self._thread.values = {}
        values: dict[str, str] = self._thread.values
        return values

    def setLocalProperty(self, key: str, value: str | None) -> None:
        """Set a property for this thread's jobs, visible in `TaskContext`. None unsets it."""
        if value is None:
            self._local.pop(key, None)
        else:
            self._local[key] = str(value)

    def getLocalProperty(self, key: str) -> str | None:
        """Return a property set in this thread, or None."""
        return self._local.get(key)

    def setJobGroup(self, groupId: str, description: str, interruptOnCancel: bool = False) -> None:
        """Assign this thread's future jobs to a group, for use with `cancelJobGroup`.

        `interruptOnCancel` is ignored: cancelled tasks are always interrupted.
        """
        self.setLocalProperty(_GROUP, groupId)
        self.setLocalProperty(_DESCRIPTION, description)

    def setInterruptOnCancel(self, interruptOnCancel: bool) -> None:
        """Do nothing: cancelled tasks are always interrupted."""

    def setJobDescription(self, value: str | None) -> None:
        """Set the description that the status page shows for this thread's jobs."""
        self.setLocalProperty(_DESCRIPTION, value)

    def addJobTag(self, tag: str) -> None:
        """Add a tag to this thread's jobs. Raises ValueError if it is empty or contains a comma."""
        self._set_tags(self.getJobTags() | {_check_tag(tag)})

    def removeJobTag(self, tag: str) -> None:
        """Remove a tag from this thread's future jobs, if it is set."""
        self._set_tags(self.getJobTags() - {_check_tag(tag)})

    def getJobTags(self) -> set[str]:
        """Return the tags applied to this thread's jobs."""
        return set(filter(None, self._local.get(TAGS, "").split(",")))

    def clearJobTags(self) -> None:
        """Remove all tags from this thread's future jobs."""
        self._set_tags(set())

    def _set_tags(self, tags: set[str]) -> None:
        self.setLocalProperty(TAGS, ",".join(sorted(tags)) or None)

    @contextlib.contextmanager
    def in_group(self, group: str, description: str) -> Iterator[None]:
        """Set the job group for the duration of a `with` block."""
        before = dict(self._local)
        self.setJobGroup(group, description)
        try:
            yield
        finally:
            self._thread.values = before

    def inherited(self, function: Callable[[], U], *, named: bool = True) -> Callable[[], U]:
        """Wrap `function` to run in another thread with this thread's job properties.

        With `named`, its jobs also use the current call site, because the other thread has no user
        frames.
        """
        values, called = dict(self._local), caller() if named else None

        def run() -> U:
            self._thread.values = dict(values)
            self._thread.called = called
            return function()

        return run

    # --- Cancellation ----------------------------------------------------------------------------

    def cancelJobGroup(self, groupId: str) -> None:
        """Cancel the running jobs of a group. Later jobs in the group are not affected."""
        self.runner.cancel(groupId, f"job group {groupId} was cancelled")

    def cancelJobsWithTag(self, tag: str) -> None:
        """Cancel the running jobs that have `tag`."""
        self.runner.cancel_tag(_check_tag(tag), f"jobs with the tag {tag} were cancelled")

    def cancelAllJobs(self) -> None:
        """Cancel all running jobs."""
        self.runner.cancel(None, "all jobs were cancelled")

    # --- Running jobs ----------------------------------------------------------------------------

    def runJob(
        self,
        rdd: RDD[Any],
        partitionFunc: Callable[[Iterator[Any]], Any],
        partitions: Sequence[int] | None = None,
        allowLocal: bool = False,
    ) -> list[Any]:
        """Run `partitionFunc` on `partitions` (default: all) and concatenate the results.

        `allowLocal` is ignored.
        """
        parts = self.run(rdd.node, RunJobFunction(partitionFunc), partitions)
        return [each for part in parts for each in part]

    def run(
        self,
        node: Node,
        function: Callable[[int, Iterator[Any]], U],
        splits: Sequence[int] | None = None,
    ) -> list[U]:
        """Run `function(split, elements)` on `splits` (default: all); return results in order."""
        return [value for _, value in sorted(self.results(node, function, splits), key=_index)]

    def results(
        self,
        node: Node,
        function: Callable[[int, Iterator[Any]], U],
        splits: Sequence[int] | None = None,
    ) -> JobResults[U]:
        """Start a job and return an iterator over its results in completion order."""
        wanted = list(range(node.partitions) if splits is None else splits)
        for each in wanted:
            if not 0 <= each < node.partitions:
                raise InvalidValue(
                    "partitions", each, f"is out of range: there are {node.partitions}"
                )
        action, where = getattr(self._thread, "called", None) or caller()
        local_properties = dict(self._local)
        job = Job(
            node,
            function,
            list(dict.fromkeys(wanted)),
            action,
            where,
            local_properties.get(_GROUP, ""),
            local_properties.get(_DESCRIPTION, ""),
            local_properties,
        )
        results = self.runner.run(job) if wanted else None
        return JobResults(results, wanted, partial(self._write_checkpoints, node))

    # --- Checkpoints -----------------------------------------------------------------------------

    def setCheckpointDir(self, dirName: str) -> None:
        """Set the checkpoint directory, which all executors must be able to access.

        Each context writes to its own subdirectory. Checkpoints are not deleted.
        """
        fs, path = resolve(dirName)
        path = f"{path.rstrip('/')}/{uuid.uuid4()}"
        fs.makedirs(path)
        self._checkpoint_dir = url_of(fs, path)

    def getCheckpointDir(self) -> str | None:
        """Return this context's checkpoint directory, or None if it is not set."""
        return self._checkpoint_dir

    def mark(self, node: Node) -> None:
        """Mark `node` to be checkpointed after the next job that uses it."""
        with self._checkpoint_lock:
            if not node.checkpoint:
                self._marked[node.id] = node

    def _write_checkpoints(self, node: Node) -> None:
        with self._checkpoint_lock:
            found = checkpoints.find_marked(node, set(self._marked)) if self._marked else []
            for each in found:
                del self._marked[each.id]
        for each in found:
            checkpoints.write(self, each, f"{self._checkpoint_dir}/rdd-{each.id}")

    # --- Shared variables and files --------------------------------------------------------------

    def broadcast(self, value: T) -> Broadcast[T]:
        """Create a read-only variable that is sent to each executor once, on first use."""
        return Broadcast(self.runner.broadcast(value), value, self.runner)

    def accumulator(
        self, value: T, accum_param: AccumulatorParam[T] | None = None
    ) -> Accumulator[T]:
        """Create an accumulator with the initial `value`.

        Raises TypeError if `value` is not a number and `accum_param` is None.
        """
        return accumulators.create(value, accum_param)

    def addFile(self, path: str, recursive: bool = False) -> None:
        """Distribute a file to the tasks of later jobs, which find it with `SparkFiles.get`.

        `path` is a local path or fsspec URL. Adding it again has no effect. Raises InvalidValue if
        it does not exist or is a directory.
        """
        fs, source = resolve(path)
        self._add(fs, source, python=False)

    def addPyFile(self, path: str) -> None:
        """Make a module or zip file importable in the driver and in the tasks of later jobs."""
        fs, source = resolve(path)
        name = PurePosixPath(source).name
        self._add(fs, source, python=True)
        assert self._files is not None
        packed = name.endswith(self.PACKAGE_EXTENSIONS)
        entry = str(self._files / name if packed else self._files)
        if entry not in sys.path:
            usermodules.prepend([*sys.path[:1], entry])
        importlib.invalidate_caches()

    def addArchive(self, path: str) -> None:
        """Distribute a zip or tar file to the tasks of later jobs.

        `SparkFiles.get(name)` returns the extracted directory, where `name` is the file name or the
        part of `path` after `#`. Raises InvalidValue if the file is missing or not an archive.
        """
        url, _, name = path.partition("#")
        fs, source = resolve(url)
        listed = url_of(fs, source) + path[len(url) :]
        if listed in self._archives:
            return
        copy = self._copy_file(fs, source, ARCHIVE_PREFIX + (name or PurePosixPath(source).name))
        if not is_archive(copy):
            raise InvalidValue("path", path, "is not a zip or tar file")
        self.runner.add_file(self._pin_file(copy), python=False)
        self._archives.append(listed)

    @property
    def listArchives(self) -> list[str]:
        """The URLs added with `addArchive`."""
        return list(self._archives)

    @property
    def listFiles(self) -> list[str]:
        """The URLs added with `addFile` and `addPyFile`."""
        return list(self._added)

    def _add(self, fs: Any, source: str, *, python: bool) -> None:
        url = url_of(fs, source)
        if url not in self._added:
            copy = self._copy_file(fs, source, PurePosixPath(source).name)
            self.runner.add_file(self._pin_file(copy), python=python)
            self._added.append(url)

    def _copy_file(self, fs: Any, source: str, name: str) -> Path:
        """Copy `source` into the driver's files directory as `name`, replacing any existing
        file.
        """
        if fs.isdir(source):
            raise InvalidValue("path", source, "is a directory; addArchive takes an archive of it")
        if not fs.exists(source):
            raise InvalidValue("path", source, "no such file")
        with SparkContext._lock:
            if self._files is None:
                self._files = Path(tempfile.mkdtemp(prefix="spark-files-"))
                # Clean up even if the program exits without calling `stop`.
                weakref.finalize(self, _remove, self._files, os.getpid())
                SparkFiles.root = str(self._files)
            copy = self._files / name
            unfinished = self._files / f".{name}.part"
            fs.get_file(source, str(unfinished))
            # Rename, because executors may still be fetching the previous file.
            unfinished.rename(copy)
        return copy

    def _pin_file(self, copy: Path) -> str:
        """Return a hard link to `copy` that survives replacement by a file of the same name."""
        link = Path(tempfile.mkdtemp(prefix=".added-", dir=copy.parent)) / copy.name
        os.link(copy, link)
        return str(link)

    if not TYPE_CHECKING:  # otherwise mypy accepts any attribute

        def __getattr__(self, name: str) -> NoReturn:
            if name in UNSUPPORTED:
                raise Unsupported(f"SparkContext.{name} is not supported: {UNSUPPORTED[name]}")
            raise AttributeError(f"SparkContext has no attribute {name!r}", name=name, obj=self)


def _check_tag(tag: str) -> str:
    if not tag or "," in tag:
        raise ValueError("Spark job tag cannot be an empty string or contain a comma")
    return tag


def _index(pair: tuple[int, Any]) -> int:
    return pair[0]


def _positive_count(name: str, given: int | None, default: int) -> int:
    if given is None:
        return default
    if int(given) < 1:
        raise InvalidValue(name, given, "must be 1 or more")
    return int(given)


def _remove(directory: Path, pid: int) -> None:
    # Forked children also run finalizers but do not own the directory.
    if os.getpid() == pid:
        shutil.rmtree(directory, ignore_errors=True)


_HADOOP = "it needs Hadoop's classes, and there is no JVM; use textFile or pickleFile"

# Unsupported PySpark attributes -> the reason shown in the error.
UNSUPPORTED = {
    **dict.fromkeys(("_gateway", "_jsc", "_jvm"), "there is no JVM"),
    "dump_profiles": "tasks are not profiled",
    "show_profiles": "tasks are not profiled",
    **dict.fromkeys(
        ("hadoopFile", "hadoopRDD", "newAPIHadoopFile", "newAPIHadoopRDD", "sequenceFile"),
        _HADOOP,
    ),
}
