"""Validation of the documents that a registry serves. All functions raise InvalidValue."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from agent.containers.images.store.core.references import DIGEST
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue, shortened

T = TypeVar("T")

MAX_LAYERS: Final = 500
# By `uname -m`: the OCI architecture and the variants that every such CPU runs, best first.
_PLATFORMS: Final = {
    "x86_64": ("amd64", ("", "v1")),
    "aarch64": ("arm64", ("v8", "")),
    "armv7l": ("arm", ("v7", "v6", "v5", "")),
    "i686": ("386", ("",)),
    "loongarch64": ("loong64", ("",)),
}
_CONFIG_TYPES: Final = (
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
)
_TYPE_NAMES: Final = {dict: "an object", list: "an array", str: "a string", int: "an integer"}


@dataclass(frozen=True)
class ImageConfig:
    """An image's defaults for its containers."""

    entrypoint: tuple[str, ...] = ()
    cmd: tuple[str, ...] = ()
    env: dict[str, str] = field(default_factory=dict)
    user: str = ""
    working_dir: str = ""
    volumes: tuple[str, ...] = ()


@dataclass(frozen=True)
class Manifest:
    """The manifest of one platform. `layers` has the declared size of each distinct layer."""

    digest: str
    config: str
    layers: dict[str, int]


def digest_of(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def select_platform(data: bytes, machine: str) -> str | None:
    """Return the digest that an index lists for `machine`, or None if this is not an index."""
    index = _document("manifest", data)
    if "manifests" not in index:
        return None
    offered: dict[str, dict[str, Any]] = {}
    for each in _typed("manifests", index["manifests"], list):
        entry = _typed("manifests[]", each, dict)
        platform = _typed("platform", entry.get("platform"), dict)
        parts = (_typed(key, platform.get(key), str) for key in ("os", "architecture", "variant"))
        offered.setdefault("/".join(parts).rstrip("/"), entry)
    architecture, variants = _platform(machine)
    # An entry without a platform suits all.
    for wanted in (*(f"linux/{architecture}/{each}".rstrip("/") for each in variants), ""):
        if wanted in offered:
            return _digest("manifests[]", offered[wanted])
    raise InvalidValue("platforms", ", ".join(offered), f"this agent needs linux/{architecture}")


def parse_manifest(data: bytes) -> Manifest:
    """Parse an OCI or Docker schema 2 manifest."""
    content = _document("manifest", data)
    if (version := content.get("schemaVersion")) != 2:
        raise InvalidValue("schemaVersion", version, "must be 2; push the image with a newer tool")
    if "manifests" in content:
        raise InvalidValue("manifest", digest_of(data), "nested indexes are not supported")
    config = _typed("config", content.get("config"), dict)
    if config.get("mediaType") not in _CONFIG_TYPES:
        raise InvalidValue("config.mediaType", config.get("mediaType"), "is not a container image")
    layers = _typed("layers", content.get("layers"), list)
    if not 1 <= len(layers) <= MAX_LAYERS:
        raise InvalidValue("layers", len(layers), f"an image must have 1 to {MAX_LAYERS} layers")
    sizes = {}
    for each in layers:
        layer = _typed("layers[]", each, dict)
        sizes[_digest("layers[]", layer)] = max(0, _typed("size", layer.get("size"), int))
    return Manifest(digest_of(data), _digest("config", config), sizes)


def parse_config(data: bytes, machine: str) -> ImageConfig:
    """Parse an image's configuration and check that `machine` can run it."""
    content = _document("configuration", data)
    found = f"{content.get('os')}/{content.get('architecture')}"
    if found != (needed := f"linux/{_platform(machine)[0]}"):
        raise InvalidValue("platform", found, f"this agent needs {needed}")
    config = _typed("config", content.get("config"), dict)

    def strings(key: str) -> tuple[str, ...]:
        return tuple(_string(key, each) for each in _typed(key, config.get(key), list))

    variables = (each.partition("=") for each in strings("Env"))
    return ImageConfig(
        entrypoint=strings("Entrypoint"),
        cmd=strings("Cmd"),
        # As in Docker, a name without a value is unset.
        env={name: value for name, equals, value in variables if name and equals},
        user=_string("User", config.get("User")),
        working_dir=_string("WorkingDir", config.get("WorkingDir")),
        volumes=tuple(
            _string("Volumes", each) for each in _typed("Volumes", config.get("Volumes"), dict)
        ),
    )


def parse_stop_signal(data: bytes) -> str:
    """Return the STOPSIGNAL of an image's configuration as written, or "" if it has none."""
    config = _typed("config", _document("configuration", data).get("config"), dict)
    return _string("StopSignal", config.get("StopSignal"))


def _platform(machine: str) -> tuple[str, tuple[str, ...]]:
    return _PLATFORMS.get(machine, (machine, ("",)))


def _document(name: str, data: bytes) -> dict[str, Any]:
    content = textfiles.parse_json(name, data.decode(errors="replace"), source=digest_of(data))
    return _typed(name, content, dict)


def _digest(name: str, descriptor: dict[str, Any]) -> str:
    # skopeo would skip such a blob, or fetch it from any host. Go ignores the case of keys.
    for key, value in descriptor.items():
        if key.casefold() == "urls" and value:
            raise InvalidValue(f"{name}.urls", value, "foreign layers are not supported")
    digest = _typed(f"{name}.digest", descriptor.get("digest"), str)
    if not DIGEST.fullmatch(digest):
        raise InvalidValue(f"{name}.digest", digest, "is not a SHA-256 digest")
    return digest


def _string(name: str, value: object) -> str:
    text = _typed(name, value, str)
    if "\0" in text or text.encode(errors="replace").decode() != text:
        raise InvalidValue(name, shortened(text, 40), "has a null character or invalid Unicode")
    return text


def _typed(name: str, value: object, kind: type[T]) -> T:
    if value is None:
        return kind()
    if not isinstance(value, kind):
        raise InvalidValue(name, value, f"must be {_TYPE_NAMES[kind]}")
    return value
