"""Command-line parsing of `run`."""

import pytest

from mesos_py import FrameworkInfo, Offer
from mesos_py.cli.commands.tasks.run import command, settings_of
from mesos_py.cli.default_names import default_name
from mesos_py.cli.running.job import Job
from mesos_py.cli.running.spec_options import spec_of
from mesos_py.cli.workdir_option import as_shell_text
from mesos_py.errors import InvalidValue
from mesos_py.model.task_units import unit_labels
from mesos_py.resources import Resources


def parsed(*args: str) -> dict:
    with command.make_context("run", list(args)) as ctx:
        return ctx.params


def spec(*args: str):
    return spec_of(parsed(*args))


def settings(*args: str):
    options = parsed(*args)
    return settings_of("h:1", Job(spec_of(options)), options)


def test_single_argument_command_runs_in_a_shell():
    made = spec("echo a | wc -c").command
    assert (made.shell, made.value, list(made.arguments)) == (True, "echo a | wc -c", [])


def test_multi_argument_command_runs_without_a_shell():
    made = spec("--", "echo", "a  b", "$HOME").command
    assert (made.shell, made.value) == (False, "echo")
    assert list(made.arguments) == ["echo", "a  b", "$HOME"]


def test_options_after_the_command_are_passed_to_the_command():
    assert list(spec("ls", "-l", "--cpus", "9").command.arguments) == ["ls", "-l", "--cpus", "9"]


def test_shell_and_no_shell_options_override_the_default():
    assert spec("--no-shell", "my program").command.arguments == ["my program"]
    assert spec("--shell", "echo", "$X").command.value == "echo $X"


@pytest.mark.parametrize(
    ("words", "shell", "name"),
    [
        (["/usr/bin/sleep", "1"], False, "sleep"),
        (["sleep 1"], True, "sleep"),
        (["A=1 B=2 /bin/env x"], True, "env"),
        (["echo 'unclosed"], True, "echo"),
        (["!!!"], True, "run"),
        (["/"], False, "run"),
    ],
)
def test_default_job_name_is_the_program_name(words, shell, name):
    assert default_name(words, shell=shell) == name


def test_run_is_not_named_after_an_argument():
    assert spec("A=x;sleep 500").name == "sleep"
    assert spec("--image", "team/train:v2", "secret", "-v").name == "train"


def test_task_ids_start_with_the_sanitized_job_name():
    made = spec("--name", "my job/7", "true")
    assert made.name == "my job/7"
    assert made.ids.startswith("my_job_7-")


def test_two_run_commands_have_different_ids():
    assert spec("true").ids != spec("true").ids


def test_resource_options_set_the_resources_per_instance():
    made = spec("--cpus", "0.5", "--mem", "64", "--disk", "10", "--ports", "2", "true")
    assert made.each == Resources.parse("cpus:0.5;mem:64;disk:10")
    assert made.ports == 2


def test_zero_quantity_omits_the_resource():
    assert spec("--cpus", "0", "true").each == Resources.parse("mem:128")


@pytest.mark.parametrize("value", ["-1", "nan", "inf", "0.0001", "1e300"])
def test_invalid_quantity_error_names_its_option(value):
    with pytest.raises(InvalidValue, match=r"^--cpus: "):
        spec("--cpus", value, "true")


def test_job_without_any_resources_is_rejected():
    with pytest.raises(InvalidValue, match="at least one of --cpus"):
        spec("--cpus", "0", "--mem", "0", "true")


def test_env_options_set_or_inherit_variables(monkeypatch):
    monkeypatch.setenv("MINE", "from here")
    variables = spec("-e", "A=1=2", "--env", "B=", "-e", "MINE", "x").command.environment.variables
    assert [(v.name, v.value) for v in variables] == [
        ("A", "1=2"),
        ("B", ""),
        ("MINE", "from here"),
    ]


@pytest.mark.parametrize("item", ["", "=x", "1A=x", "A B=x", "NOT_SET_HERE"])
def test_invalid_env_option_is_rejected(item):
    with pytest.raises(InvalidValue, match=r"^--env: "):
        spec("--env", item, "true")


def test_uri_option_modifiers_set_the_fetcher_fields():
    first, second = spec(
        "--uri", "http://h/a.tgz", "--uri", "/t as=bin/t executable cache keep", "x"
    ).command.uris
    assert (first.value, first.extract, first.executable, first.cache) == (
        "http://h/a.tgz",
        True,
        False,
        False,
    )
    assert (second.value, second.extract, second.executable, second.cache, second.output_file) == (
        "/t",
        False,
        True,
        True,
        "bin/t",
    )


@pytest.mark.parametrize("text", ["", " ", "http://h/a unknown", "http://h/a as="])
def test_invalid_uri_option_is_rejected(text):
    with pytest.raises(InvalidValue, match=r"^--uri: "):
        spec("--uri", text, "true")


@pytest.mark.parametrize("args", [["--role", "a b"], ["--host", ""]])
def test_invalid_role_or_host_is_rejected_locally(args):
    with pytest.raises(InvalidValue, match=rf"^{args[0]}: "):
        settings(*args, "true")


def test_output_is_prefixed_by_default_only_with_several_instances():
    assert not settings("true").prefix
    assert settings("-n", "2", "true").prefix
    assert not settings("-n", "2", "--no-prefix", "true").prefix
    assert settings("--prefix", "true").prefix


def test_gpus_option_adds_the_gpu_resources_capability():
    gpus = FrameworkInfo.Capability(type=FrameworkInfo.Capability.GPU_RESOURCES)
    assert gpus in settings("--gpus", "1", "true").framework.capabilities
    assert gpus not in settings("true").framework.capabilities


def test_time_limit_must_be_positive():
    with pytest.raises(InvalidValue, match=r"--time-limit.*at least 1ms"):
        settings("--time-limit", "0s", "true")


def test_image_options_build_a_docker_container():
    made = spec(
        "--image", "i:1", "--volume", "/a:/b:ro", "--network", "bridge", "--pull", "--", "ls", "-l"
    )
    container = made.container
    assert (container.docker.image, container.docker.network) == ("i:1", 2)
    assert container.docker.force_pull_image
    assert (container.volumes[0].host_path, container.volumes[0].container_path) == ("/a", "/b")
    # Docker does not take the program name as its first argument.
    assert (made.command.value, list(made.command.arguments)) == ("ls", ["-l"])
    limited = spec("--image", "i", "--rlimit", "nofile=5", "true").container
    assert limited.rlimit_info.rlimits[0].soft == 5
    assert spec("true").container is None


@pytest.mark.parametrize(
    ("args", "option"),
    [
        (("--volume", "/a:/b"), "--volume"),
        (("--network", "host"), "--network"),
        (("--pull",), "--pull"),
        (("--image", ""), "--image"),
        (("--image", "i", "--own-network"), "--own-network"),
        (("--image", "i", "--volume", "/a"), "--volume"),
    ],
)
def test_invalid_container_option_error_names_the_option(args, option):
    with pytest.raises(InvalidValue) as caught:
        spec(*args, "true")
    assert caught.value.field == option


@pytest.mark.parametrize("count", ["0", "-1", "10001", "many"])
def test_invalid_instance_count_exits_with_2(count, cli):
    ended = cli("run", "-n", count, "true")
    assert ended.code == 2
    assert "--instances" in ended.err


def test_unreachable_master_exits_with_3(cli, monkeypatch):
    monkeypatch.setenv("MESOS_PY_MASTER", "127.0.0.1:1")
    ended = cli("run", "true")
    assert ended.code == 3
    assert ended.err == "mesos-py: error: cannot reach 127.0.0.1:1: Connection refused\n"


def test_health_options_build_the_health_check():
    times = ["--health-delay", "1s", "--health-interval", "500ms", "--health-timeout", "2s"]
    more = ["--health-grace", "1m", "--health-failures", "5"]
    health = spec("--health-cmd", "test -f up", *times, *more, "true").health
    assert health is not None
    assert health.command.value == "test -f up"
    assert (health.delay_seconds, health.interval_seconds) == (1, 0.5)
    assert (health.timeout_seconds, health.grace_period_seconds) == (2, 60)
    assert health.consecutive_failures == 5
    assert spec("true").health is None


@pytest.mark.parametrize(
    ("args", "option"),
    [
        (["--health-cmd", ""], "--health-cmd"),
        (["--health-delay", "1s"], "--health-delay"),
        (["--health-failures", "2"], "--health-failures"),
    ],
)
def test_invalid_health_option_error_names_the_option(args, option):
    with pytest.raises(InvalidValue, match=rf"^{option}: "):
        spec(*args, "true")


def test_plain_command_has_no_container():
    assert spec("true").container is None


def test_rlimit_or_own_network_option_builds_a_container():
    container = spec("--rlimit", "nofile=1:2", "--rlimit", "core=unlimited", "true").container
    assert [(each.soft, each.hard) for each in container.rlimit_info.rlimits] == [(1, 2), (0, 0)]
    assert not container.network_infos
    assert spec("--own-network", "true").container.network_infos[0].name == "mesos-py"


@pytest.mark.parametrize("text", ["nofile", "files=1", "nofile=2:1", "nofile=x"])
def test_invalid_rlimit_error_names_the_option(text):
    with pytest.raises(InvalidValue) as caught:
        spec("--rlimit", text, "true")
    assert caught.value.field == "--rlimit"


def test_failover_timeout_defaults_to_ten_minutes_and_is_at_most_a_year():
    assert settings("true").framework.failover_timeout == 600
    assert settings("--failover-timeout", "2h", "true").framework.failover_timeout == 7200
    with pytest.raises(InvalidValue, match=r"^--failover-timeout"):
        settings("--failover-timeout", "9000h", "true")


@pytest.mark.parametrize(
    ("args", "paths", "hint"),
    [
        (["./bin/job.sh|wc"], ("././bin/job.sh",), ""),
        (["--upload", "bin", "./bin/job.sh", "x"], ("bin",), ""),
        (["--uri", "http://h/bin.tar", "./bin/job.sh"], (), ""),
        (["--image", "debian", "./bin/job.sh"], (), ""),
        (["--chdir", "/shared", "./bin/job.sh"], (), "must exist on the agent"),
        (["plain"], (), "write ./plain"),
        (["./plain"], ("././plain",), "chmod +x"),
        (["bin/../plain"], (), "--upload bin/../plain ./plain"),
        (["./other.sh"], (), ""),
        (["sh", "bin/job.sh"], (), "--upload bin"),
    ],
)
def test_local_program_is_uploaded_unless_something_else_may_provide_it(
    tmp_path, monkeypatch, args, paths, hint
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "job.sh").touch(0o755)
    (tmp_path / "plain").touch()
    files = settings(*args).files
    assert (files.paths, files.hint[-len(hint) :]) == (paths, hint)


@pytest.mark.parametrize(
    ("args", "field"),
    [
        (["-it", "-n", "2"], "--instances"),
        (["-it", "--retry", "1"], "--retry"),
        (["-i", "-n", "1001", "cat"], "--instances"),
        (["-t", "--pipe", "cat"], "--pipe"),
        (["--chdir", "", "cat"], "--chdir"),
        (["--upload-exclude", ".git", "cat"], "--upload-exclude"),
    ],
)
def test_conflicting_input_options_are_refused_by_name(args, field):
    with pytest.raises(InvalidValue) as raised:
        settings(*args)
    assert raised.value.field == field


def test_chdir_wrapper_is_displayed_as_a_plain_cd():
    made = spec("--chdir", "my dir", "ls", "-l").command
    assert as_shell_text([made.value, *made.arguments[1:]]) == "cd './my dir' && ls -l"


def test_registry_config_keeps_the_default_directory(tmp_path):
    (path := tmp_path / "config.json").write_text('{"auths": {"r": {"auth": "eDp5"}}}')
    command = spec("--image", "r/i", "--registry-config", str(path), "true").command
    variables = {each.name: each.value for each in command.environment.variables}
    assert variables["MESOS_PY_DEFAULT_WORKDIR"] == "/"


def test_registry_config_selects_runc_and_sends_only_the_credentials(tmp_path):
    (path := tmp_path / "config.json").write_text('{"auths": {"r": {"auth": "eDp5"}}, "other": 1}')
    image = spec("--image", "r/i", "--registry-config", str(path), "true").container.mesos.image
    assert image.docker.config.value.data == b'{"auths": {"r": {"auth": "eDp5"}}}'


@pytest.mark.parametrize("content", [b"\xff", b"[]", b'{"auths": {"r": {}}, "credsStore": "pass"}'])
def test_registry_config_without_credentials_is_refused(tmp_path, content):
    (path := tmp_path / "config.json").write_bytes(content)
    with pytest.raises(InvalidValue, match="--registry-config"):
        spec("--image", "i", "--registry-config", str(path), "true")


@pytest.mark.parametrize("option", ["--containerizer", "--registry-config"])
def test_runc_options_require_an_image(option):
    with pytest.raises(InvalidValue, match=f"{option}.*requires --image"):
        spec(option, "runc", "true")


def test_user_option_overrides_the_user_of_an_image():
    assert spec("--image", "i", "--user", "nobody", "id").command.user == "nobody"
    assert not spec("--image", "i", "id").command.user


@pytest.mark.parametrize(
    ("args", "priority", "preemptible"),
    [((), 0, False), (("--priority", "7"), 7, False), (("--preemptible",), 0, True)],
)
def test_priority_and_preemptible_reach_the_need_and_the_task(args, priority, preemptible):
    job = Job(spec(*args, "true"))
    (need,) = job.needs()
    assert (need.priority, need.preemptible) == (priority, preemptible)
    (answer,) = job.on_offers([Offer(resources=job.spec.each.to_proto())])
    (task,) = answer.tasks
    assert unit_labels(task.labels).priority == priority
    assert task.HasField("revocation_cost") == preemptible


@pytest.mark.parametrize("value", ["1001", "-1001"])
def test_priority_out_of_range_is_named_in_the_error(value):
    with pytest.raises(InvalidValue, match=f"--priority: {value}: must be an integer from -1000"):
        spec("--priority", value, "true")


def test_run_uses_the_share_of_the_user_that_its_tasks_run_as():
    assert settings("--user", "ada", "true").framework.user == "ada"


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("--mem 8 true", "--mem 8 means 8 MB; for gigabytes, write 8GB"),
        ("--disk 20 true", "--disk 20 means 20 MB; for gigabytes, write 20GB"),
        ("--time-limit 60 true", "--time-limit 60 means 60 seconds; for minutes, write 60m"),
        ("echo hi --mem 2GB --cpus=2", "passing --mem, --cpus to the program"),
    ],
)
def test_likely_mistake_gets_a_note_unless_quiet(capsys, line, note):
    parsed(*line.split())
    assert capsys.readouterr().err.startswith(f"mesos-py: note: {note}")
    parsed("-q", *line.split())
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    "line",
    [
        "true",
        "--mem 8MB --disk 0 --time-limit 60s true",
        "--mem 512 true",
        "-- echo --mem 2GB",
        "--gpus 2 train --gpus 2 --name x",
    ],
)
def test_unambiguous_command_line_gets_no_note(capsys, line):
    parsed(*line.split())
    assert capsys.readouterr().err == ""


def test_numbers_without_a_unit_stay_megabytes_and_seconds():
    made = spec("--mem", "8", "--time-limit", "60", "true")
    assert (made.each.scalar("mem"), made.time_limit_s) == (8, 60)


def test_shell_command_that_linux_cannot_pass_is_refused():
    with pytest.raises(InvalidValue, match=r"COMMAND: .*at most 131071 bytes"):
        parsed("--shell", "x" * 65_535, "x" * 65_536)


@pytest.mark.parametrize("name", ["a\u202eb", "a\x1b[2J"])
def test_run_name_with_a_control_character_is_refused(name):
    with pytest.raises(InvalidValue, match="--name"):
        parsed("--name", name, "true")
