"""Logins by certificate, token and Basic credentials."""

import json
from dataclasses import replace

import pytest

from mesos_py.errors import InvalidValue, Unauthenticated
from mesos_py.security.authenticator import Authenticator, PeerCertificate, basic_header
from mesos_py.security.tokens import TokenEntry, digest_of, parse_tokens

KNOWN = Authenticator(
    secrets={"ann": digest_of("s3cret")},
    tokens={digest_of("tok"): TokenEntry("tom", 200), digest_of("old"): TokenEntry("tom", 50)},
    revoked=frozenset({13}),
)
CERTIFICATE = PeerCertificate("cid", 7, 300)


def login(header=None, certificate=None, required=True):
    return KNOWN.login(header, certificate, required=required, now_s=100)


@pytest.mark.parametrize(
    ("header", "certificate", "expected"),
    [
        (basic_header("ann", "s3cret"), None, ("ann", "basic")),
        ("bearer  tok ", None, ("tom", "token")),
        (basic_header("tom", "tok"), None, ("tom", "token")),
        (None, CERTIFICATE, ("cid", "certificate")),
        ("Bearer tok", CERTIFICATE, ("tom", "token")),
    ],
)
def test_valid_credentials_yield_the_principal_and_login_method(header, certificate, expected):
    assert login(header, certificate)[:2] == expected


@pytest.mark.parametrize(
    ("header", "certificate", "message"),
    [
        (None, None, "is missing"),
        ("", None, "invalid credentials"),
        ("Bearer", None, "invalid credentials"),
        ("Bearer s3cret", None, "invalid credentials"),
        ("Bearer \udcff", None, "invalid credentials"),
        ("Basic é!", None, "invalid credentials"),
        (basic_header("ann", "tok"), None, "invalid credentials"),
        (basic_header("nobody", ""), None, "invalid credentials"),
        (basic_header("ann", "s3cret:"), None, "invalid credentials"),
        ("Bearer wrong", CERTIFICATE, "invalid credentials"),
        ("Bearer old", None, "has expired"),
        (None, CERTIFICATE._replace(expires_s=99), "has expired"),
        (None, CERTIFICATE._replace(common_name=""), "one common name"),
        ("Bearer tok", CERTIFICATE._replace(serial=13), "serial number d was revoked"),
    ],
)
def test_invalid_credentials_raise_unauthenticated_with_a_reason(header, certificate, message):
    with pytest.raises(Unauthenticated, match=message):
        login(header, certificate)


def test_unauthenticated_realm_ignores_credentials_but_rejects_revoked_certs():
    assert login("Bearer wrong", CERTIFICATE, required=False).principal is None
    with pytest.raises(Unauthenticated, match="revoked"):
        login(None, CERTIFICATE._replace(serial=13), required=False)


def test_login_becomes_invalid_when_its_credential_expires_or_is_revoked():
    token, basic = login("Bearer tok"), login(basic_header("ann", "s3cret"))
    certificate = login(None, CERTIFICATE)
    assert [KNOWN.why_invalid(each, 100) for each in (token, basic, certificate)] == [None] * 3
    assert "expired" in KNOWN.why_invalid(token, 200)
    assert "revoked" in replace(KNOWN, tokens={}).why_invalid(token, 100)
    assert "changed" in replace(KNOWN, secrets={"ann": digest_of("new")}).why_invalid(basic, 100)
    assert "revoked" in replace(KNOWN, revoked=frozenset({7})).why_invalid(certificate, 100)


def test_token_file_in_format_1_is_parsed():
    digest = "1a7674eb4ee78df7e1ac439a93c3fa8e3c945784d4dec9fd8e3011738b2f1d62"
    row = {"principal": "tom", "sha256": digest, "expires": "2030-01-01T00:00:00Z"}
    parsed = parse_tokens(json.dumps({"format": 1, "tokens": [row]}), "tokens.json")
    assert parsed == {digest_of("tok"): ("tom", 1893456000)}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"sha256": "hunter2"}, "64 hexadecimal"),
        ({"principal": ""}, "not empty"),
        ({"expires": "2030-01-01"}, "with a zone"),
        ({"expiry": "2030-01-01"}, "did you mean 'expires'"),
    ],
)
def test_invalid_token_file_is_rejected_without_revealing_secrets(change, message):
    row = {"principal": "tom", "sha256": "0" * 64, **change}
    with pytest.raises(InvalidValue, match=message) as caught:
        parse_tokens(json.dumps({"tokens": [row]}), "tokens.json")
    assert "hunter2" not in caught.value.message


def test_token_file_in_a_newer_format_is_refused():
    with pytest.raises(InvalidValue, match="newer than this release"):
        parse_tokens('{"format": 2, "tokens": []}', "tokens.json")
