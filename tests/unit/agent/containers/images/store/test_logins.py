import base64
import json

import pytest

from agent.containers.images.store.core.logins import Login, decode_config, select_login
from agent.containers.images.store.core.references import parse_reference
from agent.containers.images.store.tools import error_summary
from mesos_py.errors import InvalidValue

ENTRY = {"auth": base64.b64encode(b"u:hunter2").decode()}
OTHER = {"username": "other", "password": "x"}


def select(config):
    data = config if isinstance(config, bytes) else json.dumps(config).encode()
    return select_login(decode_config(data, "source"), parse_reference("team/app"), "source")


@pytest.mark.parametrize(
    "config",
    [
        {"auths": {"https://index.docker.io/v1/": ENTRY}},
        {"auths": {"docker.io": {"username": "u", "password": "hunter2"}}},
        {"auths": {"docker.io": {"auth": base64.encodebytes(b"u:hunter2\n").decode()}}},
        {"auths": {"docker.io": OTHER, "docker.io/team": ENTRY, "docker.io/team/a": OTHER}},
        {"auths": {"docker.io": ENTRY}, "credHelpers": {"docker.io": "x"}, "credsStore": "x"},
        json.dumps({"docker.io": ENTRY}).encode("utf-16"),
    ],
)
def test_authfile_has_only_the_matching_login(config):
    expected = {"auths": {"docker.io": {**ENTRY, "identitytoken": ""}}}
    assert json.loads(select(config).authfile()) == expected


def test_logins_of_other_registries_are_not_used():
    auths = dict.fromkeys(["docker.io.example", "docker.io:1", "docker.i", ""], ENTRY)
    assert select({"auths": auths, "credsStore": "desktop"}) is None


@pytest.mark.parametrize(
    ("config", "message"),
    [
        (b'{"hunter2', "not valid JSON"),
        ({"username": "u", "password": "hunter2"}, "must have the form"),
        ({"auths": ["hunter2"]}, "auths must be an object"),
        ({"auths": {"docker.io": "hunter2"}}, "must be an object"),
        ({"auths": {"docker.io": {"auth": "u:hunter2"}}}, "in base64"),
        ({"auths": {"docker.io": {"password": "hunter2"}}}, "needs auth"),
        ({"auths": {"docker.io": {}}, "credsStore": "x"}, "helpers are not supported"),
        ({"credHelpers": {"docker.io": "x"}}, "helpers are not supported"),
    ],
)
def test_unusable_config_is_rejected_without_showing_it(config, message):
    with pytest.raises(InvalidValue, match=message) as raised:
        select(config)
    assert "hunter2" not in repr(raised.value)


def test_fingerprint_depends_on_registry_password_token_and_salt():
    logins = [Login("a", b"u:p"), Login("b", b"u:p"), Login("a", b"u:q"), Login("a", b"u:p", "t")]
    assert len({each.fingerprint(salt) for each in logins for salt in "12"}) == 8


def test_tool_error_has_no_secrets_or_control_characters():
    stderr = f'time="x" level=fatal msg="\\"hunter2\\"\x1b{ENTRY["auth"]}"\n'.encode()
    assert error_summary(stderr, Login("a", b"u:hunter2")) == '"***" ***'
