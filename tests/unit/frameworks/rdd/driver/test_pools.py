"""Spark's allocation file."""

import pytest

from frameworks.rdd.core.options import Pool
from frameworks.rdd.driver.scheduler_config import read_pools, scheduler_options
from mesos_py.errors import InvalidValue

FILE = """<?xml version="1.0"?>
<allocations>
  <pool name="production">
    <schedulingMode>FAIR</schedulingMode>
    <weight>2</weight>
    <minShare> 3 </minShare>
  </pool>
  <pool name="test"/>
</allocations>
"""


def test_scheduler_pools_are_read_from_the_allocation_file(tmp_path):
    path = tmp_path / "pools.xml"
    path.write_text(FILE)
    made = {"production": Pool(weight=2, min_share=3, fair=True), "test": Pool()}
    assert read_pools(str(path)) == read_pools(f"file://{path}") == made
    conf = {"spark.scheduler.mode": "FAIR", "spark.scheduler.allocation.file": str(path)}
    assert scheduler_options(conf).pools == made
    assert read_pools("") == {}


def test_fifo_scheduling_mode_ignores_the_pool_allocation_file():
    assert scheduler_options({"spark.scheduler.allocation.file": "/no/such/file"}).pools == {}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("<allocations>", "not valid XML"),
        ("", "not valid XML"),
        ("<allocations><pool/></allocations>", "has no name"),
        ("<a><pool name='x'/><pool name='x'/></a>", "'x'.*is defined twice"),
        ("<a><pool name='x'><weight>0</weight></pool></a>", "'x': weight: .*at least 1"),
        ("<a><pool name='x'><weight>1.5</weight></pool></a>", "'x': weight"),
        ("<a><pool name='x'><minShare>-1</minShare></pool></a>", "'x': minShare.*at least 0"),
        ("<a><pool name='x'><minShare></minShare></pool></a>", "'x': minShare"),
        ("<a><pool name='x'><schedulingMode>BEST</schedulingMode></pool></a>", "BEST"),
        (" " * (1 << 20) + "<a/>", "exceeds"),
    ],
)
def test_invalid_pool_allocation_file_error_describes_the_problem(text, words, tmp_path):
    path = tmp_path / "pools.xml"
    path.write_text(text)
    with pytest.raises(InvalidValue, match=words):
        read_pools(str(path))


def test_missing_pool_allocation_file_error_names_the_property():
    with pytest.raises(InvalidValue, match=r"spark\.scheduler\.allocation\.file.*/no/such"):
        read_pools("/no/such")
