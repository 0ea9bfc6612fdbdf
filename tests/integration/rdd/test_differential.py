"""Compare this engine with recorded answers of PySpark 4.0 (see docs/reference/engines/rdd.md)."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.local import environment
from tests.kit.rdd.differential import cases

RAW_LINES = [b"caf\xe9", b"\xff\xfe", b"\xe2\x82", b"\xf0\x9f\x98x", b"\xc0\x80"]
# This engine's answers where they differ; docs/reference/engines/rdd.md lists each difference.
DIFFERENT = {
    # Bytes are not altered.
    'sc.textFile("invalid", use_unicode=False)': ascii(RAW_LINES),
    'sc.wholeTextFiles("invalid", use_unicode=False)': ascii(
        [(b"file:/invalid", cases.FILES["invalid"])]
    ),
    # A hidden name is read if it is given literally, and no pattern matches it.
    'bag(sc.textFile("dir/.hidden"))': "['dot']",
    'bag(sc.textFile("dir/_SUCCESS"))': "['underscore']",
    'bag(spark.read.text("dir/.hidden").rdd)': "[Row(value='dot')]",
    'bag(spark.read.text("dir/_SUCCESS").rdd)': "[Row(value='underscore')]",
    'bag(spark.read.text("dir/*").rdd)': "[Row(value='1'), Row(value='22'), Row(value='333')]",
    'bag(spark.read.text("none/*").rdd)': "error",
    # Partitioned tables are refused.
    'sc.wholeTextFiles("table")': "error",
    'spark.read.text("table").rdd': "error",
    # The same elements, in other partitions.
    '[sc.binaryFiles("same", n).getNumPartitions() for n in (1, 2, 3, 4, 9)]': "[1, 2, 3, 3, 5]",
    'parts(sc.binaryRecords("even", 2))': r"[[b'a\n', b'b\n', b'c\n'], [b'd\n', b'e\n', b'f\n']]",
    "parts(numbers.repartition(2))": "[[3, 8, 3, 2], [5, 1, 9]]",
    "P(range(500), 2).sortBy(lambda x: -x).glom().map(len)": "[251, 249]",
    'P(["ab", "cd"], 1).partitionBy(2)': "[('a', 'b'), ('c', 'd')]",
    # A different estimate.
    "P(range(5000), 2).countApproxDistinct()": "4985",
    # PySpark fails on long rows.
    "rows.sampleByKey(False, {1: 0.9, 2: 0.5, 3: 0.1}, 3)": "[(1, 'a', 'y')]",
    # Sorting a single partition is a shuffle, so it captures closures.
    "k = 1; r = P([1], 1).map(lambda x: (x, k)); s = r.sortByKey(); k = 2; "
    "s.collect(), s.take(1), r.collect()": "([(1, 1)], [(1, 1)], [(1, 2)])",
}


@pytest.mark.extended
def test_rdd_results_match_pyspark_except_for_documented_differences(tmp_path):
    recorded = json.loads(Path(cases.__file__).with_name("answers.json").read_text())
    assert list(recorded) == cases.cases(), "the cases changed: record the answers again"
    assert all(recorded[case] != ours for case, ours in DIFFERENT.items())
    output = tmp_path / "answers.json"
    submit = [str(Path(sys.executable).with_name("mesos-py")), "rdd", "submit"]
    options = ["--master", "local[2]", "-c", "spark.ui.enabled=false"]
    subprocess.run([*submit, *options, cases.__file__, output], env=environment(), check=True)
    assert json.loads(output.read_text()) == recorded | DIFFERENT
