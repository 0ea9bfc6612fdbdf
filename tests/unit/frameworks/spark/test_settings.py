import pytest

from frameworks.spark.core import settings
from mesos_py import InvalidValue, Resources


def cluster_conf(conf, *, secure=False, release=(4, 3)):
    return settings.cluster_conf(conf, release, secure=secure, secret="generated")


@pytest.mark.parametrize(
    ("conf", "cpus", "mem"),
    [
        ({}, 1, 1024 + 384),
        ({"executor.cores": "4", "executor.memory": "10g"}, 4, 10240 + 1024),
        ({"executor.memory": "10g", "executor.memoryOverhead": "100"}, 1, 10240 + 100),
        ({"executor.memoryOverheadFactor": "0.5"}, 1, 1024 + 512),
        ({"executor.pyspark.memory": "1g", "memory.offHeap.size": "1g"}, 1, 2048 + 384),
        ({"memory.offHeap.enabled": "true", "memory.offHeap.size": "1g"}, 1, 2048 + 384),
    ],
)
def test_task_resources_cover_the_spark_executor_and_the_worker_daemon(conf, cpus, mem):
    sizing = settings.Sizing.of({f"spark.{name}": value for name, value in conf.items()})
    expected = Resources.of(cpus=cpus, mem=mem + settings.DAEMON_MB)
    assert sizing.task_size(sizing.heap_mb).resources == expected


def test_user_spark_properties_override_the_defaults():
    name = "spark.dynamicAllocation.enabled"
    assert cluster_conf({})[name] == "true"
    assert cluster_conf({name: "false"})[name] == "false"


def test_spark_executor_instances_is_converted_to_cores_max():
    conf = cluster_conf({"spark.executor.instances": "3", "spark.executor.cores": "2"})
    assert (conf["spark.cores.max"], conf["spark.dynamicAllocation.initialExecutors"]) == ("6", "3")


def test_a_secure_cluster_turns_on_authentication_and_encryption():
    assert settings.SECRET not in cluster_conf({})
    assert cluster_conf({"spark.authenticate": "true"})[settings.SECRET] == "generated"
    assert cluster_conf({settings.SECRET: "mine"}, secure=True)[settings.SECRET] == "mine"
    daemons = settings.daemon_conf(cluster_conf({"spark.master.rest.enabled": "true"}, secure=True))
    assert daemons["spark.authenticate"] == daemons["spark.network.crypto.enabled"] == "true"
    assert daemons["spark.master.rest.enabled"] == "false"
    assert "generated" not in daemons.values()


def test_gcm_cipher_is_enabled_only_on_spark_versions_that_support_it():
    name = "spark.network.crypto.cipher"
    assert cluster_conf({}, secure=True)[name] == "AES/GCM/NoPadding"
    assert name not in cluster_conf({}, secure=True, release=(4, 0))


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("spark.authenticate", "false"),
        ("spark.executor.cores", "0"),
        ("spark.executor.cores", "1.5"),
        ("spark.executor.instances", "-1"),
        ("spark.executor.memory", "1.5g"),
        ("spark.executor.memory", "100m"),
        ("spark.shuffle.service.enabled", "true"),
    ],
)
def test_invalid_property_error_names_the_property_and_value(name, value):
    with pytest.raises(InvalidValue) as caught:
        cluster_conf({name: value}, secure=True)
    assert (caught.value.field, caught.value.value) == (name, value)
