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
    sizing = settings.Sizing.of(
        {f"spark.{name}": value for name, value in conf.items()}, python=False
    )
    expected = Resources.of(cpus=cpus, mem=mem + settings.DAEMON_MB)
    assert sizing.task_size(sizing.heap_mb).resources == expected


def test_user_spark_properties_override_the_defaults():
    name = "spark.dynamicAllocation.enabled"
    assert cluster_conf({})[name] == "true"
    assert cluster_conf({name: "false"})[name] == "false"


def properties(text):
    """Parse words such as `executor.cores=2`, where `da` is short for dynamicAllocation."""
    words = text.replace("da.", "dynamicAllocation.").split()
    return dict(f"spark.{word}".split("=") for word in words)


def allocation(conf):
    names = (settings.DYNAMIC.name, "spark.cores.max", "spark.default.parallelism")
    return tuple(map(conf.get, names))


@pytest.mark.parametrize(
    ("given", "mem_mb"),
    [
        ("", 1024 + 384 + 256),
        ("executor.cores=8", 1024 + 384 + 8 * 256),
        ("executor.cores=8 executor.memoryOverhead=500", 1024 + 500),
        ("executor.cores=8 executor.pyspark.memory=500", 1024 + 384 + 500),
    ],
)
def test_default_overhead_has_room_for_one_python_process_per_core(given, mem_mb):
    assert settings.Sizing.of(properties(given)).executor_mb == mem_mb


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("", ("true", None, None)),
        ("executor.instances=3 executor.cores=2", ("false", "6", "6")),
        ("executor.instances=1", ("false", "1", "2")),
        ("executor.instances=3 da.executorIdleTimeout=5s", ("true", "3", "3")),
        ("executor.instances=3 da.enabled=true", ("true", None, None)),
        ("executor.instances=0 da.enabled=true", ("true", None, None)),
        ("executor.instances=2 da.maxExecutors=50", ("true", None, "50")),
        ("executor.instances=3 da.enabled=false da.maxExecutors=2", ("false", "3", "3")),
        ("da.maxExecutors=2147483647", ("true", None, None)),
        ("cores.max=8 da.maxExecutors=50", ("true", "8", "8")),
        ("cores.max=8 default.parallelism=100", ("true", "8", "100")),
        ("deploy.defaultCores=4", ("true", None, "4")),
    ],
)
def test_executor_counts_decide_dynamic_allocation_core_limit_and_parallelism(given, expected):
    assert allocation(cluster_conf(properties(given))) == expected


@pytest.mark.parametrize(
    "given", ["executor.instances=0 da.enabled=false", "cores.max=1 executor.cores=2"]
)
def test_limit_that_allows_no_executor_is_refused(given):
    with pytest.raises(InvalidValue) as caught:
        cluster_conf(properties(given))
    assert caught.value.field == next(iter(properties(given)))


def shared_conf(up, own):
    base = cluster_conf(properties(f"master=spark://h:1 {up}"))
    return settings.shared_conf(base, properties(own), python=True)


@pytest.mark.parametrize(
    ("up", "own", "expected"),
    [
        ("", "executor.instances=3", ("false", "3", "3")),
        ("executor.instances=3", "", ("false", "3", "3")),
        ("executor.instances=3", "da.maxExecutors=9", ("true", None, "9")),
        ("da.enabled=true cores.max=8", "executor.instances=3", ("true", "8", "8")),
        ("", "deploy.defaultCores=4", ("true", None, None)),
    ],
)
def test_shared_cluster_chooses_the_defaults_again_for_each_application(up, own, expected):
    assert allocation(shared_conf(up, own)) == expected


@pytest.mark.parametrize(
    "own",
    [
        "executor.memoryOverhead=3g",
        "executor.memoryOverheadFactor=2",
        "executor.minMemoryOverhead=1g",
        "executor.pyspark.memory=1g",
        "memory.offHeap.size=1g memory.offHeap.enabled=true",
    ],
)
def test_shared_cluster_refuses_memory_that_its_workers_lack(own):
    with pytest.raises(InvalidValue, match="workers allow 1664 MB") as caught:
        shared_conf("", own)
    assert caught.value.field == next(iter(properties(own)))
    fitting = shared_conf("executor.memory=4g", f"executor.memory=1g {own}")
    assert fitting.items() >= properties(own).items()


def test_ui_port_properties_do_not_override_the_daemons_command_lines():
    conf = properties("master.ui.port=8080 worker.ui.port=8081")
    assert not settings.daemon_conf(conf).keys() & conf.keys()
    assert settings.ignored_properties(conf) == ["spark.worker.ui.port"]


@pytest.mark.parametrize("secure", [False, True])
def test_authentication_and_encryption_are_on_by_default(secure):
    assert cluster_conf({}, secure=secure)[settings.SECRET] == "generated"
    assert cluster_conf({settings.SECRET: "mine"}, secure=secure)[settings.SECRET] == "mine"
    assert cluster_conf({}, secure=secure)["spark.ui.enabled"] == "false"
    conf = cluster_conf({"spark.master.rest.enabled": "true"}, secure=secure)
    daemons = settings.daemon_conf(conf)
    assert daemons["spark.authenticate"] == daemons["spark.network.crypto.enabled"] == "true"
    assert daemons["spark.master.rest.enabled"] == "false"
    assert "generated" not in daemons.values()


def test_turning_off_authentication_without_security_also_turns_off_encryption():
    conf = cluster_conf({"spark.authenticate": "false"})
    assert settings.SECRET not in conf
    assert not [name for name in conf if name.startswith("spark.network.crypto.")]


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


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("0", "sets no limit"),
        ("3 da.maxExecutors=1", "maxExecutors=1, which does not reduce it"),
        ("3 cores.max=2", "is reduced to 2"),
        ("5000", "limit of 2,000 workers"),
    ],
)
def test_conflicting_executor_count_causes_a_warning(given, expected):
    own = f"executor.instances={given}"
    for conf in (cluster_conf(properties(own)), shared_conf("", own)):
        (warning,) = settings.count_warnings(conf)
        assert expected in warning


@pytest.mark.parametrize("given", ["2000", "0 da.enabled=true", "3 da.maxExecutors=3"])
def test_consistent_executor_count_causes_no_warning(given):
    assert not settings.count_warnings(cluster_conf(properties(f"executor.instances={given}")))


def test_error_for_a_non_integer_names_the_type_once():
    with pytest.raises(InvalidValue, match=r"'abc': is not an integer$"):
        cluster_conf(properties("executor.instances=abc"))
