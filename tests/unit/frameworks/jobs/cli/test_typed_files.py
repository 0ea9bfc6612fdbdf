"""Test that a job file as people type it gives the clean file's result, or names the cause."""

import json

import pytest

from frameworks.jobs.core.spec import parse_job
from tests.kit.job_world.world import World, service

# The type of job, a typed form, and its clean form.
FORMS = [
    ("service", "env = { N = 4, ON = true }", "env = { N = '4', ON = 'true' }"),
    ("service", "env = { V = 1.10, LR = 1e-4 }", "env = { V = '1.10', LR = '1e-4' }"),
    ("service", "labels = { traefik.enable = true }", "labels = { 'traefik.enable' = 'true' }"),
    ("service", "cpus = '0.5'", "cpus = 0.5"),
    ("service", "cpus = '500m'", "cpus = 0.5"),
    ("service", "instances = '4'\npriority = '-5'", "instances = 4\npriority = -5"),
    ("service", "resources = { seats = '2' }", "resources = { seats = 2 }"),
    ("service", "require = { v = 2.50, ssd = true }", "require = { v = '2.5', ssd = 'true' }"),
    ("service", "uris = '/a.tgz'", "uris = ['/a.tgz']"),
    ("service", "replace_after = 'Never'", "replace_after = 'never'"),
    ("service", "health = { command = ['ok', 1] }", "health = { command = ['ok', '1'] }"),
    (
        "service",
        "ports = [{ name = 'a', protocol = 'TCP', host = '31000' }]",
        "ports = [{ name = 'a', protocol = 'tcp', host = 31000 }]",
    ),
    (
        "service",
        "ports = { name = 'a', protocol = 'UDP/TCP' }",
        "ports = [{ name = 'a', protocol = 'tcp,udp' }]",
    ),
    (
        "service",
        "instances = 10\nupdate = { surge = '25%', unavailable = '25%', rollback = 'no' }",
        "instances = 10\nupdate = { surge = 3, unavailable = 2, rollback = false }",
    ),
    (
        "service",
        "max_per = { rack = '1' }\nupdate = { unavailable = '25%' }",
        "max_per = { rack = 1 }\nupdate = { unavailable = 1 }",
    ),
    *(
        ("batch", f"timeout = {typed}", f"timeout = '{clean}'")
        for typed, clean in [
            ("'30min'", "30m"),
            ("'1 Hour, 30 minutes'", "1h30m"),
            ("'1.5 h'", "1.5h"),
            ("'01:30:00'", "1h30m"),
            ("01:30:00", "1h30m"),
            ("'2-12:00:05'", "2d12h5s"),
        ]
    ),
    *(
        ("batch", f"schedule = {{ cron = '{typed}' }}", f"schedule = {{ cron = '{clean}' }}")
        for typed, clean in [
            ("@midnight", "@daily"),
            ("@Annually", "@yearly"),
            ("0 2 ? * SAT-SUN", "0 2 * * SAT,SUN"),
            ("0 2 * * 5-1", "0 2 * * 5,6,0,1"),
            ("0 22-4/2 1 nov-feb ?", "0 22,0,2,4 1 NOV,DEC,JAN,FEB *"),
            ("0 2 * * Monday-Thurs", "0 2 * * MON-THU"),
        ]
    ),
    *(
        ("batch", f"[schedule]\ncron = '@daily'\ntimezone = '{typed}'", clean)
        for typed, zone in [("utc", "UTC"), ("america/new york", "America/New_York")]
        for clean in [f"schedule = {{ cron = '@daily', timezone = '{zone}' }}"]
    ),
    (
        "batch",
        "schedule = { every = '1 day', start = '2130/01/02 02:00' }",
        "schedule = { every = '1d', start = '2130-01-02 02:00' }",
    ),
    ("batch", "schedule = '0 2 * * *'", "schedule = { cron = '0 2 * * *' }"),
    ("batch", "paused = 'true'\ngang = 'false'", "paused = true\ngang = false"),
]


@pytest.mark.parametrize(("kind", "typed", "clean"), FORMS)
def test_typed_form_is_stored_as_the_clean_form(apply, cli, scheduler, kind, typed, clean):
    assert apply(clean, kind=kind).code == 0
    wanted = scheduler.state.jobs["a"].current.document
    assert "is unchanged" in apply(typed, kind=kind).out

    cli("job", "delete", "a")
    assert apply(typed, kind=kind).code == 0

    assert json.dumps(scheduler.state.jobs["a"].current.document) == json.dumps(wanted)


def test_api_stores_the_clean_form_of_a_definition():
    world = World(0)

    world.apply(service(type="Service", instances="2", env={"N": 4}))

    assert world.definition() == service(instances=2, env={"N": "4"})


@pytest.mark.parametrize(
    ("kind", "fields", "message"),
    [
        ("service", "count = 4", "did you mean 'instances'?"),
        ("service", "replicas = 4", "did you mean 'instances'?"),
        ("service", "memory = 4", "did you mean 'mem'?"),
        ("service", "canary = 1", "did you mean 'update.canary'?"),
        ("service", "[update]\nmax_surge = 1", "did you mean 'update.surge'?"),
        ("service", "[resources]\ncpus = 1", "write cpus outside resources"),
        ("service", "[update]\nsurge = 1\nuser = 'a'", "move it above [update]"),
        ("service", "[[ports]]\nname = 'a'\nmem = 64", "move it above [[ports]]"),
        ("service", "[env]\nA = 'b'\ninstances = 4", "env.instances: 4: is below [env]"),
        ("service", "[labels]\nhealth = { http = '/' }", "is below [labels]"),
        ("service", "mounts = ['/a:/b']\n[env]\nimage = 'a'", "env.image is below [env]"),
        ("service", "labels = { a.b = '1', 'a.b' = '2' }", "labels.a: "),
        ("service", "update = { surge = '120%' }", "at most 100%"),
        ("system", "update = { unavailable = '25%' }", "must be a count"),
        ("batch", "timeout = '1:30'", "is ambiguous"),
        ("batch", "timeout = '1M'", "timeout: '1M'"),
        ("batch", "schedule = '@reboot'", "must be one of @hourly"),
        ("batch", "schedule = '0 0 2 * * ?'", "without seconds"),
        ("batch", "schedule = 'CRON_TZ=UTC 0 2 * * *'", "move the zone to schedule.timezone"),
        ("batch", "schedule = '02:30'", '"30 2 * * *" is every day at 02:30'),
        ("batch", "wait_for_downstream = true", "did you mean 'wait_for_dependents'?"),
        ("batch", "timeout = 30min", "text must be in quotes"),
        ("batch", "paused = True", "in lower case"),
        ("batch", "user = \u201cann\u201d", "straight quotes"),
        ("batch", "cpus: 2", "write key = value"),
        ("batch", "env = {\n A = 'b'\n}", "must be on one line"),
        ("batch", "cpus = 1\ncpus = 2", "may appear only once"),
        ("batch", "secret_files = { k = 'nope' }", "'nope': does not exist"),
    ],
)
def test_mistake_is_refused_with_its_cause(apply, scheduler, kind, fields, message):
    ended = apply(fields, kind=kind)

    assert (ended.code, scheduler.state.jobs) == (2, {})
    assert message in ended.err


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        *((f"[{table}]\nuser = 'ann'", f"{table}.user is below") for table in ("env", "labels")),
        ("[require]\nrack = 'a'\nretries = 2", "require.retries is below [require]"),
        ("[resources]\nseats = 1\ninstances = 3", "resources.instances is below [resources]"),
        ("[resources]\ncpu = 500", "write cpus = 0.5 outside resources"),
        ("[resources]\nmemory = 256", 'write mem = "256MB" outside resources'),
        ("mem = 2", 'write "2GB"'),
        ("mem = '0.5'", 'write "0.5GB"'),
        ("mem = 536870912", 'write "512MB"'),
        ("schedule = '*/90 * * * *'", 'every = "90m"'),
        ("schedule = '0 */36 * * *'", 'every = "36h"'),
    ],
)
def test_doubtful_file_is_accepted_with_a_warning(apply, fields, message):
    ended = apply(fields, kind="batch")

    assert ended.code == 0
    assert message in ended.err


@pytest.mark.parametrize(
    "fields",
    [
        "labels = { user = 'ann', role = 'db' }",
        "role = 'shop'\n[labels]\nname = 'web'\nrole = 'db'\ndrain = 'no'",
        "mem = '32MB'\ndisk = 0",
        "disk = '2MB'",
        "mem = 32\nschedule = '*/60 */24 * * *'",
    ],
)
def test_deliberate_file_gives_no_warning(apply, fields):
    ended = apply(fields, kind="batch")

    assert (ended.code, ended.err) == (0, "")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b'# Nomad\njob "web" {\n  type = "service"\n}\n', "Nomad's HCL"),
        (b"---\nname: web\n", "YAML"),
        (b"# Compose\nservices:\n  web:\n", "YAML"),
        (b'{"id": "web"}', "job import"),
        (b"```toml\nname = 'a'\n```\n", "Markdown fence"),
        (b"# Nothing yet\n", "has no jobs"),
        (b"name = 'a'\ntype = 'batch'\n[env]\ncommand = 'true'", "env.command is below [env]"),
        (b"name = 'a'\ntype = 'batch'\ncommand = 'echo \xe9'", "invalid UTF-8 in command"),
    ],
)
def test_file_of_another_kind_is_recognized(cli, tmp_path, content, message):
    (tmp_path / "a.toml").write_bytes(content)

    ended = cli("job", "apply", "a.toml")

    assert ended.code == 2
    assert message in ended.err


@pytest.mark.parametrize(
    ("text", "message"),
    [("", "is empty"), ('// web\n{"id": "a"}', "no comments"), ('{"id": "a",}', "trailing comma")],
)
def test_import_names_the_cause_of_invalid_json(cli, tmp_path, text, message):
    (tmp_path / "a.json").write_text(text)

    assert message in cli("job", "import", "a.json").err


def test_import_converts_the_spellings_of_a_schedule(cli, tmp_path):
    schedule = {"id": "a", "cron": "0 2 ? * SAT-SUN", "timezone": "utc"}
    job = {"id": "a", "run": {"cmd": "true", "cpus": 1, "mem": 64}, "schedules": [schedule]}
    (tmp_path / "a.json").write_text(json.dumps(job))

    assert 'cron = "0 2 * * SAT,SUN", timezone = "UTC"' in cli("job", "import", "a.json").out


def test_comment_in_windows_1252_is_accepted(cli, scheduler, tmp_path):
    text = "# Caf\xe9\r\nname = 'a' # \u20ac\r\ntype = 'batch'\r\ncommand = 'true'\r\n"
    (tmp_path / "a.toml").write_bytes(text.encode("cp1252"))

    assert cli("job", "apply", "a.toml").code == 0

    wanted = parse_job({"name": "a", "type": "batch", "command": "true"})
    assert scheduler.state.jobs["a"].spec == wanted


@pytest.mark.parametrize(
    "line", ["secret_files = {{ k = '{}' }}", "image = 'a'\nregistry_config = '{}'"]
)
def test_missing_secret_file_keeps_its_value_only_under_the_same_path(apply, tmp_path, line):
    (source := tmp_path / "key").write_text('{"auths": {"a": {"auth": "b"}}}')
    assert apply(line.format("../key")).code == 0
    source.unlink()

    mistyped, same = apply(line.format("../kye")), apply(line.format("../key"))

    assert (mistyped.code, same.out) == (2, "job a is unchanged (version 1)\n")
    assert "'../kye': does not exist, and the stored value is from '../key'" in mistyped.err
