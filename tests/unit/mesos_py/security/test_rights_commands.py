"""Showing, removing and reissuing the rights of a principal."""

import json

import pytest

from mesos_py.security.authority import Authority

pytestmark = pytest.mark.long

ANY = {"type": "ANY"}


def rights(security, name):
    code, output = security("rights", name, "--json")
    assert code == 0
    return {row["action"]: row for row in json.loads(output)}


def allowed(security, request):
    return security("check", *request.split())[0] == 0


def add_rule(tmp_path, action, **rule):
    with Authority(tmp_path / "s").editing_acls() as acls:
        acls[action].insert(0, rule)


def test_listed_rights_include_those_from_any_principal_rules_and_permissive_mode(
    security, tmp_path
):
    security("issue", "user", "ann", "--run-as", "web", "--role", "eng/%")
    add_rule(tmp_path, "run_tasks", principals=ANY, users={"values": ["nobody"]})
    add_rule(tmp_path, "view_roles", principals={"type": "NONE"}, roles={"values": ["eng/hr"]})
    found = rights(security, "ann")
    assert found["run_tasks"]["objects"] == ["nobody", "web"]
    assert (found["view_roles"]["objects"], found["view_roles"]["except"]) == (
        ["eng/%"],
        ["eng/hr"],
    )
    assert "view_flags" not in found
    assert "nobody,web" in security("rights", "ann")[1]
    with Authority(tmp_path / "s").editing_acls() as acls:
        acls["permissive"] = True
    found = rights(security, "ann")["view_flags"]
    assert (found["any"], found["rules"]) == (True, ["permissive=true"])


@pytest.mark.parametrize(
    ("options", "lost", "kept"),
    [
        ("--role eng", "register_frameworks eng", "register_frameworks ops"),
        ("--role eng", "create_volumes eng", "run_tasks web"),
        ("--run-as db", "access_sandboxes db", "run_tasks web"),
        ("--metrics", "get_endpoints /metrics/snapshot", "view_containers web"),
        ("--reserve", "unreserve_resources ann", "register_frameworks eng"),
        ("--reserve --role eng", "reserve_resources eng", "reserve_resources ops"),
    ],
)
def test_remove_rights_removes_only_the_selected_rights_of_one_principal(
    security, options, lost, kept
):
    for name in ("ann", "bea"):
        security("issue", "user", name, "--run-as=web,db", "--role=eng,ops", "--reserve")
        security("issue", "user", name, "--metrics")
    others = {action: row["objects"] for action, row in rights(security, "bea").items()}
    assert allowed(security, f"ann {lost}")
    code, output = security("remove-rights", "ann", *options.split())
    # --metrics still shows the containers of every user.
    assert code == ("--run-as" in options), output
    assert (allowed(security, f"ann {lost}"), allowed(security, f"ann {kept}")) == (False, True)
    assert {action: row["objects"] for action, row in rights(security, "bea").items()} == others


def test_remove_rights_removes_all_grants_by_default_but_keeps_denials(security, tmp_path):
    security("issue", "user", "ann", "--run-as", "web", "--metrics")
    add_rule(tmp_path, "run_tasks", principals={"values": ["ann"]}, users={"type": "NONE"})
    assert security("remove-rights", "ann")[0] == 0
    assert security("rights", "ann") == (0, "ann has no rights\n")
    assert "run_tasks[0]" in security("check", "ann", "run_tasks", "web")[1]
    assert Authority(tmp_path / "s").defaults_of("ann")[1:] == ("", "")


@pytest.mark.parametrize("options", ["", "--run-as nobody", "--role eng/ads"])
def test_remove_rights_fails_if_another_rule_still_allows(security, tmp_path, options):
    security("issue", "user", "ann", "--run-as", "nobody", "--role", "eng/%")
    add_rule(tmp_path, "run_tasks", principals=ANY, users={"values": ["nobody"]})
    code, output = security("remove-rights", "ann", *options.split())
    assert (code, "still has some of these rights through" in output) == (1, True)


def test_remove_rights_refuses_the_last_administrator(security):
    security("issue", "user", "gone", "--admin")
    security("revoke", "gone")
    for options in ([], ["--admin"]):
        code, output = security("remove-rights", "admin", *options)
        assert (code, "last administrator" in output) == (1, True)
    security("issue", "user", "sam", "--admin")
    security("issue", "user", "admin", "--run-as", "web")
    assert security("remove-rights", "admin", "--admin")[0] == 0
    assert rights(security, "admin")["run_tasks"]["objects"] == ["web"]


def test_revoking_the_last_administrator_warns(security):
    code, output = security("revoke", "admin")
    assert (code, "warning: no administrator" in output) == (0, True)
    assert "warning" not in security("issue", "user", "admin", "--admin")[1]


@pytest.mark.parametrize("kind", [[], ["--token"]])
def test_reissued_revoked_principal_gets_only_the_requested_rights(security, kind):
    security("issue", "user", "sam", "--admin", *kind)
    security("revoke", "sam")
    output = security("issue", "user", "sam", "--run-as", "nobody", "--role", "interns")[1]
    assert "old rights were removed" in output
    assert rights(security, "sam")["run_tasks"]["objects"] == ["nobody"]
    assert not any(row["any"] for row in rights(security, "sam").values())


def test_certificate_renewal_keeps_and_prints_the_existing_rights(security, tmp_path):
    add_rule(tmp_path, "run_tasks", principals={"values": ["ann"]}, users={"values": ["db"]})
    security("issue", "user", "ann", "--run-as", "web", "--role", "eng")
    output = security("issue", "user", "ann")[1]
    assert "keeps its earlier rights.\nRights: run as db, web; roles eng.\n" in output


@pytest.mark.parametrize(
    ("first", "second", "files"),
    [(["--token"], [], {"cert.pem", "key.pem"}), ([], ["--token"], {"token"})],
)
def test_revoked_credential_is_removed_from_a_reissued_identity(
    security, tmp_path, first, second, files
):
    security("issue", "user", "ann", *first)
    security("revoke", "ann")
    security("issue", "user", "ann", *second)
    assert {each.name for each in (tmp_path / "s/ann").iterdir()} == {
        "ca.pem",
        "defaults.json",
        *files,
    }


def test_each_revocation_increases_the_crl_number(security, tmp_path):
    numbers = []
    for name, options in (("ann", []), ("web", ["--token"])):
        security("issue", "user", name, *options)
        security("revoke", name)
        numbers += [each.number for each in Authority(tmp_path / "s").ca.revocations().lists]
    assert numbers == [2, 3]


def test_identity_reissue_adds_a_user_or_role_without_granting_the_default_role(security):
    security("issue", "user", "ann", "--run-as", "web", "--role", "eng")
    assert security("issue", "user", "ann", "--run-as", "db")[0] == 0
    assert security("issue", "user", "ann", "--role", "ads")[0] == 0
    found = rights(security, "ann")
    assert found["run_tasks"]["objects"] == ["web", "db"]
    assert found["register_frameworks"]["objects"] == ["eng", "ads"]


@pytest.mark.parametrize("role", ["*", "eng", "volumes"])
def test_granting_the_role_volumes_keeps_the_default_role(security, tmp_path, role):
    security("issue", "user", "ann", "--run-as", "web", "--role", role)
    assert "changed from" not in security("issue", "user", "ann", "--role", "volumes")[1]
    assert Authority(tmp_path / "s").defaults_of("ann").role == role
    assert allowed(security, "ann create_volumes volumes")


@pytest.mark.parametrize(("option", "old"), [("--role", "*"), ("--run-as", "web")])
def test_reissue_that_changes_a_default_says_how_to_restore_it(security, tmp_path, option, old):
    security("issue", "user", "ann", "--run-as", "web")
    assert f"with {option} '{old}'" in security("issue", "user", "ann", option, "db")[1]
    security("issue", "user", "ann", option, old)
    assert Authority(tmp_path / "s").defaults_of("ann")[1:] == ("*", "web")


def test_revoking_the_last_certificate_of_the_masters_warns(security):
    assert "agents will refuse" in security("revoke", "master")[1]


def test_only_revoking_the_last_credential_withdraws_the_principals_roles(security, tmp_path):
    for name in ("ann", "ann", "bea"):
        security("issue", "user", name, "--run-as=web", "--role=eng")
    first = next(each for each in Authority(tmp_path / "s").issued() if each.principal == "ann")
    security("revoke", "ann", "--id", first.id)
    assert allowed(security, "ann register_frameworks eng")
    assert "warning" not in security("revoke", "ann")[1]
    assert not allowed(security, "ann register_frameworks eng")
    assert allowed(security, "bea register_frameworks eng")


def test_revoking_the_last_administrator_keeps_its_rights_and_warns_of_its_jobs(security):
    code, output = security("revoke", "admin")
    assert (code, "jobs of admin can still launch" in output) == (0, True)
    assert allowed(security, "admin register_frameworks eng")
