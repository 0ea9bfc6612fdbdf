"""The properties for images and devices."""

import pytest

from frameworks.spark.core import settings
from frameworks.spark.core.containers import (
    CONTAINERIZER,
    FORCE_PULL,
    IMAGE,
    PARAMETERS,
    VOLUMES,
    amount_property,
    container_of,
    devices_of,
)
from mesos_py.builders.containers import docker_container, image_container
from mesos_py.errors import InvalidValue

GPU = amount_property("gpu")


@pytest.mark.parametrize(
    ("kind", "build"), [("docker", docker_container), ("mesos", image_container)]
)
def test_image_properties_become_the_container(kind, build):
    conf = {IMAGE.name: "i", VOLUMES.name: "/a:/b:ro, /c:rw", FORCE_PULL.name: "true"}
    conf[CONTAINERIZER.name] = kind

    volumes = ["/a:/b:ro", ".spark-volume-1:/c"]
    assert container_of(conf) == build("i", volumes=volumes, force_pull=True)
    assert settings.ignored_properties(conf) == []


def test_image_options_without_an_image_are_reported():
    assert settings.ignored_properties({VOLUMES.name: "/a:/b"}) == [VOLUMES.name]


def test_resources_are_requested_unless_spark_discovers_them():
    conf = {GPU: "2", amount_property("fpgas"): "1", amount_property("own"): "1"}
    conf["spark.worker.resource.own.amount"] = "1"

    assert settings.Sizing.of(conf).task_size(512).devices == (("fpgas", 1), ("gpus", 2))


@pytest.mark.parametrize(
    ("read", "name", "value"),
    [
        (container_of, VOLUMES.name, "/a:/b:z"),
        (container_of, PARAMETERS.name, "init"),
        (container_of, CONTAINERIZER.name, "podman"),
        (devices_of, GPU, "0.5"),
        (devices_of, amount_property("task"), "1"),
    ],
)
def test_invalid_property_is_refused_by_name(read, name, value):
    with pytest.raises(InvalidValue, match=name):
        read({IMAGE.name: "i", name: value})


@pytest.mark.parametrize("name", [GPU, IMAGE.name])
def test_shared_cluster_refuses_more_gpus_or_another_image(name):
    base = settings.cluster_conf({GPU: "1"}, (4, 0), secure=False, secret="")
    with pytest.raises(InvalidValue, match=name):
        settings.shared_conf(base, {name: "2"}, python=True)


def test_image_properties_of_spark_on_mesos_still_only_warn():
    conf = {"spark.mesos.executor.docker.image": "i", "spark.mesos.executor.home": "/old"}
    assert settings.ignored_properties(conf) == sorted(conf)
