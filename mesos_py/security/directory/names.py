"""Validation of the principals and hosts for which credentials are issued. No I/O."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from typing import Final

from mesos_py.election.zookeeper.url import is_zookeeper, parse_url
from mesos_py.errors import InvalidValue
from mesos_py.security.defaults import check_master
from mesos_py.security.flags import POLICY_DIR
from mesos_py.security.tls.contexts import WILDCARD

CA_DIR: Final = "ca"
# A name is also a directory name and a certificate's common name.
_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@+-]{0,63}")
_LABEL: Final = r"[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
_HOST: Final = re.compile(rf"(\*\.)?{_LABEL}(\.{_LABEL})*")


def checked_name(name: str) -> str:
    """Validate and return the name of a principal. Raises InvalidValue."""
    if not _NAME.fullmatch(name):
        reason = "must be 1 to 64 letters, digits or _.@+- and start with a letter or digit"
        raise InvalidValue("name", name, reason)
    if name.lower() in (CA_DIR, POLICY_DIR):
        raise InvalidValue("name", name, "is reserved")
    return name


def checked_hosts(hosts: Sequence[str]) -> list[str]:
    """Return host names and IP addresses in canonical form. Raises InvalidValue."""
    checked = []
    for host in hosts:
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            if len(host) > 253 or not _HOST.fullmatch(host):
                reason = "is not a valid host name or IP address; omit any scheme or port"
                raise InvalidValue("--host", host, reason) from None
            checked.append(host.lower())
        else:
            if address.is_unspecified:
                raise InvalidValue("--host", host, "must be an address that clients connect to")
            checked.append(str(address))
    return checked


def checked_host(field: str, host: str) -> str:
    """Return the name or address of one machine in canonical form. Raises InvalidValue."""
    if "*" in host or "%" in host:
        raise InvalidValue(field, host, "must name one machine, without a wildcard or zone")
    try:
        return checked_hosts([host])[0]
    except InvalidValue as error:
        raise InvalidValue(field, host, error.reason) from None


def check_wildcards(hosts: Sequence[str]) -> None:
    """Raise InvalidValue for a wildcard host name that OpenSSL never matches."""
    for host in hosts:
        if host.startswith("*") and not WILDCARD.fullmatch(host):
            reason = "needs two or more labels without underscores after *., as in *.example.org"
            raise InvalidValue("--host", host, reason)


def checked_master(text: str) -> str:
    """Return a valid value of --master. Raises InvalidValue."""
    master = check_master("--master", text)
    if is_zookeeper(master):
        parse_url(master, "--master")
    return master
