"""Parsing of the URIs that frameworks supply."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.fetcher.uris import parse_item, path_of, redact
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb

URI = pb.CommandInfo.URI


@pytest.mark.parametrize(
    ("value", "uri", "target"),
    [
        ("http://h/a/b.tgz", "http://h/a/b.tgz", ["b.tgz"]),
        ("https://h:8080/x?y=1", "https://h:8080/x?y=1", ["x?y=1"]),
        ("file:///etc/hosts", "file:///etc/hosts", ["hosts"]),
        ("file://localhost/etc/hosts", "file://localhost/etc/hosts", ["hosts"]),
        ("/etc/hosts", "file:///etc/hosts", ["hosts"]),
        ("job/run.sh", "file:///home/frameworks/job/run.sh", ["run.sh"]),
        ("s3://bucket/key", "s3://bucket/key", ["key"]),
        ("hdfs:///user/data", "hdfs:///user/data", ["data"]),
    ],
)
def test_fetch_uri_is_normalized_and_its_basename_is_the_target(value, uri, target):
    item = parse_item(URI(value=value), "/home/frameworks")
    assert (item["uri"], item["target"]) == (uri, target)
    assert item["extract"]
    assert not item["executable"]
    assert item["checksum"] is None


def test_plain_fetch_path_is_not_percent_decoded():
    item = parse_item(URI(value="/data/100%25#1?"))
    assert path_of(item["uri"]) == "/data/100%25#1?"


def test_extraction_is_off_for_executables_and_when_disabled():
    assert not parse_item(URI(value="/a.tgz", executable=True, extract=True))["extract"]
    assert not parse_item(URI(value="/a.tgz", extract=False))["extract"]


def test_uri_output_file_may_include_a_directory():
    item = parse_item(URI(value="http://h/a", output_file="./bin/tool"))
    assert item["target"] == ["bin", "tool"]


@pytest.mark.parametrize("kind", ["sha256", "sha512"])
def test_checksum_fragment_is_parsed_and_stripped_from_uri_and_name(kind):
    digits = "aB" * (32 if kind == "sha256" else 64)
    item = parse_item(URI(value=f"http://h/f#{kind}={digits}"))
    assert item["uri"] == "http://h/f"
    assert item["target"] == ["f"]
    assert item["checksum"] == (kind, digits.lower())


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ("", "characters"),
        ("http://h/" + "x" * 9000, "characters"),
        ("http://h/a b", "spaces"),
        ("http://h/a'b", "quotes"),
        ("http://h/a\\b", "backslashes"),
        ("http://h/a\0b", "control"),
        ("http://h/a\nb", "control"),
        ("gopher://h/a", "unknown scheme"),
        ("memory://a/b", "unknown scheme"),
        ("simplecache::http://h/a", "unknown scheme"),
        ("http:///a", "no host"),
        ("http://h", "has no file name"),
        ("http://h/", "has no file name"),
        ("http://[h/a", "Invalid IPv6"),
        ("file://other/a", "another host"),
        ("file:///a%00b", "null character"),
        ("http://h/..", "beneath the sandbox"),
        ("http://h/dir/", "name a file"),
        ("http://h/f#sha256=12", "has 2 hexadecimal digits, not 64"),
        ("http://h/f#md5=12", "not a known checksum"),
        ("relative/path", "no --frameworks-home"),
    ],
)
def test_invalid_uri_is_rejected_with_a_reason(value, why):
    with pytest.raises(InvalidValue, match=why):
        parse_item(URI(value=value))


@pytest.mark.parametrize(
    "name", ["/etc/x", "../x", "a/../../x", "a//b", "", "a/", "x\0", "y" * 256]
)
def test_invalid_or_escaping_uri_output_file_is_rejected(name):
    with pytest.raises(InvalidValue, match=r"uris\.output_file"):
        parse_item(URI(value="http://h/a", output_file=name))


@pytest.mark.parametrize(
    ("uri", "text"),
    [
        ("http://joe:pw@h:1/a?sig=s#f", "http://h:1/a?..."),
        ("https://token@h/a", "https://h/a"),
        ("file:///etc/hosts", "file:///etc/hosts"),
        ("http://[secret@h/a", "http:..."),
    ],
)
def test_redact_removes_credentials_and_query_from_uris(uri, text):
    assert redact(uri) == text


@given(st.text(max_size=60), st.none() | st.text(max_size=60))
def test_arbitrary_uri_is_rejected_or_targets_a_path_inside_the_sandbox(value, output_file):
    try:
        item = parse_item(URI(value=value, output_file=output_file), "/home")
    except InvalidValue:
        return
    assert item["target"]
    for part in item["target"]:
        assert part not in ("", ".", "..")
        assert "/" not in part
