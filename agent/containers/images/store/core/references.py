"""Image references: [REGISTRY/]PATH[:TAG][@DIGEST]."""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass
from typing import Final

from mesos_py.errors import InvalidValue

DOCKER_HUB: Final = "docker.io"
DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")

_HUB_ALIASES: Final = ("index.docker.io", "registry-1.docker.io")
_LABEL: Final = r"[a-zA-Z0-9]+(?:-+[a-zA-Z0-9]+)*"
_REGISTRY: Final = re.compile(rf"{_LABEL}(?:\.{_LABEL})*(?::([1-9][0-9]{{0,4}}))?")
_COMPONENT: Final = re.compile(r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*")
_TAG: Final = re.compile(r"\w[\w.-]{0,127}", re.ASCII)
_MAX_REPOSITORY: Final = 255


@dataclass(frozen=True)
class Reference:
    """A fully qualified image name. It has either a tag or a digest."""

    registry: str
    path: str
    tag: str = ""
    digest: str = ""

    @property
    def repository(self) -> str:
        return f"{self.registry}/{self.path}"

    def at(self, digest: str) -> Reference:
        """Return the reference to a manifest in the same repository."""
        return Reference(self.registry, self.path, digest=digest)

    def __str__(self) -> str:
        return self.repository + (f"@{self.digest}" if self.digest else f":{self.tag}")


def parse_reference(name: str, default_registry: str = DOCKER_HUB) -> Reference:
    """Parse and qualify a name as Docker does. A digest overrides a tag. Raises InvalidValue."""
    try:
        return _parse(name, default_registry)
    except ValueError as error:
        raise InvalidValue("image", name, str(error)) from None


def _parse(name: str, registry: str) -> Reference:
    if "://" in name or not name:
        raise ValueError("must be [REGISTRY/]PATH[:TAG][@DIGEST], without a scheme")
    rest, at, digest = name.partition("@")
    if at and not DIGEST.fullmatch(digest):
        raise ValueError("a digest must be sha256: and 64 lowercase hex digits, or sha512: and 128")
    first, slash, remainder = rest.partition("/")
    if slash and _is_host(first):
        registry, rest = parse_registry(first), remainder
    path, colon, tag = rest.partition(":")
    if colon and not _TAG.fullmatch(tag):
        raise ValueError("a tag must be 1 to 128 letters, digits or _, with . or - after the first")
    if len(f"{registry}/{path}") > _MAX_REPOSITORY:
        raise ValueError(f"the repository name is longer than {_MAX_REPOSITORY} characters")
    if not all(_COMPONENT.fullmatch(each) for each in path.split("/")):
        raise ValueError("a path must be lowercase letters and digits, separated by / . _ or -")
    if registry == DOCKER_HUB and "/" not in path:
        path = f"library/{path}"
    return Reference(registry, path, "" if digest else tag or "latest", digest)


def parse_registry(address: str) -> str:
    """Validate HOST[:PORT] and return its canonical form. Raises ValueError."""
    match = _REGISTRY.fullmatch(address)
    if not match or not _is_host(address) or int(match[1] or 0) > 65535:
        raise ValueError("a registry must be HOST:PORT, a host name with a dot, or localhost")
    return canonical_registry(address)


def parse_registry_url(url: str) -> str:
    """Return the registry of [http[s]://]HOST[:PORT][/]. Raises ValueError."""
    return parse_registry(re.sub(r"^https?://", "", url).removesuffix("/"))


def canonical_registry(address: str) -> str:
    address = address.lower()
    return DOCKER_HUB if address in _HUB_ALIASES else address


def is_loopback(registry: str) -> bool:
    """Return whether a registry is localhost or a loopback address.

    Host names are not resolved, because a tenant may control their DNS records.
    """
    host = registry.partition(":")[0]
    try:
        return host == "localhost" or ipaddress.IPv4Address(host).is_loopback
    except ValueError:
        return False


def _is_host(component: str) -> bool:
    return "." in component or ":" in component or component == "localhost"
