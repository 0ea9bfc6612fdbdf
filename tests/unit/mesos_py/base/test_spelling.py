"""Suggestions for misspelt names."""

from mesos_py.base.spelling import closest, did_you_mean

KNOWN = ("cpus", "gpus", "mem")


def test_closest_returns_the_most_similar_name():
    assert closest("cpu", KNOWN) == "cpus"


def test_closest_returns_none_below_the_cutoff_or_without_names():
    assert closest("cpu", KNOWN, cutoff=0.9) is None
    assert closest("cpu", (), cutoff=0.0) is None


def test_cutoff_of_zero_suggests_even_a_dissimilar_name():
    assert closest("xyz", ["mem"], cutoff=0.0) == "mem"


def test_hint_quotes_the_name_unless_told_otherwise():
    assert did_you_mean("cpu", KNOWN) == "; did you mean 'cpus'?"
    assert did_you_mean("cpu", KNOWN, show=str) == "; did you mean cpus?"


def test_hint_is_empty_without_a_similar_name():
    assert did_you_mean("xyz", KNOWN) == ""
