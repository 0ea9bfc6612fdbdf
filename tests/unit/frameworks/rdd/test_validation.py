import pytest

from frameworks.rdd import SparkConf, SparkContext, validation
from frameworks.rdd.compat.session import SparkSession
from mesos_py.errors import InvalidValue
from tests.kit.rdd.plain import PlainRunner


@pytest.mark.parametrize(
    "name",
    [
        "spark.authenticate",
        "spark.ssl.enabled",
        "spark.ssl.rpc.enabled",
        "spark.network.crypto.enabled",
        "spark.io.encryption.enabled",
        "spark.acls.enable",
        "spark.files.ignoreCorruptFiles",
        "spark.hadoop.mapreduce.input.fileinputformat.input.dir.recursive",
        "spark.hadoop.mapred.output.compress",
    ],
)
def test_unimplemented_spark_features_are_refused_unless_disabled(name, caplog):
    with pytest.raises(InvalidValue, match=f"{name}.*not implemented"):
        SparkContext(conf=SparkConf().set(name, True), runner=PlainRunner())
    validation.check_and_report({name: "False"})
    assert caplog.text == ""


def test_ignored_spark_properties_are_reported_without_their_values(caplog):
    conf = {"spark.executor.memroy": "1g", "spark.x.password": "hunter2", "spark.cores.max": "1"}
    validation.check_and_report(conf)
    assert "did_you_mean=spark.executor.memory" in caplog.text
    assert "spark.x.password" in caplog.text
    assert "hunter2" not in caplog.text
    assert "spark.cores.max" not in caplog.text
    validation.check_and_report(conf, local=True)
    assert "spark.cores.max" in caplog.text


def test_spark_properties_set_on_a_running_context_are_logged_or_rejected(caplog):
    with SparkContext(runner=PlainRunner()):
        spark = SparkSession.builder.config("spark.speculation", True).getOrCreate()
        assert "spark.speculation" in caplog.text
        with pytest.raises(InvalidValue, match="protection"):
            SparkSession.builder.config("spark.authenticate", True).getOrCreate()
        with pytest.raises(InvalidValue, match="affects results"):
            spark.conf.set("spark.sql.files.ignoreMissingFiles", True)
