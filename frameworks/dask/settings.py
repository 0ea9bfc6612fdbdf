"""Validation of `MesosCluster` arguments, and the Dask settings derived from them."""

from __future__ import annotations

import copy
import inspect
import json
import warnings
from collections.abc import Iterable, Mapping
from typing import Any, Final

import dask.config
from distributed import Nanny, Scheduler, Security, Worker
from distributed.comm.addressing import get_address_host, unparse_host_port

from frameworks.common import job_fields
from frameworks.dask.sizing import Sizing
from mesos_py.base.address import is_loopback
from mesos_py.builders.containers import docker_container
from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import ContainerInfo

# Linux allows 128 KiB per environment variable, of which the TLS keys take a few.
MAX_SETTINGS_BYTES: Final = 100 << 10
# Dask's HTTP pages have no login, and show task names and logs.
PRIVATE_HTTP: Final = {
    "distributed.scheduler.http.routes": ["distributed.http.health"],
    "distributed.worker.http.routes": ["distributed.http.health"],
}
_REFUSED_OPTIONS: Final = {
    "memory_limit": "is set by the argument mem",
    "name": "is the ID of the worker's task",
    "nanny": "is set by the cluster",
    "scheduler_ip": "is set by the argument host",
    "scheduler_port": "is set by scheduler_options['port']",
    "security": "is set by the argument security",
}
# The options that Dask's Scheduler and Worker pass on to their base class.
_SERVER_OPTIONS: Final = (
    *("blocked_handlers", "connection_limit", "deserialize", "deserializers", "local_directory"),
    *("needs_workdir", "serializers", "timeout"),
)
_ADDRESS_OPTIONS: Final = ("host", "interface", "contact_address")
_SCHEME_OPTIONS: Final = ("protocol", "host", "contact_address")
_WORKER_TLS_FIELDS: Final = (
    *("tls_ca_file", "tls_worker_cert", "tls_worker_key"),
    *("tls_ciphers", "tls_min_version", "tls_max_version"),
)
_NANNY_ENVIRONMENTS: Final = ("distributed.nanny.pre-spawn-environ", "distributed.nanny.environ")
_RESOURCES: Final = "distributed.worker.resources"
_NO_JOB_SCRIPT: Final = "there is no job script; use env, python or worker_options['preload']"
_NO_DIRECTIVES: Final = "there are no batch directives; use cores, memory, gpus and role"
# dask-jobqueue's arguments, and what replaces them.
_REPLACEMENTS: Final = {
    **dict.fromkeys(("account", "project", "queue"), "use role"),
    **dict.fromkeys(("env_extra", "job_script_prologue", "job_script_epilogue"), _NO_JOB_SCRIPT),
    **dict.fromkeys(("job_directives_skip", "job_extra_directives"), _NO_DIRECTIVES),
    **dict.fromkeys(("header_skip", "job_extra", "resource_spec"), _NO_DIRECTIVES),
    **dict.fromkeys(("extra", "worker_extra_args"), "use worker_options"),
    **dict.fromkeys(("job_cpu", "ncpus"), "use cores"),
    "dashboard_address": "use scheduler_options['dashboard_address']",
    "death_timeout": "use worker_options['death_timeout']",
    "interface": "use scheduler_options['interface'] and worker_options['interface']",
    "job_mem": "use memory",
    "job_name": "use name",
    "local_directory": "use worker_options['local_directory']",
    "log_directory": "logs stay in the sandbox; use `mesos-py logs --stderr dask-worker-1`",
    "nanny": "workers always have a nanny",
    "protocol": "use security, or scheduler_options['protocol']",
    "shared_temp_directory": "workers need no shared directory",
    "shebang": _NO_JOB_SCRIPT,
    "walltime": "tasks have no time limit; worker_options['lifetime'] replaces workers regularly",
    "worker_command": "use python or worker_options['worker_class']",
}


def reject_arguments(names: Iterable[str]) -> None:
    """Raise TypeError for any unknown arguments of `MesosCluster`, with their replacements."""
    found = [f"{n!r} ({_REPLACEMENTS[n]})" if n in _REPLACEMENTS else repr(n) for n in names]
    if found:
        raise TypeError(f"MesosCluster() got unexpected keyword arguments: {', '.join(found)}")


def container_of(image: str | None, mounts: list[str]) -> ContainerInfo | None:
    """Return the workers' container, if they have an image. Raises InvalidValue."""
    if image is None:
        if mounts:
            raise InvalidValue("mounts", mounts, "requires image")
        return None
    volumes = [job_fields.mount("mounts", each) for each in mounts]
    return docker_container(fields.name("image", image), volumes=volumes)


def choose_security(security: Security | bool | None, cluster_is_secure: bool) -> Security:
    """Return the TLS settings. Raises InvalidValue if they are too weak for the cluster."""
    if security is None:
        # Dask's ports run code for any peer that they admit. Without security, TLS settings in
        # dask.config serve as well as a temporary certificate.
        security = cluster_is_secure or not Security().require_encryption
    if security is True:
        temporary: Security = Security.temporary()
        return temporary
    if not isinstance(security, Security | bool):
        raise InvalidValue("security", security, "must be True, False or a distributed.Security")
    chosen = security or Security()
    if cluster_is_secure and not chosen.require_encryption:
        raise InvalidValue("security", security, "must require encryption on a secure cluster")
    return chosen


def scheduler_settings(
    options: Mapping[str, Any], host: str | None, security: Security, *, private: bool
) -> dict[str, Any]:
    """Build the keyword arguments for Dask's `Scheduler`. Raises InvalidValue.

    If no host is given, "host" is None and the caller must choose one.
    """
    known = _parameters(Scheduler)
    for name, value in options.items():
        field = f"scheduler_options[{name!r}]"
        if name not in known:
            raise InvalidValue(field, value, "is not an argument of Scheduler")
        if name == "security" and private and not getattr(value, "require_encryption", False):
            raise InvalidValue(field, "...", "must require encryption on a secure cluster")
        if name == "interface" and value and host:
            raise InvalidValue(field, value, "cannot be combined with host")
        is_plain = name in _SCHEME_OPTIONS and str(value).partition("://")[0] in ("tcp", "ws")
        if is_plain and security.require_encryption:
            reason = "is not encrypted; use TLS or, on a cluster without security, security=False"
            raise InvalidValue(field, value, reason)
    return {
        "host": host,
        "port": 0,
        "protocol": "tls" if security.require_encryption else "tcp",
        "security": security,
        "dashboard": not private,
        **options,
    }


def worker_settings(
    sizing: Sizing,
    options: Mapping[str, Any],
    env: Mapping[str, str],
    security: Security,
) -> dict[str, Any]:
    """Return what `frameworks.dask.worker` needs, except addresses. Raises InvalidValue."""
    known = _parameters(Nanny) | _parameters(Worker)
    for name, value in options.items():
        field = f"worker_options[{name!r}]"
        if name in _REFUSED_OPTIONS:
            raise InvalidValue(field, value, _REFUSED_OPTIONS[name])
        if name not in known:
            raise InvalidValue(field, value, "is not an argument of Nanny or Worker")
        if not _is_json(value):
            raise InvalidValue(field, value, "must be JSON-serializable")
        if name in ("config", "env", "resources") and not isinstance(value, dict | None):
            raise InvalidValue(field, value, "must be a dict")
    if options.get("listen_address"):
        text = "is ignored by Dask's nanny; use host or interface, and worker_port"
        warnings.warn(f"worker_options['listen_address'] {text}", stacklevel=3)
    cpus, threads = sizing.task.slots, sizing.worker_threads * sizing.processes
    if threads < cpus and "nthreads" not in options:
        text = f"does not divide {cpus} CPUs evenly, so each task runs only {threads} threads"
        warnings.warn(f"processes={sizing.processes} {text}", stacklevel=3)
    nanny = {"nthreads": sizing.worker_threads, "memory_limit": sizing.worker_bytes, **options}
    # Merge the `config` option into dask.config instead of passing it to `Nanny`. `Nanny` would
    # overwrite whole sections of the config, and only for its worker process.
    config = _worker_config(nanny.pop("config", None) or {}, {**env, **(nanny.get("env") or {})})
    if assigned := sizing.worker_resources:
        # The nanny's `resources` argument overrides dask.config, so include the configured
        # resources.
        own = nanny.get("resources") or dask.config.get(_RESOURCES, {}, config=config)
        nanny["resources"] = assigned | own
    if not nanny.get("dashboard"):
        dask.config.set(PRIVATE_HTTP, config=config)
    tls = {name: getattr(security, name) for name in ("require_encryption", *_WORKER_TLS_FIELDS)}
    settings = {"config": config, "nanny": nanny, "security": tls}
    if (length := len(json.dumps(settings))) > MAX_SETTINGS_BYTES:
        raise InvalidValue(
            "worker_options and dask.config",
            f"{length} bytes",
            f"exceed {MAX_SETTINGS_BYTES} bytes",
        )
    return settings


def listening_options(scheduler: str, options: Mapping[str, Any]) -> dict[str, str]:
    """Return options that bind a worker to loopback if its Dask scheduler is on loopback.

    By default, Dask workers listen on all addresses.
    """
    host = get_address_host(scheduler)
    if not is_loopback(host) or any(options.get(name) for name in _ADDRESS_OPTIONS):
        return {}
    where = unparse_host_port(host)
    return {"host": where, "dashboard_address": f"{where}:0"}


def _parameters(server: type) -> set[str]:
    found = inspect.signature(server).parameters.values()
    return {*_SERVER_OPTIONS, *(each.name for each in found if each.kind != each.VAR_KEYWORD)}


def _worker_config(extra: Mapping[str, Any], env: Mapping[str, str]) -> dict[str, Any]:
    """Return the workers' dask.config: this process's non-default settings, merged with `extra`.

    The keys of `extra` may be dotted paths.
    """
    config = _changes(dask.config.config, dask.config.merge(*dask.config.defaults))
    # These make the client use this cluster. Tasks on workers choose their own scheduler.
    for name in ("scheduler", "scheduler-address"):
        config.pop(name, None)
    expanded: dict[str, Any] = {}
    dask.config.set(copy.deepcopy(extra), config=expanded)
    dask.config.update(config, expanded)
    # Dask's nanny overwrites variables such as OMP_NUM_THREADS with values from the config, so put
    # the user's values there.
    for section in _NANNY_ENVIRONMENTS:
        for name in env.keys() & dask.config.get(section).keys():
            dask.config.set({f"{section}.{name}": env[name]}, config=config)
    return config


def _changes(config: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Return the JSON-serializable entries of `config` that differ from `defaults`."""
    changes = {}
    for name, value in config.items():
        default = defaults.get(name)
        if isinstance(value, Mapping):
            if nested := _changes(value, default if isinstance(default, Mapping) else {}):
                changes[name] = nested
        elif _is_json(value) and value != default:
            changes[name] = value
    return changes


def _is_json(value: object) -> bool:
    try:
        json.dumps(value)
    except TypeError, ValueError:
        return False
    return True
