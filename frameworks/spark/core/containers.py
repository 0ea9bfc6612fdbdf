"""The Spark properties that set the workers' container image and devices, such as GPUs."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from frameworks.common.properties import Property
from frameworks.spark.core.replies import TASK_RESOURCE
from mesos_py.builders.containers import docker_container, image_container
from mesos_py.config import types
from mesos_py.errors import InvalidValue
from mesos_py.resources.gpus import GpuRequest, parse_gpus
from mesos_py.resources.scalars import NAME
from mesos_py.v1.types_pb2 import ContainerInfo

_DOCKER: Final = "spark.mesos.executor.docker."
# The image has its own property. spark.mesos.executor.docker.image only causes a warning.
IMAGE: Final = Property("spark.mesos_py.image", types.text, "", "Image of the workers")
VOLUMES: Final = Property(f"{_DOCKER}volumes", types.text, "", "Mounts in the image")
PARAMETERS: Final = Property(f"{_DOCKER}parameters", types.text, "", "Options of docker run")
FORCE_PULL: Final = Property(f"{_DOCKER}forcePullImage", types.boolean, False, "Always pull")
CONTAINERIZER: Final = Property("spark.mesos.containerizer", types.text, "docker", "Or mesos")
GPU_MODEL: Final = Property("spark.mesos_py.gpuModel", types.text, "", "GPU model or MIG profile")
IMAGE_OPTIONS: Final = (VOLUMES, PARAMETERS, FORCE_PULL, CONTAINERIZER)

_AMOUNT: Final = re.compile(r"spark\.executor\.resource\.([^.]+)\.amount")
_RESERVED: Final = (TASK_RESOURCE, "cpus", "mem", "disk", "ports", "gpus")


def container_of(conf: Mapping[str, str]) -> ContainerInfo | None:
    """Return the workers' container, if they have an image. Raises InvalidValue."""
    if not (image := IMAGE.of(conf)):
        return None
    volumes = [_volume(each, number) for number, each in enumerate(_split(VOLUMES.of(conf)))]
    parameters = list(map(_parameter, _split(PARAMETERS.of(conf))))
    pull = FORCE_PULL.of(conf)
    if (kind := CONTAINERIZER.of(conf)) == "docker":
        return docker_container(image, volumes=volumes, parameters=parameters, force_pull=pull)
    if kind != "mesos":
        raise InvalidValue(CONTAINERIZER.name, kind, "must be docker or mesos")
    if parameters:
        reason = f"needs {CONTAINERIZER.name}=docker"
        raise InvalidValue(PARAMETERS.name, PARAMETERS.of(conf), reason)
    return image_container(image, volumes=volumes, force_pull=pull)


def _split(text: str) -> list[str]:
    return [each.strip() for each in text.split(",") if each.strip()]


def _volume(text: str, number: int) -> str:
    paths = re.sub(r":r[ow]$", "", text).split(":")
    if len(paths) > 2 or not all(paths):
        raise InvalidValue(VOLUMES.name, text, "must be [SOURCE:]TARGET[:ro|:rw]")
    # Without a source, the volume is an empty directory in the sandbox.
    return text if len(paths) == 2 else f".spark-volume-{number}:{text}"


def _parameter(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not key or not equals:
        raise InvalidValue(PARAMETERS.name, text, "must be OPTION=VALUE")
    return key, value


def amount_property(name: str) -> str:
    """Return the name of the property that sets a Spark resource's amount per executor."""
    return f"spark.executor.resource.{name}.amount"


def cluster_name(name: str) -> str:
    """Translate a Spark resource name to the name that mesos-py agents use."""
    return "gpus" if name == "gpu" else name


def devices_of(conf: Mapping[str, str]) -> dict[str, int]:
    """Return the devices to request per worker, by Spark resource name. Raises InvalidValue."""
    amounts = {}
    for key, name in sorted((key, m[1]) for key in conf if (m := _AMOUNT.fullmatch(key))):
        # The user has set up Spark's own discovery for this resource.
        if f"spark.worker.resource.{name}.amount" in conf:
            continue
        if name in _RESERVED or not NAME.fullmatch(name):
            raise InvalidValue(key, conf[key], "must name gpu or a custom resource of the agents")
        if count := Property(key, types.integer, 0, "Amount", types.at_least(0)).of(conf):
            amounts[name] = count
    return amounts


def gpu_request(conf: Mapping[str, str]) -> GpuRequest:
    """Return the kind of GPUs that the workers need. Raises InvalidValue."""
    if not (model := GPU_MODEL.of(conf)):
        return GpuRequest()
    if not (count := devices_of(conf).get("gpu")):
        raise InvalidValue(GPU_MODEL.name, model, f"requires {amount_property('gpu')}")
    return parse_gpus(GPU_MODEL.name, f"{model}:{count}")
