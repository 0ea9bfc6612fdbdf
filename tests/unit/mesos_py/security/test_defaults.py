"""The default master, role and user of an identity."""

import json
import tomllib

import pytest

from mesos_py.cli.main import run
from mesos_py.errors import InvalidValue
from mesos_py.operator import OperatorClient
from mesos_py.scheduler.validation import complete_framework, roles_of
from mesos_py.security.defaults import Defaults, default_master
from mesos_py.security.identity import Identity
from mesos_py.v1.types_pb2 import FrameworkInfo

MASTERS = "m1:5060,10.0.0.1:5060"


@pytest.mark.long
@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (["--run-as web,db --role eng/%,ops"], (MASTERS, "ops", "web")),
        (["--run-as web --role eng", ""], (MASTERS, "eng", "web")),
        (["--run-as web --role eng", "--run-as db --role ops"], (MASTERS, "ops", "db")),
        (["--admin"], (MASTERS, "", "")),
        (["--token --master zk+tls://z:2281/m", ""], ("zk+tls://z:2281/m", "", "")),
    ],
)
def test_security_issue_writes_the_default_master_role_and_user(
    security, tmp_path, commands, expected
):
    for options in commands:
        assert security("issue", "user", "ann", *options.split())[0] == 0
    assert Identity.from_directory(tmp_path / "s/ann").defaults == expected


@pytest.mark.parametrize(
    ("options", "ip", "port", "master"),
    [
        ("--host m1 m2 m3", "0.0.0.0", None, "m1:5060,m2:5060,m3:5060"),
        ("--host 127.0.0.1", "127.0.0.1", None, "127.0.0.1:5060"),
        ("--host ::1", "::1", None, "[::1]:5060"),
        ("--host m1 --master m1:7000", "0.0.0.0", 7000, "m1:7000"),
        ("--host m1 --master zk://z:2181/m", "0.0.0.0", None, "zk://z:2181/m"),
    ],
)
def test_security_init_writes_the_master_addresses_into_the_generated_configs(
    tmp_path, options, ip, port, master
):
    assert run(["security", "init", str(tmp_path), *options.split()]) == 0
    assert run(["security", "issue", str(tmp_path), "agent", "a1"]) == 0
    config = tomllib.loads((tmp_path / "master/master.conf").read_text())["master"]
    assert (config["ip"], config.get("port")) == (ip, port)
    assert tomllib.loads((tmp_path / "a1/agent.conf").read_text())["agent"]["master"] == master
    assert Defaults.from_directory(tmp_path / "admin").master == master


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ({"master": "m1"}, "master: 'm1': has no port"),
        ({"master": "zk://a:hunter2@z:2181/m"}, "must not contain the ZooKeeper password"),
        ({"master": "http://a:hunter2@m1:5050"}, "must not contain credentials"),
        ({"role": "a b"}, "role: 'a b'"),
        ({"user": 5}, "user: 5: must be a string"),
        ({"roles": "eng"}, "did you mean 'role'"),
        ({"format": 2}, "newer than this release"),
        ([], "must be an object"),
    ],
)
def test_invalid_identity_defaults_file_error_names_the_file(tmp_path, content, message):
    (tmp_path / "defaults.json").write_text(json.dumps(content))
    with pytest.raises(InvalidValue, match=message) as caught:
        Defaults.from_directory(tmp_path)
    assert "defaults.json" in caught.value.message
    assert "hunter2" not in caught.value.message


def test_argument_and_environment_override_the_identitys_default_master(
    security, tmp_path, monkeypatch
):
    def masters(*args):
        with OperatorClient(*args) as client:
            return ",".join(map(str, client._masters))

    monkeypatch.delenv("MESOS_PY_MASTER", raising=False)
    monkeypatch.setenv("MESOS_PY_IDENTITY", str(tmp_path / "s/admin"))
    assert masters() == default_master() == MASTERS
    monkeypatch.setenv("MESOS_PY_MASTER", "other:1")
    assert masters() == default_master() == "other:1"
    assert masters("given:2") == "given:2"


@pytest.mark.parametrize(
    ("given", "roles"),
    [
        ({}, ("eng",)),
        ({"role": "*"}, ("*",)),
        ({"roles": ["ops"]}, ("ops",)),
        ({"capabilities": [{"type": "MULTI_ROLE"}]}, ()),
    ],
)
def test_default_role_applies_only_if_the_framework_has_none(given, roles):
    assert roles_of(complete_framework(FrameworkInfo(name="f", **given), "u", "h", "eng")) == roles
