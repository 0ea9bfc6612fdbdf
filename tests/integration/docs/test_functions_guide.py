"""Run the examples in the guide to Python functions."""

from tests.kit.manual import follow


def test_functions_guide_prints_the_documented_output(tmp_path):
    follow("docs/guides/functions.md", tmp_path)
