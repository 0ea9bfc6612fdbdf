"""Flags for images without dockerd."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from agent.containers.images.store.core.gc_config import GcConfig, parse_gc_config
from agent.containers.images.store.core.references import DOCKER_HUB, parse_registry_url
from mesos_py.config import flags, textfiles
from mesos_py.config.flags import at_least, between, flag
from mesos_py.config.types import json_or_path
from mesos_py.errors import InvalidValue

_GROUP: Final = "Images"


def _parse_providers(given: str) -> tuple[str, ...]:
    # Provider names are case-insensitive, as in Mesos.
    return flags.text_list.parse(given.lower())


def _check_providers(names: tuple[str, ...]) -> None:
    if set(names) - {"docker"}:
        raise ValueError("the only image provider is docker")


def _check_paths(paths: tuple[str, ...]) -> None:
    for path in paths:
        if not path.startswith("/"):
            raise ValueError(f"{path!r} is not an absolute path")


def _check_registries(urls: tuple[str, ...]) -> None:
    for url in urls:
        parse_registry_url(url)


def read_gc_config(given: str) -> GcConfig:
    """Read `--image-gc-config`, which is JSON or a path. Raises InvalidValue."""
    if not given.lstrip().startswith("{"):
        given = textfiles.read_text("image-gc-config", flags.path.parse(given))
    try:
        return parse_gc_config(textfiles.parse_json("image-gc-config", given))
    except ValueError as error:
        raise InvalidValue("image-gc-config", given, str(error)) from None


def _check_registry(url: str) -> None:
    parse_registry_url(url)


def _check_gc_config(given: str) -> None:
    read_gc_config(given)


_PROVIDERS: Final = replace(flags.text_list, parse=_parse_providers)


@dataclass(frozen=True)
class ImageFlags:
    """Image flags, inherited by `AgentFlags`."""

    image_providers: tuple[str, ...] = flag(
        (),
        kind=_PROVIDERS,
        check=_check_providers,
        group=_GROUP,
        help="Set to docker to run Docker and OCI images without dockerd",
    )
    image_runtime: str = flag(
        "runc",
        kind=flags.text,
        check=flags.not_empty,
        group=_GROUP,
        help="Name or path of runc",
    )
    image_host_paths: tuple[str, ...] = flag(
        (),
        kind=flags.text_list,
        check=_check_paths,
        group=_GROUP,
        help="Host directories below which image containers may bind-mount paths, and devices "
        "that they may share, such as /dev/infiniband",
    )
    image_seccomp_profile: str = flag(
        "default",
        kind=flags.text,
        check=flags.not_empty,
        group=_GROUP,
        help="Seccomp profile of containers on runc: default, none, or the path of a JSON file in "
        "Docker's format",
    )
    docker_registry: str = flag(
        DOCKER_HUB,
        kind=flags.text,
        check=_check_registry,
        group=_GROUP,
        help=(
            "Registry for image names that have none, as HOST[:PORT] or a URL; http:// marks it "
            "as insecure; dockerd does not use it"
        ),
    )
    image_insecure_registries: tuple[str, ...] = flag(
        (),
        kind=flags.text_list,
        check=_check_registries,
        group=_GROUP,
        help="Registries besides loopback, as HOST[:PORT], that may use HTTP or unverified TLS",
    )
    image_max_size_bytes: int = flag(
        64 * 2**30,
        kind=flags.size_bytes,
        check=at_least(2**20),
        group=_GROUP,
        help="Maximum size of one image's unpacked layers, and of its download",
    )
    image_max_pulls: int = flag(
        6,
        kind=flags.integer,
        check=between(1, 64),
        group=_GROUP,
        help="Concurrent image pulls, divided among users; a user gets half for one registry",
    )
    image_gc_config: str = flag(
        "{}",
        kind=json_or_path,
        check=_check_gc_config,
        group=_GROUP,
        help="Fraction of the disk to keep free by removing unused images, and images to keep",
    )
