"""`SparkContext`, the entry point of a driver program."""

from __future__ import annotations

import getpass
import importlib.metadata
import logging
import os
import shutil
import sys
import tempfile
import threading
import time
import uuid
import weakref
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn, TypeVar

from frameworks.rdd import accumulators, properties, usermodules, validation
from frameworks.rdd.accumulators import Accumulator, AccumulatorParam
from frameworks.rdd.api import master_url
from frameworks.rdd.api.call_site import place
from frameworks.rdd.api.sources import Sources
from frameworks.rdd.api.status import StatusTracker
from frameworks.rdd.broadcasts import Broadcast
from frameworks.rdd.compute.paths import opened, url_of
from frameworks.rdd.conf import SparkConf
from frameworks.rdd.core.runner import Runner
from frameworks.rdd.errors import NotPicklable, Unsupported
from frameworks.rdd.sparkfiles import PACKED, SparkFiles, is_archive
from mesos_py.errors import Conflict, InvalidValue
from mesos_py.telemetry import logs

T = TypeVar("T")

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


class SparkContext(Sources):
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
        super().__init__()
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
        here = master_url.local(self.master) is not None
        values = dict(self.conf.getAll())
        validation.check_and_report(values, local=here)
        if serializer is not None:
            log.warning("serializer has no effect: elements are always pickled")
        if properties.LOG_LEVEL.name in values:
            self.setLogLevel(properties.LOG_LEVEL.of(values))
        name = f"local-{self.startTime}" if here else f"rdd-{uuid.uuid4().hex[:12]}"
        self.conf.setIfMissing("spark.app.id", name)
        self._batch = batchSize
        self._made_at = place()
        self._stopped = threading.Event()
        self._stopper = 0
        self._files: Path | None = None
        self._added: list[str] = []
        self._archives: list[str] = []
        with SparkContext._lock:
            self._only_one()
            self._runner: Runner | None = runner or master_url.start(self.conf)
            SparkContext._active = self
        try:
            self._add_given(pyFiles or (), values)
            if usermodules.script is not None and not here:
                self._add_script_modules(usermodules.script)
        except BaseException:
            self.stop()
            raise

    def _text(self, key: str) -> str:
        return str(self.conf.get(key, ""))

    def _only_one(self) -> None:
        other = SparkContext._active
        if other is not None:
            raise ValueError(
                "Cannot run multiple SparkContexts at once; existing SparkContext"
                f"(app={other.appName}, master={other.master}) created by {other._made_at}"
            )

    def _add_given(self, py_files: Sequence[str], conf: Mapping[str, str]) -> None:
        for path in filter(None, [*py_files, *properties.PY_FILES.of(conf)]):
            self.addPyFile(path)
        for path in properties.FILES.of(conf):
            self.addFile(path)
        for path in properties.ARCHIVES.of(conf):
            self.addArchive(path)

    def _add_script_modules(self, script: Path) -> None:
        with tempfile.NamedTemporaryFile() as file:
            if usermodules.bundle(script, Path(file.name)):
                copy = self._copied(*opened(file.name), usermodules.BUNDLE)
                self.runner.add_file(str(copy), python=True)

    @classmethod
    def getOrCreate(cls, conf: SparkConf | None = None) -> SparkContext:
        """Return the active context, or create one from `conf`.

        `conf` does not affect an existing context. If another thread is stopping the context, wait
        for that and create a new one.
        """
        while True:
            with SparkContext._lock:
                there = SparkContext._active
                if there is None:
                    return cls(conf=conf)
                if there._runner is not None:
                    if conf is not None:
                        given = dict(set(conf.getAll()) - set(SparkConf().getAll()))
                        validation.report_late(given, dict(there.conf.getAll()))
                    return there
            if not there._await_end():
                raise Conflict("this thread is currently stopping the context", app=there.appName)

    @classmethod
    def active(cls) -> SparkContext | None:
        """Return the active context, or None if there is none or it is stopping."""
        there = SparkContext._active
        return None if there is None or there._runner is None else there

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
                self._stopper = threading.get_ident()
        if runner is None:
            self._await_end()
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

    def _await_end(self) -> bool:
        """Wait for `stop` to finish.

        Returns False immediately if this thread is inside `stop`, for example in a signal handler.
        """
        return self._stopper != threading.get_ident() and self._stopped.wait()

    @property
    def runner(self) -> Runner:  # type: ignore[override]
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
        return importlib.metadata.version("mesos-py")

    @property
    def pythonVer(self) -> str:
        return f"{sys.version_info.major}.{sys.version_info.minor}"

    @property
    def pythonExec(self) -> str:
        return self._text("spark.pyspark.python") or sys.executable

    @property
    def _conf(self) -> SparkConf:
        """An alias of `conf` that is private in PySpark but widely used."""
        return self.conf

    @property
    def applicationId(self) -> str:
        return self._text("spark.app.id")

    @property
    def uiWebUrl(self) -> str | None:
        """The URL of the status page, or None if it is not served."""
        return self.runner.page_url

    def sparkUser(self) -> str:
        return self._text("spark.mesos_py.user") or getpass.getuser()

    def getConf(self) -> SparkConf:
        """Return a copy of the configuration. Changing it does not affect the context."""
        return SparkConf(False).setAll(self.conf.getAll())

    @property
    def resources(self) -> dict[str, object]:
        """The driver's custom resources, such as GPUs. Always empty."""
        return {}

    def statusTracker(self) -> StatusTracker:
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
        return accumulators.registered(value, accum_param)

    def addFile(self, path: str, recursive: bool = False) -> None:
        """Distribute a file to the tasks of later jobs, which find it with `SparkFiles.get`.

        `path` is a local path or fsspec URL. Adding it again has no effect. Raises InvalidValue if
        it does not exist or is a directory.
        """
        fs, source = opened(path)
        self._add(fs, source, python=False)

    def addPyFile(self, path: str) -> None:
        """Make a module or zip file importable in the driver and in the tasks of later jobs."""
        fs, source = opened(path)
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
        fs, source = opened(url)
        listed = url_of(fs, source) + path[len(url) :]
        if listed in self._archives:
            return
        copy = self._copied(fs, source, PACKED + (name or PurePosixPath(source).name))
        if not is_archive(copy):
            raise InvalidValue("path", path, "is not a zip or tar file")
        self.runner.add_file(self._kept(copy), python=False)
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
            copy = self._copied(fs, source, PurePosixPath(source).name)
            self.runner.add_file(self._kept(copy), python=python)
            self._added.append(url)

    def _copied(self, fs: Any, source: str, name: str) -> Path:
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

    def _kept(self, copy: Path) -> str:
        """Return a hard link to `copy` that survives replacement by a file of the same name."""
        kept = Path(tempfile.mkdtemp(prefix=".added-", dir=copy.parent)) / copy.name
        os.link(copy, kept)
        return str(kept)

    if not TYPE_CHECKING:  # otherwise mypy accepts any attribute

        def __getattr__(self, name: str) -> NoReturn:
            if name in ABSENT:
                raise Unsupported(f"SparkContext.{name} is not supported: {ABSENT[name]}")
            raise AttributeError(f"SparkContext has no attribute {name!r}", name=name, obj=self)


def _remove(directory: Path, pid: int) -> None:
    # Forked children also run finalizers but do not own the directory.
    if os.getpid() == pid:
        shutil.rmtree(directory, ignore_errors=True)


_HADOOP = "it needs Hadoop's classes, and there is no JVM; use textFile or pickleFile"

# Unsupported PySpark attributes -> the reason shown in the error.
ABSENT = {
    **dict.fromkeys(("_gateway", "_jsc", "_jvm"), "there is no JVM"),
    "dump_profiles": "tasks are not profiled",
    "show_profiles": "tasks are not profiled",
    **dict.fromkeys(
        ("hadoopFile", "hadoopRDD", "newAPIHadoopFile", "newAPIHadoopRDD", "sequenceFile"),
        _HADOOP,
    ),
}
