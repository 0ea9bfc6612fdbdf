"""Validation of the documents that a registry serves. All functions raise InvalidValue."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from typing import Any, Final

from agent.containers.images.store.core.platforms import Platform
from agent.containers.images.store.core.references import DIGEST
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue, shortened

MAX_LAYERS: Final = 500
_MAX_CONFIG_BYTES: Final = 4 * 2**20
_CONFIG_TYPES: Final = (
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
    # Old image builders wrote the following media types.
    "application/octet-stream",
    "",
    None,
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
    stop_signal: str = ""


@dataclass(frozen=True)
class Blob:
    """A file in a registry, with its declared size.

    `urls` lists other download locations for a layer that the registry may not host itself.
    """

    digest: str
    size: int
    urls: tuple[str, ...] = ()


@dataclass(frozen=True)
class Manifest:
    """An image's manifest for one platform. `layers` starts with the base layer."""

    digest: str
    config: Blob
    layers: tuple[Blob, ...]


@dataclass(frozen=True)
class LayerSource:
    """A layer to pull.

    Attributes:
        id: A hash of the diff IDs of this layer and of all layers below it.
        diff_id: The digest that the image claims for the decompressed blob.
    """

    id: str
    diff_id: str
    blob: Blob


def digest_of(data: bytes, algorithm: str = "sha256") -> str:
    return f"{algorithm}:{hashlib.new(algorithm, data).hexdigest()}"


def select_entries(data: bytes, platform: Platform) -> list[str]:
    """Return the digests that an image index lists for `platform`, best match first.

    Returns [] if `data` is a single manifest rather than an index.
    """
    index = _document("manifest", data)
    if "manifests" not in index:
        return []
    offered: dict[str, list[object]] = {}
    for each in _typed("manifests", index["manifests"], list):
        entry = _typed("manifests[]", each, dict)
        given = _typed("platform", entry.get("platform"), dict)
        parts = (_typed(key, given.get(key), str) for key in ("os", "architecture", "variant"))
        if not _is_artifact(entry):
            offered.setdefault("/".join(parts).rstrip("/"), []).append(entry.get("digest"))
    needed = f"linux/{platform.architecture}"
    # The final "" matches index entries that name no platform, which can run anywhere.
    wanted = (*(f"{needed}/{each}".rstrip("/") for each in platform.variants), "")
    if found := [digest for name in wanted for digest in offered.get(name, ())]:
        return [_digest("manifests[].digest", each) for each in found]
    if any(name.startswith(f"{needed}/") for name in offered) and any(platform.variants):
        needed += f" up to variant {max(platform.variants)}"
    raise InvalidValue("platforms", ", ".join(offered), f"this agent needs {needed}")


def _is_artifact(entry: dict[str, Any]) -> bool:
    """Return whether an index entry is an attestation, a signature or the like."""
    kind = _typed("annotations", entry.get("annotations"), dict).get("vnd.docker.reference.type")
    return kind == "attestation-manifest" or entry.get("artifactType") not in _CONFIG_TYPES


def parse_manifest(data: bytes) -> Manifest:
    """Parse an OCI or Docker schema 2 manifest. The media types of layers do not matter."""
    content = _document("manifest", data)
    if (version := content.get("schemaVersion")) != 2:
        raise InvalidValue("schemaVersion", version, "must be 2; push the image with a newer tool")
    config = _typed("config", content.get("config"), dict)
    if config.get("mediaType") not in _CONFIG_TYPES:
        raise InvalidValue("config.mediaType", config.get("mediaType"), "is not a container image")
    layers = _typed("layers", content.get("layers"), list)
    if not 1 <= len(layers) <= MAX_LAYERS:
        raise InvalidValue("layers", len(layers), f"an image must have 1 to {MAX_LAYERS} layers")
    if (blob := _blob("config", config)).size > _MAX_CONFIG_BYTES:
        raise InvalidValue("config.size", blob.size, f"must be at most {_MAX_CONFIG_BYTES}")
    return Manifest(digest_of(data), blob, tuple(_blob("layers[]", each) for each in layers))


def parse_layers(manifest: Manifest, config: bytes) -> list[LayerSource]:
    """Pair a manifest's layers with the diff IDs in its configuration."""
    rootfs = _typed("rootfs", _document("configuration", config).get("rootfs"), dict)
    diff_ids = _typed("rootfs.diff_ids", rootfs.get("diff_ids"), list)
    if len(diff_ids) != len(manifest.layers):
        reason = f"must have one entry for each of the {len(manifest.layers)} layers"
        raise InvalidValue("rootfs.diff_ids", len(diff_ids), reason)
    chain, found = hashlib.sha256(), []
    for diff_id, blob in zip(diff_ids, manifest.layers, strict=True):
        # Hash every diff ID, including the first, which an OCI chain ID uses unhashed. Otherwise, a
        # crafted single layer could have the same ID as a stack of layers.
        chain.update(f"{_digest('rootfs.diff_ids[]', diff_id)} ".encode())
        found.append(LayerSource(chain.hexdigest(), diff_id, blob))
    return found


def parse_config(data: bytes, platform: Platform) -> ImageConfig:
    """Parse an image's configuration and check that `platform` can run it."""
    content = _document("configuration", data)
    found = f"{content.get('os')}/{content.get('architecture')}"
    if found != (needed := f"linux/{platform.architecture}"):
        raise InvalidValue("platform", found, f"this agent needs {needed}")
    return parse_settings(data)


def parse_settings(data: bytes) -> ImageConfig:
    """Parse an image's configuration, whatever its platform."""
    config = _typed("config", _document("configuration", data).get("config"), dict)

    def strings(key: str) -> tuple[str, ...]:
        return tuple(_string(key, each) for each in _typed(key, config.get(key), list))

    variables = (each.partition("=") for each in strings("Env"))
    return ImageConfig(
        entrypoint=strings("Entrypoint"),
        cmd=strings("Cmd"),
        # As in Docker, a variable without "=" is left unset.
        env={name: value for name, equals, value in variables if name and equals},
        user=_string("User", config.get("User")),
        working_dir=_string("WorkingDir", config.get("WorkingDir")),
        volumes=tuple(
            _string("Volumes", each) for each in _typed("Volumes", config.get("Volumes"), dict)
        ),
        stop_signal=_string("StopSignal", config.get("StopSignal")),
    )


def _document(name: str, data: bytes) -> dict[str, Any]:
    content = textfiles.parse_json(name, data.decode(errors="replace"), source=digest_of(data))
    return _typed(name, content, dict)


def _blob(name: str, value: object) -> Blob:
    descriptor = _typed(name, value, dict)
    field = f"{name}.urls"
    urls = (_string(field, each) for each in _typed(field, descriptor.get("urls"), list))
    return Blob(
        _digest(f"{name}.digest", descriptor.get("digest")),
        max(0, _typed(f"{name}.size", descriptor.get("size"), int)),
        tuple(each for each in urls if each.startswith(("http://", "https://"))),
    )


def _digest(name: str, value: object) -> str:
    if not DIGEST.fullmatch(digest := _typed(name, value, str)):
        raise InvalidValue(name, digest, "is not a SHA-256 or SHA-512 digest")
    return digest


def _string(name: str, value: object) -> str:
    text = _typed(name, value, str)
    if "\0" in text or text.encode(errors="replace").decode() != text:
        raise InvalidValue(name, shortened(text, 40), "has a null character or invalid Unicode")
    return text


def _typed[T](name: str, value: object, kind: type[T]) -> T:
    if value is None:
        return kind()
    if not isinstance(value, kind):
        raise InvalidValue(name, value, f"must be {_TYPE_NAMES[kind]}")
    return value
