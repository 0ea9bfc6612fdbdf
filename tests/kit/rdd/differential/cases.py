"""A script that evaluates cases.txt on whichever engine `import pyspark` provides.

Usage: cases.py OUTPUT.json [PATTERN]. With a pattern, only the matching cases are updated.
tests/README.md says how to record answers.json with real PySpark.
"""

import bz2
import gzip
import json
import os
import re
import sys
import tempfile
import zlib
from pathlib import Path

BOM = b"\xef\xbb\xbf"
FILES = {
    "plain": b"one\ntwo\n\n four \nfive",
    "bom": BOM + b"a\n" + BOM + b"b\n",
    "only-bom": BOM,
    "bom-newline": BOM + b"\n",
    "utf16": "a\nb\n".encode("utf-16"),
    "crlf": b"a\r\nb\r\n\r\nc\r\n",
    "cr": b"a\rb\r\rc\n\rd\r",
    "controls": "a\0b\vc\fd\x1ce\x85f\u2028g\n".encode(),
    "invalid": b"caf\xe9\n\xff\xfe\n\xe2\x82\n\xf0\x9f\x98x\n\xc0\x80\n",
    "surrogate": b"a\xed\xa0\x80b\xed\xb0c\n",
    "empty": b"",
    "even": b"a\nb\nc\nd\ne\nf\n",
    "a.gz": gzip.compress(BOM + b"a\r\nb\n", mtime=0),
    "two.gz": gzip.compress(b"a\n") + gzip.compress(b"b\n"),
    "blank.gz": gzip.compress(b""),
    "cut.gz": gzip.compress(b"abc\n" * 100)[:-12],
    "fake.gz": b"not compressed\n",
    "a.bz2": bz2.compress(b"a\nb\n"),
    "a.deflate": zlib.compress(b"a\nb\n"),
    "cut.deflate": zlib.compress(b"abc\n" * 100)[:-8],
    "fake.snappy": b"\0\0\0\x04\0\0\0\x04abcd",
    "fake.lz4": b"\0\0\0\x04\0\0\0\x04abcd",
    "dir/a1": b"1\n",
    "dir/a2": b"22\n",
    "dir/b1": b"333\n",
    "dir/empty": b"",
    "dir/.hidden": b"dot\n",
    "dir/_SUCCESS": b"underscore\n",
    "dir/_logs/x": b"log\n",
    "nested/top": b"top\n",
    "nested/sub/low": b"low\n",
    "nested/sub/deep/lowest": b"lowest\n",
    **{f"same/{number}": b"abc\n" for number in range(5)},
    "deep/sub/low": b"low\n",
    "table/k=1/part": b"x\n",
    "none/_SUCCESS": b"",
    "odd/a b": b"space\n",
    "odd/a[1]": b"bracket\n",
    "odd/a,b": b"comma\n",
    "odd/100%25": b"percent\n",
}
PRELUDE = """
import collections, gzip, os, pickle, tempfile
from operator import add, iadd, imul
import numpy as np
from pyspark import *
from pyspark.sql import Row, SparkSession
spark = SparkSession.builder.getOrCreate()
sc = spark.sparkContext
P = sc.parallelize
numbers = P([5, 3, 8, 1, 3, 9, 2], 3)
pairs = P([(1, "a"), (2, "b"), (1, "c"), (3, "d"), (2, "e")], 2)
others = P([(1, "x"), (4, "y"), (1, "z")], 1)
rows = P([(2, "b", "x"), (1, "a", "y")], 1)
lists = P([[2, "b"], [1, "a"]], 1)
empty = P([], 2)
nothing = sc.emptyRDD()
out = tempfile.mkdtemp(dir=".") + "/out"
def parts(rdd): return rdd.glom().collect()
def bag(rdd): return sorted(rdd.collect(), key=repr)
def saved(): return sorted(name for name in os.listdir(out) if name[0] != ".")
"""


def cases() -> list[str]:
    """List the cases.  A line `@ a | b` sets the values of `$` in the lines after it."""
    found, values = [], [""]
    for line in Path(__file__).with_name("cases.txt").read_text().splitlines():
        if line.startswith("@ "):
            values = line[2:].split(" | ")
        elif line and not line.startswith("#"):
            found += [line.replace("$", value) for value in values]
    return list(dict.fromkeys(found))


def normalize(value):
    """Collect RDDs and remove differences that do not matter: rounding and dict order."""
    kind = type(value).__name__
    if kind.endswith("RDD"):
        return normalize(value.collect())
    if kind in ("list", "ResultIterable"):
        return [normalize(each) for each in value]
    if kind == "tuple":
        return tuple(normalize(each) for each in value)
    if isinstance(value, dict):
        return dict(sorted(normalize(list(value.items())), key=repr))
    return round(float(value), 9) if isinstance(value, float) else value


def evaluate(case: str) -> str:
    """Run statements separated by "; " and return the value of the last, or "error"."""
    *statements, last = case.split("; ")
    scope: dict = {"__name__": "case"}
    exec(PRELUDE, scope)
    setup, expression = compile("\n".join(statements), "", "exec"), compile(last, "", "eval")
    try:
        exec(setup, scope)
        return ascii(normalize(eval(expression, scope))).replace(str(Path.cwd()), "")
    except Exception as error:
        sys.stderr.write(f"failed: {case}: {type(error).__name__}: {str(error)[:200]!r}\n")
        return "error"


def main(output: str, pattern: str = "") -> None:
    path, every = Path(output).absolute(), cases()
    known = json.loads(path.read_text()) if pattern else {}
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        for name, content in FILES.items():
            Path(name).parent.mkdir(parents=True, exist_ok=True)
            Path(name).write_bytes(content)
        Path("links").mkdir()
        Path("links/even").symlink_to("../even")
        Path("linked").symlink_to("dir")
        answers = {
            case: known[case] if case in known and not re.search(pattern, case) else evaluate(case)
            for case in every
        }
        evaluate("spark.stop()")
    path.write_text(json.dumps(answers, indent=0) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
