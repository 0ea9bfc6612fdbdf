"""The task that each option of `run` leads to, and the errors that name the option."""

import re
import shlex

import click
import pytest

from frameworks.jobs.cli.run import help as layout
from frameworks.jobs.cli.run.command import command
from mesos_py.cli.default_names import default_name
from mesos_py.cli.local_files import files_of
from mesos_py.errors import InvalidValue
from mesos_py.model.entry_scripts import as_shell_text
from mesos_py.model.task_input import STDIN_LABEL
from mesos_py.model.task_output import FOLLOWED_LABEL, PIPED_LABEL
from mesos_py.model.task_units import unit_labels
from mesos_py.resources import Resources

LOGIN = '{"auths": {"r": {"auth": "eDp5"}}}'


def parsed(*args: str) -> dict:
    with command.make_context("run", list(args)) as ctx:
        return ctx.params


def variables(task):
    return {each.name: each.value for each in task.command.environment.variables}


def labels(task):
    return {each.key for each in task.labels.labels}


def resources(task):
    return Resources.from_proto("resources", task.resources)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("'echo a | wc -c'", (True, "echo a | wc -c", [])),
        ("-- echo 'a  b' '' $HOME", (False, "echo", ["echo", "a  b", "", "$HOME"])),
        ("ls -l --cpus 9", (False, "ls", ["ls", "-l", "--cpus", "9"])),
        ("--no-shell 'my program'", (False, "my program", ["my program"])),
        ("--shell echo $X", (True, "echo $X", [])),
    ],
)
def test_only_a_single_argument_runs_in_a_shell_by_default(task, line, expected):
    made = task(line).command
    assert (made.shell, made.value, list(made.arguments)) == expected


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


def test_run_is_not_named_after_an_argument(task):
    assert task("'A=x;sleep 500'").name == "sleep"
    assert task("--image team/train:v2 secret -v").name == "train"


def test_runs_of_one_name_get_different_task_ids_with_the_sanitized_name(task):
    first, second = (task("--name 'my job/7' true") for _ in range(2))
    assert first.name == second.name == "my job/7"
    assert first.task_id != second.task_id
    assert re.match(r"my.job.7-", first.task_id.value)


def test_instances_get_their_index_their_count_and_distinct_ports(run):
    first, second = found = run("-n 2 --ports 2 work").running()

    assert [each.info.name for each in found] == ["work.0", "work.1"]
    assert [each.env["MESOS_PY_INSTANCE"] for each in found] == ["0", "1"]
    assert {each.env["MESOS_PY_INSTANCES"] for each in found} == {"2"}
    assert first.host is second.host
    assert len({port for each in found for port in each.env["PORTS"].split(",")}) == 4
    assert first.env["PORTS"] == f"{first.env['PORT']},{first.env['PORT1']}"
    assert first.env["PORT"] == first.env["PORT0"]


def test_resource_options_set_the_resources_per_instance(world, task):
    world.add_host(4, "fpgas:2;licenses:1")
    made = task("--cpus 0.5 --mem 1.5GB --disk 10 --resource fpgas=2 --resource licenses=0.5 true")
    assert resources(made) == Resources.parse("cpus:0.5;mem:1536;disk:10;fpgas:2;licenses:0.5")


def test_run_with_gpus_gets_them(world, task):
    world.add_host(4, "gpus:2")
    assert resources(task("--gpus 1 --cpus 1 --mem 64 true")).scalar("gpus") == 1


def test_numbers_without_a_unit_stay_megabytes_and_seconds(task):
    made = task("--mem 48 --time-limit 60 true")
    assert resources(made).scalar("mem") == 48
    assert made.kill_policy.stop.after.nanoseconds == 60 * 10**9


def test_env_options_set_or_inherit_variables(task, monkeypatch):
    monkeypatch.setenv("MINE", "from here")
    wanted = {"A": "1=2", "B": "", "MINE": "from here"}
    assert wanted.items() <= variables(task("-e A=1=2 --env B= -e MINE x")).items()


def test_variables_of_the_user_override_generated_ones(run):
    found = run("--torch -n 2 --ports 1 -e PORT=mine -e OMP_NUM_THREADS=7 train").running()
    assert [(each.env["PORT"], each.env["OMP_NUM_THREADS"]) for each in found] == [
        ("mine", "7")
    ] * 2


def test_uri_option_modifiers_set_the_fetcher_fields(task):
    uris = task("--uri http://h/a.tgz --uri '/t as=bin/t executable cache keep' x").command.uris
    assert [(e.value, e.extract, e.executable, e.cache, e.output_file) for e in uris] == [
        ("http://h/a.tgz", True, False, False, ""),
        ("/t", False, True, True, "bin/t"),
    ]


def test_image_options_build_a_docker_container(task):
    made = task("--image i:1 --volume /a:/b:ro --network bridge --pull --rlimit nofile=5 -- ls -l")
    container = made.container
    assert (container.docker.image, container.docker.network) == ("i:1", 2)
    assert container.docker.force_pull_image
    assert (container.volumes[0].host_path, container.volumes[0].container_path) == ("/a", "/b")
    assert container.rlimit_info.rlimits[0].soft == 5
    # Docker does not take the program name as its first argument.
    assert (made.command.value, list(made.command.arguments)) == ("ls", ["-l"])


def test_plain_command_has_no_container_and_no_health_check(task):
    made = task("true")
    assert (made.HasField("container"), made.HasField("health_check")) == (False, False)


def test_rlimit_or_own_network_option_builds_a_container(task):
    container = task("--rlimit nofile=1:2 --rlimit core=unlimited true").container
    limits = sorted((each.soft, each.hard) for each in container.rlimit_info.rlimits)
    assert (limits, list(container.network_infos)) == ([(0, 0), (1, 2)], [])
    assert task("--own-network true").container.network_infos[0].name == "mesos-py"


def test_bridged_image_publishes_its_ports_and_the_leaders_port(run):
    found = run("--together -n 2 --ports 1 --image i --network bridge x").running()
    published = [[str(m.host_port) for m in p.info.container.docker.port_mappings] for p in found]
    leader, other = (each.env for each in found)
    assert published == [[leader["PORT"], leader["MESOS_PY_LEADER_PORT"]], [other["PORT"]]]


def test_health_options_build_the_health_check(task):
    times = "--health-delay 1s --health-interval 500ms --health-timeout 2s --health-grace 1m"
    health = task(f"--health-cmd 'test -f up' {times} --health-failures 5 true").health_check
    assert health.command.value == "test -f up"
    assert (health.delay_seconds, health.interval_seconds) == (1, 0.5)
    assert (health.timeout_seconds, health.grace_period_seconds) == (2, 60)
    assert health.consecutive_failures == 5


def test_health_check_has_the_defaults_that_the_help_names(task):
    health = task("--health-cmd up true").health_check
    assert (health.delay_seconds, health.interval_seconds) == (15, 10)
    assert (health.timeout_seconds, health.grace_period_seconds) == (20, 10)
    assert health.consecutive_failures == 3


def test_chdir_wrapper_is_displayed_as_a_plain_cd(task):
    made = task("--chdir 'my dir' ls -l").command
    assert as_shell_text([made.value, *made.arguments[1:]]) == "cd './my dir' && ls -l"


def test_registry_config_selects_runc_and_sends_only_the_credentials(world, task, tmp_path):
    world.hosts["h0"].advertise_runtimes("docker", "runc")
    (tmp_path / "config.json").write_text(LOGIN[:-1] + ', "other": 1}')
    made = task("--image r/i --registry-config config.json true")
    assert made.container.mesos.image.docker.config.value.data == LOGIN.encode()
    assert variables(made)["MESOS_PY_DEFAULT_WORKDIR"] == "/"


@pytest.mark.parametrize("content", [b"\xff", b"[]", b'{"auths": {"r": {}}, "credsStore": "pass"}'])
def test_registry_config_without_credentials_is_refused(refusal, tmp_path, content):
    (tmp_path / "config.json").write_bytes(content)
    assert refusal("--image i --registry-config config.json true").startswith("--registry-config:")


def test_user_option_overrides_the_user_of_an_image(task):
    assert task("--image i --user nobody id").command.user == "nobody"
    assert not task("--image i id").command.user


def test_run_uses_the_share_of_the_user_that_its_tasks_run_as(world, task):
    task("--user ada true")
    assert [each.info.user for each in world.core.cluster.frameworks.values()] == ["ada"]


@pytest.mark.parametrize("mode", ["", "--gang", "--together"])
@pytest.mark.parametrize(
    ("option", "priority", "preemptible"),
    [("", 0, False), ("--priority -3 --preemptible", -3, True)],
)
def test_priority_and_preemptible_reach_the_task(task, mode, option, priority, preemptible):
    made = task(f"-n 2 {mode} {option} true")
    assert unit_labels(made.labels).priority == priority
    assert made.HasField("revocation_cost") == preemptible


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("", True),
        ("--time-limit 11m", True),
        ("--no-pause", False),
        *(
            row
            for option in ("--time-limit 10m", "-i", "-t", "--ports 1", "--health-cmd true")
            for row in ((option, False), (f"{option} --pausable", True))
        ),
    ],
)
def test_long_batch_work_is_pausable_by_default(task, options, expected):
    assert unit_labels(task(f"{options} true").labels).pausable == expected


@pytest.mark.parametrize("gang", ["--gang", "--together"])
def test_gang_is_pausable_only_on_request_and_as_one_unit(run, gang):
    plain, pausable = (run(f"{gang} -n 2 {each} true").running() for each in ("", "--pausable"))

    assert not any(unit_labels(each.info.labels).pausable for each in plain)
    [unit] = {unit_labels(each.info.labels) for each in pausable}
    assert unit.pausable
    assert unit.gang


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("true", {PIPED_LABEL}),
        ("--no-pipe 'echo x > /dev/stderr'", set()),
        ("--pipe true", {PIPED_LABEL}),
        ("-i cat", {PIPED_LABEL, STDIN_LABEL}),
    ],
)
def test_task_is_labelled_for_its_output_and_input(task, line, expected):
    found = labels(task(line)) & {PIPED_LABEL, STDIN_LABEL, FOLLOWED_LABEL}
    assert found == {FOLLOWED_LABEL, *expected}


def test_tty_option_gives_the_task_a_terminal_of_the_users_type(task, monkeypatch):
    monkeypatch.setenv("TERM", "vt100")
    made = task("-t top")
    assert made.container.tty_info.window_size.rows > 0
    assert variables(made)["TERM"] == "vt100"


@pytest.mark.parametrize("option", ["", "-i"])
def test_run_that_reads_its_users_input_declares_an_interactive_need(world, run, option):
    run(f"{option} --cpus 9 cat")
    world.run_for(3)
    [framework] = world.core.cluster.frameworks.values()
    assert [each.interactive for each in framework.needs.rows] == [bool(option)]


def test_host_and_spread_options_choose_the_agents(run):
    def hosts(line):
        return [each.host.name for each in run(f"--cpus 0.1 --mem 32 {line} x").running()]

    assert len(set(hosts("-n 2"))) == 1
    assert sorted(hosts("-n 2 --spread")) == ["h0", "h1"]
    assert hosts("--host h1 --host h.") + hosts("--host h0") == ["h1", "h0"]


@pytest.mark.parametrize(
    ("option", "line"),
    [
        *(("--cpus", f"--cpus {each}") for each in ("-1", "nan", "inf", "0.0001", "1e300")),
        *(("--env", f"--env '{each}'") for each in ("", "=x", "1A=x", "A B=x", "NOT_SET_HERE")),
        *(("--uri", f"--uri '{each}'") for each in ("", " ", "http://h/a what", "http://h/a as=")),
        *(("--rlimit", f"--rlimit {e}") for e in ("nofile", "files=1", "nofile=2:1", "nofile=x")),
        *(("--resource", f"--resource {e}") for e in ("gpus=1", "a", "=1", "a=0", "a=[1-2]")),
        ("--resource", "--resource a=1;b:2"),
        ("--resource", "--resource a=1 --resource a=2"),
        ("--cpus", "--cpus 0 --mem 0"),
        ("--role", "--role 'a b'"),
        ("--host", "--host ''"),
        ("--user", "--user 'a/b'"),
        ("--ports", "--ports 1001"),
        ("--time-limit", "--time-limit 0s"),
        ("--volume", "--volume /a:/b"),
        ("--network", "--network host"),
        ("--pull", "--pull"),
        ("--containerizer", "--containerizer runc"),
        ("--registry-config", "--registry-config config.json"),
        ("--image", "--image ''"),
        ("--own-network", "--image i --own-network"),
        ("--volume", "--image i --volume /a"),
        ("--health-cmd", "--health-cmd ''"),
        ("--health-delay", "--health-delay 1s"),
        ("--health-failures", "--health-failures 2"),
        ("--health-interval", "--health-cmd up --health-interval 99999h"),
        ("--failover-timeout", "--failover-timeout 99999h"),
        ("--kill-grace", "--kill-grace 99999h"),
        ("--priority", "--priority 1001"),
        ("--priority", "--priority -1001"),
        ("--retry", "--retry 9999"),
        ("--retry-delay", "--retry-delay 1s"),
        ("--instances", "-it -n 2"),
        ("--retry", "-it --retry 1"),
        ("--instances", "-i -n 1001"),
        ("--pipe", "-t --pipe"),
        ("--no-pipe", "-i --no-pipe"),
        ("--chdir", "--chdir ''"),
        ("--upload-exclude", "--upload-exclude .git"),
        ("--own-network", "--torch --own-network"),
        ("--network", "--torch --image i --network bridge"),
        ("--max-failures", "--together --max-failures 1"),
        ("--same", "--same rack"),
        ("--prefer-same", "-n 2 --prefer-same rack"),
        ("--prefer-same", "--gang --same rack --prefer-same row"),
        ("--same", "--gang --same="),
        ("--preemption-signal", "--preemption-signal NONE"),
    ],
)
def test_invalid_option_is_refused_by_name(refusal, tmp_path, option, line):
    (tmp_path / "config.json").write_text(LOGIN)
    assert refusal(f"{line} true").startswith(f"{option}: ")


@pytest.mark.parametrize("count", ["0", "-1", "10001", "many"])
def test_invalid_instance_count_is_refused_by_name(refusal, count):
    assert "--instances" in refusal(f"-n {count} true")


@pytest.mark.parametrize("option", ["--scheduling=shared", "--precedence=1"])
def test_option_that_chose_a_mechanism_no_longer_exists(refusal, option):
    assert option.partition("=")[0] in refusal(f"{option} true")


@pytest.mark.long
def test_only_the_options_about_the_terminal_are_refused_with_detach(cli, tmp_path):
    (tmp_path / "config.json").write_text(LOGIN)
    needs = {"--retry-delay": "--retry 1", "--time-limit-notice": "--time-limit 1h"}
    needs |= dict.fromkeys(["--same", "--prefer-same"], "--gang")
    needs |= dict.fromkeys(layout.SECTIONS["Health checks"].split(), "--health-cmd up")
    needs |= dict.fromkeys(layout.SECTIONS["Container and network"].split()[:-1], "--image i")
    needs["--grid"] = "--env A={a}"
    values = {
        **dict.fromkeys(["--kill-signal", "--preemption-signal"], "INT"),
        **dict.fromkeys(["--secret-env", "--env"], "PATH"),
        **dict.fromkeys(["--name", "--role", "--user", "--same", "--prefer-same"], "a"),
        "--resource": "a=1",
        "--rlimit": "core=0",
        "--secret-file": "k=config.json",
        "--registry-config": "config.json",
        "--volume": "/a:b",
        "--grid": "a=1,2",
        "--network": "none",
        "--containerizer": "runc",
        "--kill-mode": "all",
        "--uri": "/a",
        "--mem": "64",
        "--gpus": "0",
        "--start-at": "2099-01-01T00:00",
        "--master": "127.0.0.1:1",
    }
    # These need a master that stores uploads or sends notifications, as in the integration tests.
    elsewhere = {"--project", "--upload", "--upload-exclude", "--help-all"}
    elsewhere |= {*layout.SECTIONS["Notifications"].split()}
    refused = {}
    for option in (each for each in command.params if isinstance(each, click.Option)):
        for flag in {max(option.opts, key=len), *option.secondary_opts} - elsewhere:
            value = [] if option.is_flag else [values.get(flag, "1")]
            ended = cli("run", "-d", *shlex.split(needs.get(flag, "")), flag, *value, "true")
            if ended.code:
                refused[flag] = ended.code, "--detach" in ended.err

    terminal = ["--interactive", "--tty", "--prefix", "--no-prefix", "--failover-timeout"]
    assert refused == dict.fromkeys(terminal, (2, True))


def test_help_fits_one_screen_and_shows_only_options_that_exist(cli):
    lines = cli("run", "--help").out.splitlines()
    assert len(lines) <= 24
    assert max(map(len, lines)) <= 80
    existing = {tuple(sorted(each.opts)): each for each in command.params}
    for row in layout.EVERYDAY:
        flags = re.findall(r"(?<!\w)-[\w-]+", row)
        assert existing[tuple(sorted(flags))].is_flag == row.endswith(flags[-1])
        assert any(line.startswith(f"  {row}") for line in lines)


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
    files = files_of(parsed(*args))
    assert (files.paths, files.hint[-len(hint) :]) == (paths, hint)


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


def test_shell_command_that_linux_cannot_pass_is_refused():
    with pytest.raises(InvalidValue, match=r"COMMAND: .*at most 131071 bytes"):
        parsed("--shell", "x" * 65_535, "x" * 65_536)


@pytest.mark.parametrize("name", ["a\u202eb", "a\x1b[2J"])
def test_run_name_with_a_control_character_is_refused(name):
    with pytest.raises(InvalidValue, match="--name"):
        parsed("--name", name, "true")
