"""Prefixing of output lines."""

from mesos_py.output.sink import MAX_LINE, Prefixed


def test_each_output_line_is_prefixed_regardless_of_chunk_boundaries():
    lines = Prefixed(b"a | ")
    assert lines.lines(b"on") == b""
    assert lines.lines(b"e\ntwo\nth") == b"a | one\na | two\n"
    assert lines.lines(b"ree\n") == b"a | three\n"
    assert lines.end() == b""


def test_unterminated_last_line_gets_a_newline():
    lines = Prefixed(b"a | ")
    lines.lines(b"x\ny")
    assert lines.end() == b"a | y\n"
    assert lines.end() == b""


def test_overlong_line_is_flushed_without_waiting_for_a_newline():
    lines = Prefixed(b"a | ")
    assert lines.lines(b"x" * (MAX_LINE + 1)) == b"a | " + b"x" * (MAX_LINE + 1) + b"\n"
