"""Input and output paths, which either resolve unambiguously or are rejected."""

import posixpath

import pytest
from hypothesis import assume, example, given
from hypothesis import strategies as st

from frameworks.mapreduce.data import files
from frameworks.mapreduce.data.input import listing
from mesos_py.errors import InvalidValue

PARTS = st.sampled_from(
    ["", ".", "..", "...", "a", "%2e%2e", "~", "*", "::", "//", "\\", "é", ".. "]
)
PATHS = st.one_of(st.text(max_size=40), st.lists(PARTS, max_size=8).map("/".join))


@given(PATHS, st.sampled_from(["hdfs:///", "hdfs:/", "HDFS:////"]))
@example("/", "hdfs:/")  # hdfs:// with an empty host
def test_hdfs_path_never_escapes_the_default_file_system_root(path, before):
    # hdfs:/ followed by /name would name a host.
    assume(before != "hdfs:/" or not path.startswith("/") or path[1:2] in ("", "/"))
    try:
        found = files.absolute(before + path, {"fs.defaultFS": "/srv/root"})
    except InvalidValue:
        return
    local = files.local_path(found)
    assert local is not None
    assert posixpath.normpath(local).startswith("/srv/root")
    assert posixpath.normpath(local) in ("/srv/root", local)


@given(PATHS)
def test_making_a_path_absolute_is_idempotent(path):
    try:
        found = files.absolute("/" + path, {})
    except InvalidValue:
        return
    assert files.absolute(found, {}) == found


@given(st.lists(st.text("ab{},\\*[", max_size=12), max_size=4).map(",".join))
def test_input_path_comma_lists_and_brace_alternatives_expand_fully(text):
    try:
        parts = listing.split_list(text)
    except InvalidValue:
        return
    for part in parts:
        for one in listing.alternatives(part):
            # Nothing is left that could be expanded.
            assert listing.alternatives(one) == [one]


def test_exponential_brace_expansion_is_rejected():
    with pytest.raises(InvalidValue):
        listing.alternatives("{a,b}" * 60)
