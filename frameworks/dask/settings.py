"""Validation of `MesosCluster` arguments, and the Dask settings derived from them."""

from __future__ import annotations

import inspect
import json
import math
from collections.abc import Mapping
from typing import Any, Final

import dask.config
from dask.utils import parse_bytes
from distributed import Nanny, Security, Worker
from distributed.comm.addressing import get_address_host, unparse_host_port

from frameworks.common.executor_pool import ExecutorSize
from frameworks.common.worker_pool import MAX_WORKERS
from frameworks.runtime.addresses import is_loopback
from mesos_py.errors import InvalidValue

MB: Final = 2**20
MIN_MEM_MB: Final = 256
# Linux allows 128 KiB per environment variable, of which the TLS keys take a few.
MAX_SETTINGS_BYTES: Final = 100 << 10
# Dask's HTTP pages have no login, and show task names and logs.
PRIVATE_HTTP: Final = {
    "distributed.scheduler.http.routes": ["distributed.http.health"],
    "distributed.worker.http.routes": ["distributed.http.health"],
}
_MANAGED_OPTIONS: Final = {
    "memory_limit": "mem",
    "name": "name",
    "scheduler_ip": "host",
    "security": "security",
}
_ADDRESS_OPTIONS: Final = ("host", "interface", "listen_address", "contact_address")
_WORKER_TLS_FIELDS: Final = ("tls_ca_file", "tls_worker_cert", "tls_worker_key", "tls_ciphers")


def worker_size(cpus: float, mem: float | str) -> ExecutorSize:
    """Return the size of a worker with one thread per whole CPU. Raises InvalidValue."""
    if not _is_number(cpus) or cpus < 0.01:
        raise InvalidValue("cpus", cpus, "must be a number of at least 0.01")
    try:
        mem_mb = parse_bytes(mem) / MB if isinstance(mem, str) and not mem.isdigit() else float(mem)
    except (ValueError, TypeError):
        raise InvalidValue("mem", mem, 'must be a number of MB or a size such as "4GiB"') from None
    if not _is_number(mem_mb) or mem_mb < MIN_MEM_MB:
        raise InvalidValue("mem", mem, f"must be at least {MIN_MEM_MB} MB")
    return ExecutorSize(max(1, int(cpus)), math.ceil(mem_mb), 0, cpus)


def worker_count(field: str, count: float) -> int:
    """Return `count` as an integer. Raises InvalidValue if it is out of range."""
    if not _is_number(count) or count != int(count) or not 0 <= count <= MAX_WORKERS:
        raise InvalidValue(field, count, f"must be a whole number from 0 to {MAX_WORKERS}")
    return int(count)


def choose_security(security: Security | bool | None, cluster_is_secure: bool) -> Security:
    """Return the TLS settings. Raises InvalidValue if they are too weak for the cluster."""
    if security is True or (security is None and cluster_is_secure):
        temporary: Security = Security.temporary()
        return temporary
    if not isinstance(security, Security | bool | None):
        raise InvalidValue("security", security, "must be True, False or a distributed.Security")
    chosen = security or Security()
    if cluster_is_secure and not chosen.require_encryption:
        raise InvalidValue("security", security, "must require encryption on a secure cluster")
    return chosen


def worker_settings(
    size: ExecutorSize, options: Mapping[str, Any], security: Security, *, private: bool
) -> dict[str, Any]:
    """Return what `frameworks.dask.worker` needs, except addresses. Raises InvalidValue."""
    known = {*inspect.signature(Nanny).parameters, *inspect.signature(Worker).parameters}
    for name, value in options.items():
        field = f"worker_options[{name!r}]"
        if name in _MANAGED_OPTIONS:
            raise InvalidValue(field, value, f"is set by the argument {_MANAGED_OPTIONS[name]}")
        if name not in known:
            raise InvalidValue(field, value, "is not an argument of Nanny or Worker")
        if not _is_json(value):
            raise InvalidValue(field, value, "must be JSON-serializable")
    config = _changes(dask.config.config, dask.config.merge(*dask.config.defaults))
    # These make the client use this cluster. Tasks on workers choose their own scheduler.
    for name in ("scheduler", "scheduler-address"):
        config.pop(name, None)
    nanny = {"nthreads": size.slots, "memory_limit": size.mem_mb * MB, **options}
    if private:
        dask.config.set(PRIVATE_HTTP, config=config)
        nanny = {"dashboard": False, **nanny}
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
    """Return defaults that keep a worker on loopback if its scheduler is there.

    Dask's workers would listen on all addresses.
    """
    host = get_address_host(scheduler)
    if not is_loopback(host) or any(options.get(name) for name in _ADDRESS_OPTIONS):
        return {}
    where = unparse_host_port(host)
    return {"host": where, "dashboard_address": f"{where}:0"}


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


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and math.isfinite(value)


def _is_json(value: object) -> bool:
    try:
        json.dumps(value)
    except (TypeError, ValueError):
        return False
    return True
