"""`zk+tls://` URLs, the identity that they select, and the warnings about weak URLs."""

import pytest

from mesos_py.base.address import has_password
from mesos_py.election.zookeeper.security import exposure_warnings, with_identity
from mesos_py.election.zookeeper.url import parse_url
from mesos_py.errors import InvalidValue
from mesos_py.security.authority import Authority
from mesos_py.security.identity import Identity


def test_zookeeper_tls_url_round_trips_without_its_password():
    text = "ZK+TLS://me:a?b@h:2281/mesos?identity=/etc/a%40b"
    url = parse_url(text)
    assert (url.tls, url.credentials, url.path) == (True, "me:a?b", "/mesos")
    assert url.identity_dir == "/etc/a@b"
    assert str(url) == "zk+tls://***@h:2281/mesos?identity=/etc/a%40b"
    assert has_password(text.lower())


def test_plaintext_zookeeper_url_path_may_contain_a_question_mark():
    assert parse_url("zk://h/what?").path == "/what?"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("zk://h/mesos?identity=/x", "requires zk+tls://"),
        ("zk+tls://h/mesos?ca=/x", "the only option"),
        ("zk+tls://h/mesos?identity=", "the only option"),
        ("zk+tls://h/mesos?identity=/x&verify=no", "the only option"),
        ("zk+tls://h?identity=/x", "must end with a path"),
    ],
)
def test_invalid_zookeeper_url_options_are_rejected(text, reason):
    with pytest.raises(InvalidValue) as caught:
        parse_url(text)
    assert reason in caught.value.reason


def test_zookeeper_identity_precedence_is_url_then_caller_then_environment(tmp_path, monkeypatch):
    authority = Authority.create(tmp_path / "security", ["m"])
    in_url, given, ambient = (authority.issue_certificate(name) for name in "abc")
    monkeypatch.setenv("MESOS_PY_IDENTITY", str(ambient))

    def selected(text, default=None):
        identity = with_identity(parse_url(text), default).identity
        tls = identity.tls() if identity else None
        return tls.files.cert.parent if tls and tls.files.cert else None

    caller = Identity.from_directory(given)
    assert selected(f"zk+tls://h/m?identity={in_url}", caller) == in_url
    assert selected("zk+tls://h/m", caller) == given
    assert selected("zk+tls://h/m") == ambient
    assert selected("zk://h/m", caller) is None


def test_zookeeper_tls_url_never_falls_back_to_plaintext(tmp_path):
    identity = with_identity(parse_url("zk+tls://h/m"), Identity()).identity
    assert identity is not None
    assert identity.uses_tls
    (tmp_path / "token").write_text("t")
    with pytest.raises(InvalidValue, match="contains neither"):
        with_identity(parse_url(f"zk+tls://h/m?identity={tmp_path}"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("zk+tls://me:hunter2@h/m", []),
        ("zk://me:hunter2@localhost,127.0.0.2,[::1]/m", []),
        ("zk://me:hunter2@localhost,h/m", ["not encrypted"]),
        ("zk+tls://h/m", ["no user:password"]),
        ("zk://10.0.0.1/m", ["not encrypted", "no user:password"]),
    ],
)
def test_remote_zookeeper_url_without_tls_or_credentials_produces_warnings(text, expected):
    for part, warning in zip(expected, exposure_warnings(parse_url(text)), strict=True):
        assert part in warning
        assert "hunter2" not in warning
