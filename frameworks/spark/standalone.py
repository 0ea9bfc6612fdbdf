"""The Spark master process, and a client for its web UI."""

from __future__ import annotations

import base64
import hmac
import os
import secrets
import socket
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from frameworks.runtime.java_properties import format_properties
from frameworks.runtime.private_files import create_log, write_private
from frameworks.spark.core import replies, settings
from frameworks.spark.installation import Installation
from mesos_py.base.address import Address
from mesos_py.base.prctl import tethered
from mesos_py.errors import InvalidValue, MesosPyError, Unavailable
from mesos_py.http import blocking
from mesos_py.pools.exit_status import describe_exit

LOG_FILE: Final = "spark-master.log"
_CONF_FILE: Final = "spark-master.conf"
_START_S: Final = 120.0
_STOP_S: Final = 10.0
_REQUEST_S: Final = 10.0
_POLL_S: Final = 0.1
_LOG_LINES: Final = 15


class SparkMaster:
    """A Spark standalone master that exits with this process. Start it on the main thread."""

    def __init__(
        self, spark: Installation, directory: Path, host: str, ui_port: int, *, private: bool
    ) -> None:
        """Prepare the master. With `private`, only this process can use its web UI."""
        self._spark = spark
        self._directory = directory
        self._host = host
        self._ui_host = "127.0.0.1" if private else host
        self._ui_port = _free_port("--ui-port", self._ui_host, ui_port)
        self._key = secrets.token_bytes(48) if private and spark.has_ui_login else b""
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def ui_url(self) -> str:
        """The address of the web UI, or "" if it is closed to browsers."""
        return "" if self._key else f"http://{self._ui_host}:{self._ui_port}/"

    def start(self, conf: Mapping[str, str], port: int) -> str:
        """Start the master and return its spark:// URL. Raises MesosPyError."""
        _free_port("--port", self._host, port)
        own = settings.daemon_conf(conf)
        if self._key:
            own |= settings.ui_login_conf(_base64(self._key))
        elif self._ui_host != self._host:
            own["spark.ui.killEnabled"] = "false"
        write_private(self._directory / _CONF_FILE, format_properties(own))
        argv = self._spark.command("spark-class", {"SPARK_LOCAL_IP": self._ui_host})
        argv += ["org.apache.spark.deploy.master.Master"]
        argv += ["--host", self._host, "--port", str(port), "--webui-port", str(self._ui_port)]
        argv += ["--properties-file", str(self._directory / _CONF_FILE)]
        env = {"SPARK_DAEMON_JAVA_OPTS": settings.DAEMON_JAVA_OPTIONS, **os.environ}
        env |= self._spark.environment
        if settings.SECRET in conf:
            env[settings.SECRET_VARIABLE] = conf[settings.SECRET]
        with create_log(self._directory / LOG_FILE) as log:
            # A new session keeps Ctrl-C away, so that applications stop first.
            self._process = subprocess.Popen(
                tethered(argv),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=env,
                start_new_session=True,
            )
        deadline_s = time.monotonic() + _START_S
        while True:
            try:
                return self.state().url
            except Unavailable as error:
                if time.monotonic() > deadline_s:
                    raise self._error(f"is not ready after {_START_S:g} s ({error})") from None
            time.sleep(_POLL_S)

    def state(self) -> replies.MasterState:
        """Fetch the state. Raises Unavailable if that fails, or MesosPyError if it never will."""
        if self._process is not None and (code := self._process.poll()) is not None:
            raise self._error(describe_exit(code))
        text = self._get("/json/")
        # While it starts, the UI briefly serves its main page for this path.
        if text.startswith("<!DOCTYPE"):
            raise Unavailable("GET /json/: got an HTML page")
        return replies.parse_state(text)

    def request(self, application_id: str) -> replies.Request | None:
        """Fetch what an application wants, or None if it is gone. Raises like `state`."""
        return replies.parse_request(self._get(f"/app/?{urlencode({'appId': application_id})}"))

    def stop(self) -> None:
        if self._process is not None:
            self._process.terminate()
            try:
                self._process.wait(_STOP_S)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()
        (self._directory / _CONF_FILE).unlink(missing_ok=True)

    def _get(self, path: str) -> str:
        headers = {"Authorization": f"Bearer {_token(self._key)}"} if self._key else {}
        connection = blocking.connection_to(Address(self._ui_host, self._ui_port), _REQUEST_S)
        try:
            status, body, _ = blocking.request(connection, "GET", path, headers=headers)
        except blocking.FAILURES as error:
            raise Unavailable(f"GET {path}: {blocking.describe(error)}") from None
        # While it starts, the UI answers every path with a placeholder page.
        if status != 200 or body.startswith(b"Spark is starting up"):
            raise Unavailable(f"GET {path}: status {status}")
        return body.decode(errors="replace")

    def _error(self, what: str) -> MesosPyError:
        lines = (self._directory / LOG_FILE).read_text(errors="replace").splitlines()
        tail = [line for line in lines if not line.startswith("\tat ")][-_LOG_LINES:]
        return MesosPyError("\n".join([f"the Spark master {what}; its log ends with:", *tail]))


def _free_port(option: str, host: str, port: int) -> int:
    """Return `port` if it is free, or any free port for 0. Raises InvalidValue."""
    try:
        with socket.create_server((host, port)) as probe:
            return int(probe.getsockname()[1])
    except OSError as error:
        field, value = (option, port) if port else ("--host", host)
        raise InvalidValue(field, value, f"cannot be listened on: {error}") from None


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _token(key: bytes) -> str:
    """Return a JSON Web Token that Spark's JWSFilter accepts."""
    signed = ".".join(map(_base64, (b'{"alg":"HS256"}', b'{"sub":"mesos-py"}')))
    return f"{signed}.{_base64(hmac.digest(key, signed.encode(), 'sha256'))}"
