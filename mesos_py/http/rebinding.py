"""Protection against DNS rebinding, for routes that need no authentication.

An attacker's web page can point its own domain at a daemon's address. The browser then treats the
daemon as the same site. The requests can be detected because their Host header still has the
attacker's domain.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Mapping


def is_rebinding(headers: Mapping[str, str], allowed_hosts: Collection[str]) -> bool:
    """Return whether a browser addressed the server by a name that an attacker may control."""
    return _is_browser(headers) and not _is_trusted(headers.get("Host", ""), allowed_hosts)


def _is_browser(headers: Mapping[str, str]) -> bool:
    if "Origin" in headers or "Sec-Fetch-Site" in headers:
        return True
    # A browser's same-origin GET over plain HTTP has neither header above, and a page can fake
    # User-Agent. Such a request always has Accept-Language and never has Sec-Fetch-Mode. Node.js
    # sends Accept-Language too, but together with Sec-Fetch-Mode.
    if "Accept-Language" in headers:
        return "Sec-Fetch-Mode" not in headers
    agent = headers.get("User-Agent", "")
    return agent.startswith("Mozilla/") and "PowerShell" not in agent


def _is_trusted(host: str, allowed_hosts: Collection[str]) -> bool:
    name = host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0].lower()
    # Trust a name without a dot, because an attacker cannot register it as a domain. This also
    # covers most IPv6 addresses.
    if "." not in name or "*" in allowed_hosts:
        return True
    name = name.removesuffix(".")
    if name in allowed_hosts or name.rpartition(".")[2] == "localhost":
        return True
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
