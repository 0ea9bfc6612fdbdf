"""The requests and output of the `job` commands."""

import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from frameworks.jobs.cli.job_file import defaults
from frameworks.jobs.cli.toml_output import as_toml


def test_export_applies_unchanged_without_the_secrets(apply, cli, scheduler, tmp_path, monkeypatch):
    monkeypatch.setenv("PW", "hunter2")
    (tmp_path / "key").write_bytes(b"\xff")
    fields = """
        secret_env = ["PW"]
        secret_files = { "keys/api" = "../key" }
        schedule = { every = "1h", start = 2130-01-01T02:00:00 }
    """
    assert apply(fields, kind="batch").code == 0
    stored = scheduler.state.jobs["a"].current
    assert (stored.secret_env, stored.secret_files) == ({"PW": "hunter2"}, {"keys/api": "/w=="})

    monkeypatch.delenv("PW")
    (tmp_path / "out.toml").write_text(text := cli("job", "export", "a").out)
    assert '"2130-01-01T02:00:00"' in text
    again = cli("job", "apply", "out.toml")
    assert (again.out, again.err.count("stored value")) == ("job a is unchanged (version 1)\n", 2)


@given(st.dictionaries(st.text(), st.text()))
def test_exported_text_is_printable_and_parses_to_the_same_job(env):
    job = {"env": env, "name": "a", "type": "batch", "ports": [{"labels": env}], "cpus": 1e-3}
    assert tomllib.loads(text := as_toml(job)) == job
    assert text.replace("\n", "").isprintable()


def test_defaults_come_from_the_identity(tmp_path, monkeypatch):
    (tmp_path / "defaults.json").write_text('{"role": "web", "user": "ann"}')
    monkeypatch.setenv("MESOS_PY_IDENTITY", str(tmp_path))
    assert defaults() == {"role": "web", "user": "ann"}


def test_dry_run_and_stale_version_change_nothing(apply, cli):
    apply("instances = 2")
    assert "  - instances = 2\n  + instances = 3\n" in apply("instances = 3", "--dry-run").out
    assert apply("instances = 3", "--if-version", 0).code == 1
    assert cli("job", "status", "--json").json["jobs"][0]["version"] == 1


def test_keep_instances_uses_the_files_count_only_for_a_new_service(apply, cli):
    for count in (2, 5):
        assert apply(f"instances = {count}", "--keep-instances").code == 0
        assert "instances = 2" in cli("job", "export", "a").out


def test_changes_appear_in_the_history(apply, cli):
    apply()
    for words in ("scale a 0", "restart a", "rollback a --version 1", "stop a --wait", "start a"):
        assert cli("job", *words.split()).code == 0
    versions = cli("job", "history", "a", "--json").json["versions"]
    assert [each["cause"] for each in versions] == ["rollback", "restart", "scale", "apply"]
    assert cli("job", "delete", "a", "--wait", "--json").json["status"] is None


def test_output_contains_no_terminal_escapes_from_a_job(apply, cli):
    apply()
    changed = apply(r'labels = { a = "\u001b[2Jx\u009b" }')
    for each in (changed, cli("job", "status", "a"), cli("job", "history", "a", "--diff")):
        assert "[2Jx" in each.out
        assert each.out.replace("\n", "").isprintable()


def test_status_warns_of_orphans(apply, cli, scheduler):
    apply()
    next(iter(scheduler.state.frameworks.values())).orphans["t1"] = "S0"
    assert "orphan: t1 on agent S0" in cli("job", "status").err


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ("cpus = nan", "cpus: nan"),
        ("cpus = x", "line 4"),
        ("secret_env = ['UNSET_SECRET']", "'UNSET_SECRET': has no value"),
        ("secret_files = { k = '.' }", "secret_files.k: 'jobs': cannot be read"),
        ("secret_files = { k = '/dev/zero' }", "is larger than"),
    ],
)
def test_invalid_file_is_refused_with_its_cause(apply, fields, message):
    ended = apply(fields)
    assert ended.code == 2
    assert message in ended.err


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("status a:export", 2, "NAME: 'a:export'"),
        ("status --wait", 2, "--wait requires NAME"),
        ("apply jobs/a.toml --dry-run --wait", 2, "--dry-run"),
        ("endpoints a --port x", 1, "port 'x'"),
        ("logs a --run 1", 2, "only for batch jobs"),
        ("logs a --index 1", 2, "has 1 instance"),
        ("logs a", 1, "no task is known to have started"),
    ],
)
def test_invalid_request_is_refused_with_its_cause(apply, cli, words, code, message):
    apply()
    ended = cli("job", *words.split())
    assert ended.code == code
    assert message in ended.err
