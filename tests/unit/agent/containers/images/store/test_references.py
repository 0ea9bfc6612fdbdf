import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.containers.images.store.core.references import is_loopback, parse_reference
from mesos_py.errors import InvalidValue

DIGEST = "sha256:" + "a" * 64


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("python", "docker.io/library/python:latest"),
        ("index.docker.io/python:3.13", "docker.io/library/python:3.13"),
        ("team/a__b--c.d:V_1", "docker.io/team/a__b--c.d:V_1"),
        ("localhost/a", "localhost/a:latest"),
        (f"Example.org:5000/a/b:1@{DIGEST}", f"example.org:5000/a/b@{DIGEST}"),
        ("docker-daemon:app", "docker.io/library/docker-daemon:app"),
    ],
)
def test_reference_is_qualified(name, expected):
    assert str(parse_reference(name)) == expected


@pytest.mark.parametrize(
    "name",
    [
        *("", "--help", "-x.org/a", "dir:/etc", "oci:a/b", "docker://a", "docker-daemon:a:1"),
        *("a\n", "a b", "A", "é", "a:é", "a:", "a:-x", "a@", "a@sha256:12", "../a", "a//b", "/a"),
        *("x.org:70000/a", "u:p@x.org/a", "x.org/", "[::1]:5000/a", "a" * 256),
    ],
)
def test_invalid_reference_is_rejected(name):
    with pytest.raises(InvalidValue, match=r"^image: "):
        parse_reference(name)


@given(st.lists(st.sampled_from([*"aaB1.-_:/@ ", "x.org/", "localhost", DIGEST]), max_size=6))
def test_accepted_reference_round_trips_with_any_default_registry(parts):
    try:
        reference = parse_reference("".join(parts))
    except InvalidValue:
        return
    assert re.fullmatch(r"\w[\w.:/@-]+", str(reference))
    assert parse_reference(str(reference), "other.example") == reference


def test_only_literal_loopback_addresses_are_loopback():
    assert all(map(is_loopback, ["localhost", "localhost:1", "127.9.0.1:5000"]))
    assert not any(map(is_loopback, ["127.0.0.1.example", "localhost.example", "10.0.0.1:1"]))
