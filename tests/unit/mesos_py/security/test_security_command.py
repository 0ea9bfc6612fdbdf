"""The `mesos-py security` commands."""

import json

import pytest

from master.flags import ENV_PREFIX, MasterFlags
from master.security import make_guard
from mesos_py.config import flags as config
from mesos_py.security.guard import Realm

pytestmark = pytest.mark.long


def listed(security):
    return json.loads(security("list", "--json")[1])


def test_generated_config_secures_all_realms_even_after_being_moved(security, tmp_path):
    moved = (tmp_path / "s").rename(tmp_path / "moved")
    flags = config.from_command(
        MasterFlags, ENV_PREFIX, {"config": f"{moved}/master/master.conf"}, {}
    )
    flags = flags.with_security_defaults(tmp_path / "work")
    guard = make_guard(flags)
    guard.close()
    assert guard.realms == set(Realm)
    assert {"m1", "10.0.0.1"} <= set(guard.tls.current.hosts)
    assert (tmp_path / "work" / "audit.log").exists()
    assert {each.stat().st_mode & 0o777 for each in moved.glob("*/key.pem")} == {0o600}


def test_issued_principals_get_only_the_requested_permissions(security):
    assert security("issue", "user", "ann", "--run-as", "web", "--role", "eng/%")[0] == 0
    assert security("issue", "agent", "a1")[0] == 0
    for request, code in {
        "ann run_tasks web": 0,
        "ann run_tasks root": 1,
        "ann register_frameworks eng/ads": 0,
        "ann register_frameworks *": 1,
        "ann teardown_frameworks ann": 0,
        "ann teardown_frameworks admin": 1,
        "ann run_privileged_containers web": 1,
        "ann register_agents": 1,
        "a1 register_agents": 0,
        "a1 run_tasks web": 1,
        "master run_tasks root": 1,
        "admin mount_host_paths /": 0,
    }.items():
        assert security("check", *request.split())[0] == code, request


def test_renewed_certificate_keeps_its_hosts_and_stays_valid_if_the_old_one_is_revoked(security):
    (old,) = (row for row in listed(security) if row["principal"] == "master")
    assert security("issue", "master", "master")[0] == 0
    assert security("revoke", "master", "--id", old["id"])[0] == 0
    rows = [row for row in listed(security) if row["principal"] == "master"]
    assert sorted(row["state"] for row in rows) == ["revoked", "valid"]
    assert [row["hosts"] for row in rows] == [old["hosts"]] * 2


def test_only_the_hash_of_a_token_is_in_the_policy(security, tmp_path):
    code, output = security("issue", "user", "web", "--token", "--metrics")
    token = (tmp_path / "s/web/token").read_text().strip()
    assert code == 0
    assert token not in output + (tmp_path / "s/policy/tokens.json").read_text()
    assert security("revoke", "web")[0] == 0
    assert "web" not in [row["principal"] for row in listed(security)]


def test_security_issue_fails_if_an_existing_denial_overrides_the_grant(security, tmp_path):
    rule = {"principals": {"type": "NONE"}, "users": {"values": ["root"]}}
    (tmp_path / "s/policy/acls.json").write_text(json.dumps({"run_tasks": [rule]}))
    code, output = security("issue", "user", "ann", "--run-as", "root")
    assert (code, "run_tasks[0]" in output) == (1, True)


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        ("init --host m2", 1, "is not empty"),
        ("issue user ../x", 2, "name: '../x'"),
        ("issue user ca", 2, "is reserved"),
        ("issue agent admin", 2, "already used"),
        ("issue agent a1 --host a1:5051", 2, "omit any scheme or port"),
        ("issue agent a1 --host 0.0.0.0", 2, "clients connect to"),
        ("issue agent a1 --admin", 2, "applies only to users"),
        ("issue user ann --role eng", 2, "requires --run-as"),
        ("issue user ann --reserve", 2, "requires a --role other than *"),
        ("issue user ann --master m1", 2, "has no port"),
        ("issue agent a1 --host *.cluster", 2, "two or more labels"),
        ("remove-rights nobody", 1, "has no rights"),
        ("remove-rights master --role eng", 1, "no rights that match --role eng"),
        ("remove-rights admin", 1, "last administrator"),
        ("rotate-ca finish", 1, "out of order"),
        ("revoke nobody", 1, "has no certificate or token"),
        ("check ann run_tasks", 2, "is required"),
    ],
)
def test_invalid_security_command_fails_and_changes_no_files(
    security, tmp_path, args, code, message
):
    def files():
        paths = (tmp_path / "s").rglob("*")
        return {each: each.is_file() and each.read_bytes() for each in paths if each.name != "lock"}

    before = files()
    found, output = security(*args.split())
    assert (found, message in output) == (code, True), output
    assert files() == before
