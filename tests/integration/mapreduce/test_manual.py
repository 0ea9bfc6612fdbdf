"""Run the example on the manual's MapReduce page."""

from tests.kit.manual import follow


def test_mapreduce_example_prints_the_documented_output(tmp_path):
    follow("docs/reference/engines/mapreduce.md", tmp_path)
