"""The agent's security flags, executor key and secret store."""

from pathlib import Path

import pytest

from agent.api.access.executors import ExecutorAuth
from agent.core.resources.sandbox_paths import SecretFile
from agent.executor_key import ExecutorSigner, load_key
from agent.ids import RandomIds
from agent.security import AgentSecurityFlags, identity_of, make_guard, warnings_of
from agent.volumes.secrets import SecretStore
from mesos_py.errors import InvalidValue, Unauthenticated
from mesos_py.security.authenticator import basic_header
from mesos_py.security.guard import Guard, Realm

LOGIN = '{"principal": "p", "secret": "hunter2"}'


def warnings(ip="127.0.0.1", *, switch_user=True, **flags) -> str:
    return "\n".join(warnings_of(AgentSecurityFlags(**flags), ip, switch_user=switch_user))


def test_insecure_or_inconsistent_security_flags_produce_warnings(tmp_path):
    secure = vars(AgentSecurityFlags(security_dir=tmp_path).with_security_defaults())
    assert secure["isolate_users"]
    assert warnings() == warnings(switch_user=False) == warnings("0.0.0.0", **secure) == ""
    assert "anyone who can reach it can run commands in any task" in warnings(
        "0.0.0.0", insecure=True
    )
    assert "--no-switch-user" in warnings(switch_user=False, **secure)
    assert "--http-credentials is unused" in warnings(http_credentials="{}")
    assert "needs --authenticate-http-executors" in warnings(allow_tokenless_executors=True)


def test_credentials_may_be_inline_or_in_a_file(tmp_path):
    (tmp_path / "login").write_text(LOGIN)
    header = basic_header("p", "hunter2")
    for credential in (LOGIN, str(tmp_path / "login"), f"file://{tmp_path}/login"):
        flags = AgentSecurityFlags(
            credential=credential,
            http_credentials=f'{{"credentials": [{LOGIN}]}}',
            authenticate_http_readonly=True,
        )
        guard = make_guard(flags)
        assert identity_of(flags, guard).headers() == {"Authorization": header}
        assert guard.caller(Realm.READ, header, None, "").principal == "p"


@pytest.mark.parametrize("name", ["credential", "http_credentials"])
def test_malformed_credentials_name_the_flag_but_not_the_secret(name):
    flags = AgentSecurityFlags(**{name: LOGIN[:-1]})
    with pytest.raises(InvalidValue, match=name.replace("_", "-")) as caught:
        identity_of(flags, make_guard(flags))
    assert "hunter2" not in str(caught.value)


def test_the_executor_key_is_generated_once(tmp_path):
    assert load_key(None, tmp_path) == load_key(None, tmp_path)
    assert (tmp_path / "executor.key").stat().st_mode & 0o777 == 0o600
    (tmp_path / "empty").touch()
    for name, reason in (("empty", "is empty"), ("missing", "cannot be read")):
        with pytest.raises(InvalidValue, match=reason):
            load_key(tmp_path / name, tmp_path)


def test_executor_tokens_and_container_ids_depend_on_the_signing_key():
    one, two = ExecutorSigner(b"one"), ExecutorSigner(b"two")
    ids = [each.container_id() for each in (one, two, RandomIds())]
    assert [one.generated(each) for each in ids] == [True, False, False]
    found = {one.token(*parts) for parts in ("fec", "Fec", "fEc", "feC")} | {two.token(*"fec")}
    assert len(found) == 5


def test_tokenless_executor_calls_from_other_hosts_are_rejected_before_their_body():
    auth = ExecutorAuth(Guard(), ExecutorSigner(b"key"), required=True, allow_tokenless=True)
    assert auth.precheck("", "127.0.0.1", uid=1000)
    with pytest.raises(Unauthenticated):
        auth.precheck("", "10.0.0.1", uid=None)


def test_secrets_of_exited_containers_are_swept(tmp_path: Path):
    store, secret, owner = (
        SecretStore(str(tmp_path)),
        SecretFile("v", 0, "k", b"x"),
        tmp_path.stat(),
    )
    paths = [store.write([name], secret, owner.st_uid, owner.st_gid) for name in ("live", "gone")]
    store.remove_all_but({"live"})
    assert [each.exists() for each in paths] == [True, False]
