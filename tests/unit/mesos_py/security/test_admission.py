import datetime
import json

import pytest

from mesos_py.cli.commands.doctor import logins as doctor
from mesos_py.cli.main import run
from mesos_py.errors import Conflict, Forbidden, InvalidValue
from mesos_py.security.authenticator import Authenticator, PeerCertificate
from mesos_py.security.authority import Authority
from mesos_py.security.authorization.acl_file import dump_acls, parse_acls
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import with_accounts
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.security.directory import ca
from mesos_py.security.directory.cluster import ClusterDirectory
from mesos_py.security.joining import issuer, requests
from mesos_py.security.logins import vouching
from mesos_py.security.logins.admission import MAX_ACCOUNTS, Admission
from mesos_py.security.logins.names import checked_account
from mesos_py.security.tls import certificates, chains
from mesos_py.v1.security_pb2 import Account, Summary

LOGINS = {"hosts": ["h1"], "groups": {"lab": "{user}"}, "revoked": ["bob"]}
ACCOUNTS = {"ann": ["lab"], "bob": ["lab"], "eve": []}
ANY = {"type": "ANY"}


def acls(accounts=ACCOUNTS, **rules):
    return with_accounts(parse_acls(json.dumps({"logins": LOGINS, **rules}), ""), accounts)


def vouch(principal, name, groups=("lab",), accounts=ACCOUNTS):
    known = [Account(name=key, groups=each, host="h1") for key, each in accounts.items()]
    caller = Caller(Policy(acls(accounts)), Login(principal))
    return [e.name for e in vouching.accept(caller, vouching.Report(name, groups, "k"), known)]


@pytest.mark.parametrize("principal", ["agents/h2", "h1", "admin", "@ann", None])
def test_only_the_agent_of_a_login_host_vouches(principal):
    assert vouch("agents/h1", "cat") == [*ACCOUNTS, "cat"]
    with pytest.raises(Forbidden, match=r"logins\.hosts"):
        vouch(principal, "cat")


@pytest.mark.parametrize(
    ("name", "group"), [("root", "lab"), ("mesos-py", "lab"), ("bob", "lab"), ("ann", "sudo")]
)
def test_login_host_cannot_vouch_for_a_daemon_a_revoked_account_or_a_stranger(name, group):
    with pytest.raises(Forbidden, match=name):
        vouch("agents/h1", name, [group])


def test_full_table_forgets_removed_accounts_and_otherwise_refuses_new_ones():
    full = {f"u{n}": ["lab"] for n in range(MAX_ACCOUNTS)}
    assert vouch("agents/h1", "u1", accounts=full) == list(full)
    assert vouch("agents/h1", "new", accounts=full | {"u0": []}) == [*list(full)[1:], "new"]
    with pytest.raises(Conflict, match="at most 1000"):
        vouch("agents/h1", "new", accounts=full)


def test_rules_add_and_deny_rights_of_accounts_that_have_access():
    found = acls(
        mount_host_paths=[{"principals": ANY, "paths": {"values": ["/data/%"]}}],
        create_volumes=[{"principals": {"values": ["@ann"]}, "roles": {"type": "NONE"}}],
    )
    mounts = [("@ann", "/data/x"), ("@ann", "/etc"), ("@bob", "/data/x"), ("@cat", "/data/x")]
    allowed = [e for e in mounts if found.decide(e[0], Action.MOUNT_HOST_PATHS, e[1]).allowed]
    assert allowed == mounts[:1]
    assert found.decide("@ann", Action.CREATE_VOLUMES, "ann") == (False, "create_volumes[0]")
    assert found.grants_object(Action.VIEW_FRAMEWORKS, "ann")
    assert with_accounts(parse_acls(dump_acls(found), ""), ACCOUNTS).admission == found.admission


@pytest.mark.parametrize("required", [True, False])
def test_open_stream_outlasts_the_certificate_but_not_the_account(required):
    judge, later = (Authenticator(admission=acls(e).admission) for e in (ACCOUNTS, {"ann": []}))
    ann, issued = (
        judge.login(None, PeerCertificate(each, 1, 9), required=required, now_s=0)
        for each in ("@ann", "ann")
    )
    assert judge.why_ended(ann, 10) is None
    assert "expired" in judge.why_invalid(ann, 10)
    assert "expired" in judge.why_ended(issued, 10)
    assert "none of the admitted groups" in later.why_ended(ann, 0)


@pytest.mark.parametrize(
    "section",
    [
        *({"host": []}, {"hosts": "h1"}, {"groups": ["lab"]}, {"revoked": ["@ann"]}),
        *({"groups": {"lab": role}} for role in ("", "{name}", "lab/%", "a b", 1)),
        *({"lifetime_seconds": each} for each in (0, "1h", 10**7)),
        {"deny_gpus": "maybe"},
    ],
)
def test_invalid_section_is_refused_with_its_path(section):
    with pytest.raises(InvalidValue, match=r"acls\.logins"):
        acls(logins=section)


def test_doctor_lists_the_work_of_removed_accounts_and_absent_login_hosts():
    policy = Summary(policy={"acls": json.dumps({"logins": LOGINS})})
    policy.revision.accounts.extend(Account(name=k, groups=v) for k, v in ACCOUNTS.items())
    work = [("@ann", "a"), ("eve", "b"), ("@eve", "c"), ("@eve", "d")]
    assert [each.message for each in doctor.check(policy, ["h2"], work, masters=3)] == [
        "the login host h1 is not a connected agent",
        "nobody can log in while h1 is down",
        "the account eve is disabled, deleted or in none of the admitted groups, but it has c, d",
        "accounts that have logged in and have access: 1",
    ]


def test_commands_add_revoke_and_remove_and_keep_what_is_not_named(tmp_path):
    def security(command, *args, code=0):
        assert run(["security", command, str(tmp_path), *args]) == code
        return Authority(tmp_path).authorizer().admission

    ClusterDirectory.ensure(tmp_path, {"m1": 1})
    assert security("admit", "lab", code=2) == Admission()
    first = security("admit", "lab=eng", "domain users", "--login-host=H1,h2", "--valid-for=1h")
    assert first == Admission(
        ("h1", "h2"), {"lab": "eng", "domain users": "domain_users/{user}"}, (), 3600
    )
    assert security("admit", "--deny-gpus").denies_gpus
    assert security("admit", "lab").denies_gpus
    assert security("admit", "--allow-gpus") == first
    assert security("revoke", "@ann", "--force").revoked == ("ann",)
    assert security("admit", "@ann", "lab") == first
    for bad in (["@ann"], ["lab="], ["=x"], ["--remove", "x"], ["--remove"], ["--valid-for=8d"]):
        assert security("admit", *bad, code=2) == first
    left = security("admit", "--remove", "domain users", "--login-host=h1")
    assert left == Admission(("h2",), {"lab": "eng"}, (), 3600)


def test_admit_refuses_a_cluster_whose_masters_cannot_sign(security):
    code, text = security("admit", "lab", "--login-host=h1")
    assert (code, "mesos-py setup" in text) == (2, True)


def test_host_joins_only_under_a_name_of_its_own_address():
    issuer.require_own_name("a1", ["2001:db8::1", "192.0.2.1"], "::ffff:192.0.2.1")
    for peer in ("192.0.2.2", "127.0.0.1"):
        with pytest.raises(Forbidden, match=f"comes from {peer}.*--agent mail"):
            issuer.require_own_name("mail", ["192.0.2.1"], peer)


def test_token_for_named_agents_serves_no_other_name(tmp_path):
    directory, day = ClusterDirectory.ensure(tmp_path, {"m1": 1}), datetime.timedelta(1)
    root = directory.authority.ca
    trust = chains.TrustStore([root.signer().certificate])
    judge = issuer.Issuer(root.signer(), ["m1"], day, trust, root.revocations(), ca.now())

    def approve(host, hosts):
        pem = directory.agent_token(day, hosts=hosts).credential.encode()
        pair = certificates.parse_pair("", pem, pem)
        return judge.approve(requests.Request(host, pair.key.public_key(), [pair.certificate]))

    assert (approve("a1", ["a1"]).is_named, approve("a1", []).is_named) == (True, False)
    with pytest.raises(Forbidden, match="only for a1"):
        approve("mail", ["a1"])


def test_role_of_an_account_with_a_dot_is_one_that_a_plan_can_name():
    assert acls().admission.roles_for("j.doe@uni", ["lab"]) == ["j_doe_uni"]


@pytest.mark.parametrize("name", ["AD\\ann", "AD+ann"])
def test_winbind_account_is_valid_and_has_a_role_that_a_plan_can_name(name):
    assert acls().admission.roles_for(checked_account("user", name), ["lab"]) == ["AD_ann"]


def test_account_that_a_standby_does_not_know_yet_connects_without_any_right():
    judge, certificate = Authenticator(admission=acls().admission), PeerCertificate("@new", 1, 9)
    caller = Caller(Policy(acls()), judge.login(None, certificate, required=True, now_s=0))
    assert not any(caller.may(action, on) for action in Action for on in (None, "new", "@new"))
