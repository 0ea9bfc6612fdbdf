"""Generate the config file in a daemon's identity directory. No I/O."""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Sequence

from mesos_py.base.address import Address, parse_address
from mesos_py.base.master_address import MASTER_PORT


def master_at(hosts: Sequence[str]) -> str:
    """Return the --master value for masters on `hosts`, or "" if all hosts are wildcards."""
    named = dict.fromkeys(host for host in hosts if "*" not in host)
    return ",".join(str(Address(host, MASTER_PORT)) for host in named)


def hosts_at(master: str) -> list[str]:
    """Return the hosts in a result of `master_at`. Raises InvalidValue."""
    return [parse_address(each, "master").host for each in master.split(",") if each]


def daemon_config(kind: str, hosts: Sequence[str], master: str) -> str:
    """Return the config file of a "master" or an "agent"."""
    lines = [f"[{kind}]", "# Relative to this file.", 'security-dir = "."']
    lines.append(f'ip = "{_listen_ip(hosts)}"')
    if len(hosts) == 1 and "*" not in hosts[0]:
        lines.append(f'hostname = "{hosts[0]}"')
    if kind == "agent" and master:
        lines.append(f"master = {json.dumps(master, ensure_ascii=False)}")
    elif "://" in master:
        lines.append(f"# Set zk to {master}, with the masters' password.")
    elif master:
        ports = {parse_address(each).port for each in master.split(",")}
        if len(ports) == 1 and ports != {MASTER_PORT}:
            lines.append(f"port = {ports.pop()}")
    lines.append(f'work-dir = "/var/lib/mesos-py/{kind}"')
    lines += ["# Relative to the work directory.", 'audit-log = "audit.log"']
    return "\n".join(lines) + "\n"


def _listen_ip(hosts: Sequence[str]) -> str:
    if hosts and all(map(is_loopback, hosts)):
        return "127.0.0.1" if hosts[0] == "localhost" else hosts[0]
    return "::" if all(":" in host for host in hosts) else "0.0.0.0"


def is_loopback(host: str) -> bool:
    """Return whether a name or address can be reached only from its own host."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
