"""The `local[N]` backend: one executor with N slots, run as a child of the driver.

The executor watches its parent process and its link, so it always exits with the driver. A dead
executor is replaced by one with a new id.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from frameworks.rdd import properties
from frameworks.rdd.compat import importer
from frameworks.rdd.driver.backend import BlockServer, Listener
from frameworks.rdd.driver.executor_links import Link
from frameworks.rdd.executor.settings import HASH_SEED_ENV, Settings
from frameworks.rdd.protocol.messages import FromDriver, FromExecutor, Hello, Shutdown
from mesos_py.errors import MesosPyError, shortened
from mesos_py.pools import exit_status
from mesos_py.telemetry import logs

_IP: Final = "127.0.0.1"
_HOST: Final = "localhost"
_SHUTDOWN_TIMEOUT_S: Final = 10.0
_TERM_S: Final = 5.0
# Give up after this many consecutive executors exit without registering.
_MAX_FAILED_STARTS: Final = 3
_log = logs.get("rdd.local")


class LocalBackend:
    """A `Backend` that runs one executor on the driver's machine."""

    elastic = False

    def __init__(self, slots: int, conf: Mapping[str, str] | None = None) -> None:
        """Read the configuration. Raises InvalidValue for an invalid property."""
        conf = conf or {}
        self._slots = slots
        self._storage_bytes = int(
            properties.EXECUTOR_MEMORY.of(conf) * properties.MEMORY_FRACTION.of(conf)
        )
        self._worker_memory_bytes = properties.WORKER_MEMORY.of(conf)
        self._reuse = properties.WORKER_REUSE.of(conf)
        self._base = properties.LOCAL_DIR.of(conf).partition(",")[0].strip() or None
        self._env = properties.executor_environment(conf)
        self._secret = secrets.token_hex(32)
        self._link = Link(self._secret, self)
        self._lock = threading.Lock()
        self._directory: Path | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._supervisor: threading.Thread | None = None
        self._number = 0
        self._registered_id = ""  # id of the registered executor
        self._dropped: dict[str, str] = {}
        self._stopping = False

    @property
    def blocks(self) -> BlockServer:
        return self._link

    def start(self, listener: Listener) -> None:
        """Launch the executor. Raises MesosPyError if its process or directory cannot be
        created.
        """
        self._listener = listener
        try:
            self._directory = Path(tempfile.mkdtemp(prefix="mesos-py-rdd-", dir=self._base))
            self._link.start(_IP, _IP, 0)
            process = self._spawn()
        except OSError as error:
            self.stop()
            raise MesosPyError(f"cannot start an executor: {error}") from error
        except BaseException:
            self.stop()
            raise
        self._supervisor = threading.Thread(
            target=self._supervise, args=(process,), name="rdd-local", daemon=True
        )
        self._supervisor.start()

    def send(self, executor_id: str, message: FromDriver) -> None:
        self._link.send(executor_id, message)

    def request_elsewhere(self, agent_ids: frozenset[str]) -> None:
        """Ignore the request: this backend has no agents."""

    def request_slots(self, slots: int) -> None:
        """Ignore demand: this backend always has one executor."""

    def drop(self, executor_id: str, reason: str) -> None:
        with self._lock:
            if executor_id == self._registered_id:
                self._dropped[executor_id] = reason
                self._link.send(executor_id, Shutdown(reason))

    def stop(self) -> None:
        with self._lock:
            self._stopping = True
            process, registered_id = self._process, self._registered_id
        if process is not None:
            if registered_id:
                self._link.send(registered_id, Shutdown("the context was stopped"))
            else:
                # The executor has no link yet, so use a signal.
                process.terminate()
            _wait_for_exit(process)
        if self._supervisor is not None and self._supervisor is not threading.current_thread():
            self._supervisor.join()
        self._link.stop()
        if self._directory is not None:
            shutil.rmtree(self._directory, ignore_errors=True)

    # --- LinkHandler: called on the link thread --------------------------------------------------

    def joined(self, hello: Hello) -> str:
        with self._lock:
            if self._stopping or hello.executor_id != str(self._number):
                return "not expected"
            self._registered_id = hello.executor_id
        self._listener.executor_joined(hello)
        return ""

    def on_message(self, executor_id: str, message: FromExecutor) -> None:
        self._listener.on_message(executor_id, message)

    def on_disconnect(self, executor_id: str, reason: str) -> None:
        """Terminate a disconnected executor. The supervisor thread reports the loss on exit."""
        with self._lock:
            process = self._process
            if executor_id != str(self._number) or process is None or self._stopping:
                return
            # A hung executor would not exit by itself.
            with contextlib.suppress(ProcessLookupError):
                process.terminate()

    # --- Executor process ------------------------------------------------------------------------

    def _spawn(self) -> subprocess.Popen[bytes] | None:
        """Start an executor process, or return None during shutdown. Raises OSError."""
        assert self._directory is not None
        with self._lock:
            if self._stopping:
                return None
            self._number += 1
            self._registered_id = ""
            work_dir = self._directory / str(self._number)
            work_dir.mkdir()
            settings = Settings(
                executor_id=str(self._number),
                driver=self._link.address,
                directory=str(work_dir),
                slots=self._slots,
                storage_bytes=self._storage_bytes,
                host=_HOST,
                ip=_IP,
                parent_pid=os.getpid(),
                remove=True,
                python_path=tuple(str(Path(path or ".").resolve()) for path in sys.path),
                preload=("numpy",) if "numpy" in sys.modules else (),
                worker_memory_bytes=self._worker_memory_bytes,
                reuse=self._reuse,
                pyspark=importer.is_installed(),
            )
            self._process = subprocess.Popen(
                # -P: files in the working directory must not shadow our modules.
                [sys.executable, "-P", "-m", "frameworks.rdd.executor"],
                env={
                    **HASH_SEED_ENV,
                    **os.environ,
                    **self._env,
                    **settings.variables(self._secret),
                },
                stdin=subprocess.DEVNULL,
                # Task output goes to the driver's stderr.
                stdout=2,
                # Ctrl-C must reach only the driver, which cancels the job.
                start_new_session=True,
            )
        return self._process

    def _supervise(self, process: subprocess.Popen[bytes] | None) -> None:
        """Report executor exits and start replacements until the backend stops."""
        failed_starts = 0
        while process is not None:
            code = process.wait()
            with self._lock:
                registered_id, number = self._registered_id, str(self._number)
                self._registered_id = ""
                if self._stopping:
                    return
            exit_text = (
                f"the executor {exit_status.describe_exit(code)}{exit_status.memory_hint(code)}"
            )
            _log.info("executor exited", executor=number, code=code)
            failed_starts = 0 if registered_id else failed_starts + 1
            if registered_id:
                dropped = self._dropped.pop(number, "")
                self._listener.executor_lost(
                    number, dropped or exit_text, outputs_lost=True, blame=not dropped
                )
            if failed_starts >= _MAX_FAILED_STARTS:
                self._listener.refused(f"{exit_text}, {failed_starts} times before registering")
                return
            assert self._directory is not None
            shutil.rmtree(self._directory / number, ignore_errors=True)
            try:
                process = self._spawn()
            except OSError as error:
                self._listener.refused(f"cannot start an executor: {shortened(str(error))}")
                return


def _wait_for_exit(process: subprocess.Popen[bytes]) -> None:
    """Wait for the executor to exit, escalating to SIGTERM and then SIGKILL."""
    for send, wait_s in (
        (None, _SHUTDOWN_TIMEOUT_S),
        (signal.SIGTERM, _TERM_S),
        (signal.SIGKILL, None),
    ):
        if send is not None:
            process.send_signal(send)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(wait_s)
            return
