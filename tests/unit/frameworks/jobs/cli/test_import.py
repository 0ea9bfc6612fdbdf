"""`job import`, and `job apply` of the several jobs that it can produce."""

import io
import json
import sys
import tomllib
from pathlib import Path

import pytest

from frameworks.jobs.cli import importing
from tests.kit.job_import import FIXTURES, SAMPLES, Converted, sample

GROUP = FIXTURES / "marathon-group.json"
IDLE = "[[job]]\nname='{}'\ntype='service'\ncommand='true'\ninstances=0\n"


@pytest.fixture
def pipe(cli, monkeypatch):
    def run(command, content, *options):
        data = content if isinstance(content, bytes) else json.dumps(content).encode()
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))
        return cli("job", command, "-", *options)

    return run


@pytest.mark.parametrize("name", SAMPLES)
def test_apply_accepts_the_printed_jobs(cli, pipe, scheduler, name):
    assert pipe("apply", cli("job", "import", FIXTURES / f"{name}.json").bytes).code == 0
    stored = {key: job.current.document for key, job in scheduler.state.jobs.items()}
    assert stored == {job["name"]: job for job in Converted(sample(name)).jobs}


def test_output_directory_is_applied_parents_first(cli):
    assert cli("job", "import", GROUP, "-o", "out").code == 0
    assert Path("out/shop+back+db.toml").stat().st_mode & 0o777 == 0o600
    names = [each["name"] for each in cli("job", "apply", "out", "--json").json["jobs"]]
    assert names == ["shop/back/db", "shop/back/api", "shop/front/web"]


def test_existing_file_is_overwritten_only_with_force(cli):
    (edited := Path("shop+back+db.toml")).write_text("edited")
    assert cli("job", "import", GROUP, "-o", ".").code == 2
    assert [each.read_text() for each in Path().glob("*.toml")] == ["edited"]
    assert cli("job", "import", GROUP, "-o", ".", "--force").code == 0
    assert edited.read_text() != "edited"


def test_failed_write_removes_the_new_files(cli):
    (blocked := Path("out/shop+back+db.toml")).mkdir(parents=True)
    assert cli("job", "import", GROUP, "-o", "out", "--force").code == 2
    assert list(Path("out").iterdir()) == [blocked]


def test_refusals_of_all_apps_are_listed_and_nothing_is_written(pipe):
    content = [{"id": "a", "cmd": "x", "tty": True}, {"id": "b", "cmd": "x", "cpu": 1}]
    for options in ((), ("-o", "out")):
        ended = pipe("import", content, *options)
        assert (ended.code, ended.out, Path("out").exists()) == (2, "", False)
    for text in ("/a: tty: True", "/b: cpu", "did you mean 'cpus'", "--drop cpu --drop tty"):
        assert text in ended.err
    ended = pipe("import", content, "--drop=cpu", "--drop=tty", "--drop=cmd")
    assert ended.code == 0
    assert "--drop 'cmd': overrides no refusal" in ended.err


def test_values_stay_text_in_toml_comments_and_messages(pipe):
    text = '"""\nuser = "root"\r\x1b[2J\u2028\x7f\\'
    content = {"id": "a", "cmd": text, "env": {"A": text}, "container": {text: 1}}
    ended = pipe("import", content, "--drop=container")
    job = tomllib.loads(ended.out)
    assert (job["command"], job["env"], job.get("user")) == (text, {"A": text}, None)
    assert (ended.out + ended.err).replace("\n", "").isprintable()


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_byte_order_mark_selects_the_encoding(pipe, encoding):
    assert 'command = "é"' in pipe("import", '{"id": "a", "cmd": "é"}'.encode(encoding)).out


def test_repeated_key_uses_the_last_value_with_a_warning(pipe):
    ended = pipe("import", b'{"id": "a", "cmd": "x", "cmd": "y"}')
    assert 'command = "y"' in ended.out
    assert "repeats the key 'cmd'" in ended.err


def test_format_overrides_detection(pipe):
    content = {"id": 7, "name": "a", "command": "x"}
    assert '"batch"' in pipe("import", content, "--format=chronos", "--drop=id").out


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b'{"cmd": "hunter2",}', "line 1"),
        (b"[" * 65 + b"]" * 65, "nested more than 64"),
        (b" " * 201, "larger than 200"),
        (b'{"apps": []}', "has no apps or jobs"),
        (b'"hunter2"', "must be a JSON object"),
        (b'{"message": "hunter2"}', "--format"),
    ],
)
def test_unusable_input_is_explained_without_its_content(pipe, monkeypatch, data, message):
    monkeypatch.setattr(importing, "MAX_INPUT_BYTES", 200)
    ended = pipe("import", data)
    assert (ended.code, ended.out) == (2, "")
    assert message in ended.err
    assert "hunter2" not in ended.err


@pytest.mark.parametrize("count", [5, pytest.param(1000, marks=pytest.mark.extended)])
def test_saved_reply_applies_and_prints_a_shared_warning_once(pipe, scheduler, count):
    app = sample("marathon-1.4-reply")["apps"][0]
    app |= {"tasks": app["tasks"] * 10, "taskRateLimit": 5, "env": {"A": "x" * 1000}}
    ended = pipe("import", {"apps": [app | {"id": f"/a{n}"} for n in range(count)]})
    (line,) = ended.err.splitlines()
    assert f"/a0, /a1, /a2 and {count - 3} more: taskRateLimit" in line
    assert pipe("apply", ended.bytes).code == 0
    assert len(scheduler.state.jobs) == count


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (IDLE.format("a") + IDLE.format("b") + "cpu=1", "job[1].cpu"),
        (IDLE.format("a") * 2, "job[1].name: 'a': is used twice"),
        (IDLE.format("a") + "after='b'\n" + IDLE.format("b") + "after=['a']", "forms a cycle"),
        ("job = []", "has no jobs"),
        ('{"id": "a"}', "mesos-py job import"),
    ],
)
def test_apply_changes_nothing_if_any_job_is_invalid(pipe, scheduler, text, message):
    ended = pipe("apply", text.encode())
    assert (ended.code, scheduler.state.jobs) == (2, {})
    assert message in ended.err


def test_apply_names_the_job_that_the_master_refused(pipe):
    pipe("apply", IDLE.format("b").encode())
    ended = pipe("apply", "".join(map(IDLE.format, "abc")).encode(), "--if-version=0")
    assert ended.code == 1
    assert "stopped at job b, after 1 of 3 jobs" in ended.err


def test_apply_waits_for_every_job(pipe):
    idle = IDLE.format("a") + IDLE.format("b")
    assert pipe("apply", idle.encode(), "--wait").code == 0
    unplaced = idle + IDLE.format("c").replace("=0", "=1")
    assert pipe("apply", unplaced.encode(), "--wait-timeout=1ms").code == 124
