"""The environment variables with which a submission's tasks find and verify the master."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import re
from collections.abc import Mapping
from typing import Any, Final

from mesos_py.base.address import Address
from mesos_py.election.parse import parse_master, parse_where
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.json_client import JsonClient
from mesos_py.model.job_credentials import TOKEN_VARIABLE
from mesos_py.security import current_masters
from mesos_py.security.identity import Identity

NUMBER_VARIABLE: Final = "MESOS_PY_SUBMISSION"
MASTER_VARIABLE: Final = "MESOS_PY_JOB_MASTER"
# This variable holds PEM CA certificates, or _SYSTEM to use the host's trust store. It is empty if
# TLS is off.
CA_VARIABLE: Final = "MESOS_PY_JOB_CA"
# The prefix of a list of the masters' HTTP addresses: https://HOST:PORT,HOST:PORT
HTTPS: Final = "https://"
_SYSTEM: Final = "system"
_CERTIFICATE: Final = rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----"


def variables(master: str, operator: JsonClient) -> dict[str, str]:
    """Return the environment variables for a new submission's tasks. They contain no secrets."""
    authorities = ""
    if (tls := operator.identity.tls()) is not None:
        # Extract only the certificates, because a PEM file can also hold a private key.
        authorities = b"\n".join(re.findall(_CERTIFICATE, tls.ca or b"")).decode() or _SYSTEM
    return {MASTER_VARIABLE: _location(master, operator), CA_VARIABLE: authorities}


def read(environ: Mapping[str, str], files: contextlib.ExitStack) -> tuple[int, str, Identity]:
    """Return a task's submission number, master and identity. `files` keeps the CA file open."""
    for name in (TOKEN_VARIABLE, NUMBER_VARIABLE, MASTER_VARIABLE):
        if not environ.get(name):
            raise InvalidValue(name, "", "is set only in a task submitted with credential=True")
    if not (number := environ[NUMBER_VARIABLE]).isdecimal():
        raise InvalidValue(NUMBER_VARIABLE, number, "must be a number")
    master, authorities, path = environ[MASTER_VARIABLE], environ.get(CA_VARIABLE, ""), None
    if master.startswith(HTTPS) and (current := current_masters.of_task(environ)) is not None:
        # The submitter may know masters that were added after this host was set up.
        addresses = (*current.addresses, *master.removeprefix(HTTPS).split(","))
        master, authorities = HTTPS + ",".join(dict.fromkeys(addresses)), current.ca
    if authorities not in ("", _SYSTEM):
        from mesos_py.base import syscalls

        # Keep the CA file in memory, because a task may have no writable directory.
        descriptor = syscalls.memfd_create("ca.pem")
        files.callback(os.close, descriptor)
        os.write(descriptor, os.fsencode(f"{authorities}\n"))
        path = f"/proc/self/fd/{descriptor}"
    identity = Identity(ca_file=path, token=environ[TOKEN_VARIABLE], use_tls=bool(authorities))
    return int(number), master, identity


def _location(master: str, operator: JsonClient) -> str:
    """Return a master address that a task on an agent can use without the submitter's identity."""
    where = parse_where(master, identity=operator.identity)
    if isinstance(where, list):
        addresses = where
        if all(_is_loopback(each.host) for each in where):
            addresses = [*where, *_advertised(operator)]
    elif where.tls or operator.identity.uses_tls:
        # ZooKeeper may want a client certificate, which the task does not have. List the masters'
        # addresses instead.
        addresses = [operator.leader(), *_standbys(master, operator)]
    else:
        return f"zk://{where.servers}{where.path}"
    scheme = ""
    if operator.identity.uses_tls:
        # Only ZooKeeper knows a standby's HTTP port. If the port is unknown, assume that it equals
        # the leader's port.
        port = _own_address(operator)["port"]
        addresses = [getattr(each, "http", None) or Address(each.host, port) for each in addresses]
        scheme = HTTPS
    return scheme + ",".join(map(str, dict.fromkeys(addresses)))


def _own_address(operator: JsonClient) -> dict[str, Any]:
    return dict(operator.execute({"type": "GET_MASTER"})["get_master"]["master_info"]["address"])


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _advertised(operator: JsonClient) -> list[Address]:
    """Return the addresses at which other hosts reach a master that runs on this host."""
    own = _own_address(operator)
    if _is_loopback(own.get("ip", "")):
        return []
    port = operator.leader().port
    return [Address(host, port) for host in (own.get("hostname"), own.get("ip")) if host]


def _standbys(master: str, operator: JsonClient) -> list[Address]:
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    async def find() -> list[Address]:
        detector = parse_master(master, identity=operator.identity)
        until = min(operator.deadline, asyncio.get_running_loop().time() + operator.timeout_s)
        try:
            async with asyncio.timeout_at(until):
                await detector.leader()
                return await detector.successors()
        except TimeoutError:
            raise Unavailable("ZooKeeper did not list the masters in time") from None
        finally:
            await detector.close()

    # Use another thread, because asyncio.run fails if the caller's thread runs an event loop.
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, find()).result()
