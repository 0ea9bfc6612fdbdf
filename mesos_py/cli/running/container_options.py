"""Parse the options of `mesos-py run` that describe its container."""

from __future__ import annotations

from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any, Final

from mesos_py.cli.workdir_option import as_path, in_directory
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.v1.types_pb2 import CommandInfo, ContainerInfo

_SANDBOX_IN_IMAGE: Final = PurePosixPath("/mnt/mesos/sandbox")


def container_of(options: dict[str, Any]) -> ContainerInfo | None:
    """Build the ContainerInfo, or return None if no option needs one. Raises InvalidValue."""
    from mesos_py.builders.containers import parse_rlimit, plain_container, rlimit_info

    image = options["image"]
    if image is None:
        for name in ("volumes", "network", "pull", "containerizer", "registry_config"):
            if options.get(name):
                raise InvalidValue(_flag(name), options[name], "requires --image")
    elif options["own_network"]:
        raise InvalidValue(
            "--own-network", True, "cannot be used with --image; use --network bridge"
        )
    try:
        limits = dict(parse_rlimit(text) for text in options["rlimits"])
        rlimits = rlimit_info(limits)
    except InvalidValue as error:
        raise InvalidValue("--rlimit", error.value, error.reason) from None
    if image is None:
        network = "mesos-py" if options["own_network"] else None
        return plain_container(network=network, rlimits=limits) if network or limits else None
    container = _image_of(options)
    if limits:
        container.rlimit_info.CopyFrom(rlimits)
    return container


def _image_of(options: dict[str, Any]) -> ContainerInfo:
    from mesos_py.builders.containers import docker_container, image_container
    from mesos_py.cli.running.secret_options import registry_config_of

    path = options.get("registry_config")
    config = None if path is None else registry_config_of(path)
    settings = {
        "volumes": options["volumes"],
        "network": options["network"] or "host",
        "force_pull": options["pull"],
    }
    try:
        if config is not None or options.get("containerizer") == "runc":
            return image_container(options["image"], registry_config=config, **settings)
        # An agent without the Docker containerizer runs this on runc.
        return docker_container(options["image"], **settings)
    except InvalidValue as error:
        raise InvalidValue(_flag(error.field), error.value, error.reason) from None


def _flag(name: str) -> str:
    return f"--{name.removesuffix('s').replace('_', '-')}"


def set_directory(
    to_run: CommandInfo, container: ContainerInfo | None, options: dict[str, Any]
) -> None:
    """Set the working directory to --chdir, or else to the sandbox if files go in or out.

    Raises InvalidValue.
    """
    directory = options.get("chdir")
    if container is None or options["image"] is None:
        if directory is not None:
            in_directory(to_run, "--chdir", directory)
    elif directory is not None or any(map(options.get, ("uploads", "project", "outputs"))):
        inside = as_path("--chdir", "." if directory is None else directory)
        path = str(_SANDBOX_IN_IMAGE / inside)
        # Unlike a `cd` wrapper, this parameter needs no shell in the image. It also works on runc.
        container.docker.parameters.add(key="workdir", value=path)
    elif options.get("registry_config") and not options.get("containerizer"):
        from mesos_py.model.images import DEFAULT_WORKDIR

        # Registry credentials change the container type from DOCKER to MESOS, which starts in the
        # sandbox if the image has no WORKDIR. Keep Docker's default of "/" instead.
        if all(each.name != DEFAULT_WORKDIR for each in to_run.environment.variables):
            to_run.environment.variables.add(name=DEFAULT_WORKDIR, value="/")
