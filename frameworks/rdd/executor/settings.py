"""Executor settings, which the backend passes through environment variables."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from frameworks.rdd import properties
from frameworks.rdd.protocol.version import IMPLICIT_VERSION, PROTOCOL_VERSION, version_mismatch
from frameworks.runtime.addresses import own_address
from frameworks.runtime.sandbox_access import SandboxAccess
from mesos_py.errors import InvalidValue
from mesos_py.pools.job_certificate import JobCertificate

VARIABLE: Final = "MESOS_PY_RDD_EXECUTOR"
SECRET_VARIABLE: Final = "MESOS_PY_RDD_SECRET"
TLS_VARIABLE: Final = "MESOS_PY_RDD_TLS"
# Separate from VARIABLE: a version 1 executor rejects unknown settings, and it must get far enough
# to connect for the driver to report the version mismatch.
PROTOCOL_VARIABLE: Final = "MESOS_PY_RDD_PROTOCOL"
PYSPARK_VARIABLE: Final = "MESOS_PY_RDD_PYSPARK"
PUBLISHED: Final = "published"
# The default for all executors. A recomputed partition must have the same order, even if it comes
# from a set, or positional operations (repartition, zipWithIndex, sample) would lose and duplicate
# elements.
HASH_SEED_ENV: Final = {"PYTHONHASHSEED": "0"}


@dataclass(frozen=True, slots=True)
class Settings:
    """The configuration of one executor.

    Attributes:
        driver: The address of the driver's link server.
        directory: Holds shuffle files, blocks and added files; "" means the sandbox.
        storage_bytes: The memory budget for blocks.
        host: The host name used for locality.
        ip: The block service address; "" means the one that routes to the driver.
        files_url: The URL of `directory` on the agent's file server, or "".
        parent_pid: Exit when this process exits; 0 disables the check.
        remove: Delete `directory` on exit, and its parent directory if orphaned.
        python_path: Entries to prepend to the workers' sys.path.
        preload: Modules to import before forking workers.
        worker_memory_bytes: The per-task memory limit for aggregation and sorting.
        reuse: Whether a worker runs more than one task.
        pyspark: Whether `import pyspark` resolves to this engine, as in the driver.
        access: The credentials for other executors' shuffle files. `variables` omits them.
    """

    executor_id: str
    driver: str
    directory: str
    slots: int
    storage_bytes: int
    host: str
    ip: str
    files_url: str = ""
    agent_id: str = ""
    parent_pid: int = 0
    remove: bool = False
    python_path: tuple[str, ...] = ()
    preload: tuple[str, ...] = ()
    worker_memory_bytes: int = properties.WORKER_MEMORY.default
    reuse: bool = properties.WORKER_REUSE.default
    pyspark: bool = False
    access: SandboxAccess = field(default_factory=SandboxAccess)

    @property
    def work_dir(self) -> Path:
        return Path(self.directory)

    @property
    def outputs(self) -> Path:
        """The shuffle output directory. Agents retain it longer than the rest of the sandbox."""
        return self.work_dir / PUBLISHED

    def url(self, name: str) -> str:
        """Return the URL of a file under `outputs`, or "" if there is no file server."""
        return f"{self.files_url}/{PUBLISHED}/{name}" if self.files_url else ""

    def variables(self, secret: str) -> dict[str, str]:
        """Encode the settings and the secret as environment variables."""
        values = asdict(self)
        pyspark = values.pop("pyspark")
        del values["access"]
        return {
            VARIABLE: json.dumps(values),
            SECRET_VARIABLE: secret,
            PROTOCOL_VARIABLE: PROTOCOL_VERSION,
            PYSPARK_VARIABLE: str(int(pyspark)),
        }


def from_environment(environment: Mapping[str, str] = os.environ) -> tuple[Settings, str]:
    """Read the settings and the secret from the environment. Raises InvalidValue."""
    version = environment.get(PROTOCOL_VARIABLE, IMPLICIT_VERSION)
    if VARIABLE in environment and (mismatch := version_mismatch(driver=version)):
        raise InvalidValue(PROTOCOL_VARIABLE, version, mismatch)
    try:
        given: dict[str, Any] = json.loads(environment[VARIABLE])
        for name in ("python_path", "preload"):
            given[name] = tuple(given.get(name, ()))
        given["pyspark"] = environment.get(PYSPARK_VARIABLE) == "1"
        return _with_host_defaults(Settings(**given), environment), environment[SECRET_VARIABLE]
    except KeyError as error:
        raise InvalidValue(str(error.args[0]), "", "is not set") from None
    except (ValueError, TypeError, AttributeError) as error:
        raise InvalidValue(VARIABLE, environment[VARIABLE], str(error)) from None


def certificate_variables(tls: JobCertificate | None) -> dict[str, str]:
    """Encode the application's certificate and key, if any, as environment variables."""
    return {} if tls is None else {TLS_VARIABLE: json.dumps(asdict(tls))}


def certificate_from(environment: Mapping[str, str] = os.environ) -> JobCertificate | None:
    """Read what `certificate_variables` encoded. Raises InvalidValue."""
    if TLS_VARIABLE not in environment:
        return None
    try:
        return JobCertificate(**json.loads(environment[TLS_VARIABLE]))
    except ValueError, TypeError:
        raise InvalidValue(TLS_VARIABLE, "***", "is not a certificate and key") from None


def _with_host_defaults(settings: Settings, environment: Mapping[str, str]) -> Settings:
    """Fill in the settings that depend on the host: the sandbox and the IP address."""
    if not settings.directory:
        sandbox = environment.get("MESOS_SANDBOX") or str(Path.cwd())
        url = environment.get("MESOS_PY_FILES_URL", "").rstrip("/")
        settings = replace(settings, directory=sandbox, files_url=url)
    if not settings.ip:
        driver = settings.driver.rpartition(":")[0].strip("[]")
        settings = replace(settings, ip=own_address(driver, "ip"))
    return settings


def remove_secret() -> None:
    """Remove the secret and settings from the environment, to hide them from user code."""
    for name in (SECRET_VARIABLE, TLS_VARIABLE, VARIABLE, PROTOCOL_VARIABLE, PYSPARK_VARIABLE):
        os.environ.pop(name, None)
