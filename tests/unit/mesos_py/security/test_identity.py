"""Client identities from directories and environment variables."""

import datetime

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.security.authority import Authority
from mesos_py.security.identity import Identity
from mesos_py.security.tls import libprocess


@pytest.fixture
def authority(tmp_path):
    return Authority.create(tmp_path / "security", ["m1"])


def test_empty_environment_yields_an_anonymous_identity():
    identity = Identity.from_environment({"SSL_CERT_FILE": "/etc/ssl/x", "MESOS_PY_IDENTITY": ""})
    assert (identity.scheme, identity.headers(), identity.metadata()) == ("http", {}, ())


def test_environment_credentials_override_the_identity_directory(authority, tmp_path):
    directory = authority.issue_token("web")
    environ = {"MESOS_PY_IDENTITY": str(directory)}
    token = (directory / "token").read_text().strip()
    assert Identity.from_environment(environ).headers() == {"Authorization": f"Bearer {token}"}
    identity = Identity.from_environment({**environ, "MESOS_PY_TOKEN": "t"})
    assert (identity.scheme, identity.metadata()) == ("https", (("authorization", "Bearer t"),))
    (tmp_path / "c").write_text('{"principal": "p", "secret": "s"}')
    identity = Identity.from_environment({**environ, "MESOS_PY_CREDENTIAL_FILE": f"{tmp_path}/c"})
    assert identity.headers() == {"Authorization": "Basic cDpz"}


def test_a_client_picks_up_a_renewed_certificate(authority):
    identity = Identity.from_directory(authority.directory / "admin")
    before = identity.tls().cert
    authority.issue_certificate("admin")
    assert identity.tls().cert != before


def test_an_unusable_client_identity_is_an_error(authority, tmp_path):
    with pytest.raises(InvalidValue, match=r"identity.*cannot be read"):
        Identity.from_directory(tmp_path / "missing")
    with pytest.raises(InvalidValue, match="contains none of"):
        Identity.from_directory(authority.directory)
    with pytest.raises(InvalidValue, match=r"tls-key-file.*is required"):
        Identity(cert_file=authority.directory / "admin" / "cert.pem")
    with pytest.raises(InvalidValue, match="one line"):
        Identity(token="a\r\nHost: x")
    with pytest.raises(InvalidValue, match="the certificate expired on"):
        Identity.from_directory(authority.issue_certificate("old", (), datetime.timedelta(0, -60)))


def test_libprocess_ssl_variables_set_the_clients_trusted_ca(authority):
    ca = authority.directory / "admin" / "ca.pem"
    environ = {"LIBPROCESS_SSL_ENABLED": "1", "LIBPROCESS_SSL_CA_FILE": str(ca)}
    assert Identity.from_environment(environ).tls().ca == ca.read_bytes()


def test_libprocess_ssl_variables_are_translated_to_tls_flags():
    warnings = []
    given = {
        "ENABLED": "true",
        "CERT_FILE": "c",
        "KEY_FILE": "k",
        "REQUIRE_CLIENT_CERT": "1",
        "SUPPORT_DOWNGRADE": "true",
        "VERIFY_SERVER_CERT": "true",
        "ENABLE_TLS_V1_0": "true",
    }
    environ = {f"LIBPROCESS_SSL_{name}": value for name, value in given.items()}
    assert libprocess.tls_flags(environ, warnings.append) == {
        "tls-cert-file": "c",
        "tls-key-file": "k",
        "tls-require-client-cert": "always",
        "tls-allow-plaintext": "always",
    }
    assert [each.split()[0] for each in warnings] == ["LIBPROCESS_SSL_ENABLE_TLS_V1_0"]


@pytest.mark.parametrize(
    "environ",
    [
        {"LIBPROCESS_SSL_REQUIRE_CLIENT_CERT": "true"},
        {"LIBPROCESS_SSL_ENABLED": "maybe"},
        {"LIBPROCESS_SSL_ENABLED": "1", "LIBPROCESS_SSL_CA_DIR": "/certs"},
    ],
)
def test_libprocess_ssl_settings_that_cannot_be_honoured_are_errors(environ):
    with pytest.raises(InvalidValue, match="LIBPROCESS_SSL"):
        libprocess.tls_flags(environ, print)
