import importlib
import sys

import pytest

from frameworks.rdd import SparkContext
from frameworks.rdd.compat import importer
from frameworks.rdd.compat.session import SparkSession
from frameworks.rdd.errors import Unsupported
from tests.kit.rdd.plain import PlainRunner


@pytest.fixture
def hook(monkeypatch):
    assert not importer.is_installed()
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    # Another test may have imported real PySpark.
    for name in [name for name in sys.modules if name.partition(".")[0] == "pyspark"]:
        monkeypatch.delitem(sys.modules, name)
    importer.install()
    yield
    for name in importer.MODULES:
        sys.modules.pop(name, None)


def test_every_exported_pyspark_compat_name_resolves(hook):
    for name in importer.MODULES:
        exec(f"from {name} import *", {})
    assert importlib.import_module("pyspark").SparkContext is SparkContext


@pytest.mark.parametrize("line", ["import pyspark.ml.linalg", "from pyspark.sql import Window"])
def test_unsupported_pyspark_imports_raise_an_explanatory_error(hook, line):
    with pytest.raises(ImportError, match="implements the RDD API"):
        exec(line, {})


@pytest.mark.parametrize(
    "call",
    [
        "spark.sql('')",
        "spark.createDataFrame([])",
        "spark.read.csv(path)",
        "spark.read.load(path)",
        "spark.read.text(path, lineSep=';')",
        "spark.read.text(path).select('value')",
        "spark.read.text(path)['value']",
        "spark.read.text(path).rdd.toDF()",
    ],
)
def test_dataframe_calls_raise_unsupported(call):
    with SparkContext(runner=PlainRunner()) as sc, pytest.raises(Unsupported, match="DataFrames"):
        eval(call, {"spark": SparkSession(sc), "path": __file__})
