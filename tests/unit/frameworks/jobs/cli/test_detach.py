"""The jobs that `run --detach` submits."""

import shlex

import pytest

from frameworks.jobs.cli.run import attached, submitting
from frameworks.jobs.core.api import dry_run
from frameworks.jobs.core.control.tasks import template_of


@pytest.fixture
def submit(cli, scheduler):
    def version(line):
        ended = cli("run", "--detach", *shlex.split(line))
        assert ended.code == 0, ended.err
        return scheduler.state.jobs[ended.out.strip()].current

    return version


@pytest.mark.parametrize(
    "line",
    [
        "'echo x > /dev/stderr'",
        "--cpus 0.5 --mem 1.5GB --disk 10 --gpus 1 -- echo '' 'a b'",
        "--cpus 0 --chdir /tmp --uri 'http://h/a.tgz keep cache as=b' --uri '/c executable' true",
        "--mem 0 --own-network --secret-env HOME --secret-file k=/dev/null true",
        "--image i --pull --volume /a:/b:ro --network none --chdir w -- echo echo",
        "--resource fpgas=2 --resource licenses=0.5 true",
        "--image i --containerizer runc --chdir d --pull --network bridge -- echo echo",
        "--image i --secret-file /k=/dev/null true",
        "--image registry:5000/team/i:v1",
        "--image i --containerizer runc",
        "--rlimit memlock=unlimited --rlimit nofile=10:20 true",
        "--image i --rlimit memlock=-1 --rlimit stack=64MB true",
    ],
)
def test_detached_task_equals_the_attached_one(cli, scheduler, submit, monkeypatch, line):
    monkeypatch.setattr(attached, "follow", lambda *_: 0)
    assert cli("run", *shlex.split(line)).code == 0
    [first] = (job.current for job in scheduler.state.jobs.values())
    second = submit(line)

    assert first.spec.task == second.spec.task
    assert template_of(first).command == template_of(second).command
    assert template_of(first).container == template_of(second).container


def test_scheduling_options_become_job_fields(submit):
    line = "-n 3 --retry 2 --time-limit 1m --host a.b --host c --role r --user u -e A=b true"
    wanted = {"instances": 3, "retries": 2, "timeout": "1m", "require": {"hostname": r"a\.b|c"}}
    wanted |= {"user": "u", "env": {"A": "b"}, "delete_after": "7d"}
    version = submit(line)
    document = version.document
    assert version.role == "r"
    assert {key: document.get(key) for key in wanted} == wanted


@pytest.mark.parametrize(
    ("lacks_cpus", "limit", "expected"),
    [
        (True, "10m", "no room is free (REASON), but the job may start now by"),
        (True, "1h", "waiting: REASON; --time-limit 10m may start it now"),
        (False, "10m", "waiting: REASON\n"),
        (False, "1h", "waiting: REASON\n"),
    ],
)
def test_waiting_job_is_told_whether_borrowing_cpus_can_help(
    cli, monkeypatch, lacks_cpus, limit, expected
):
    reply = {"unplaced": 1, "unplaced_reason": "REASON", "lacks_cpus": lacks_cpus}
    monkeypatch.setattr(dry_run.Unplaced, "_asdict", lambda _: reply)
    ended = cli("run", "--detach", "--time-limit", limit, "true")
    assert expected in ended.err


@pytest.mark.parametrize(("reason", "lacks_cpus"), [("busy", True), ("no cpus free", False)])
def test_pausing_hint_does_not_depend_on_the_wording(cli, monkeypatch, reason, lacks_cpus):
    monkeypatch.setattr(dry_run, "unplaced", lambda *_: dry_run.Unplaced(1, reason, lacks_cpus))
    assert ("by borrowing" in cli("run", "--detach", "true").err) is lacks_cpus


def test_priority_and_preemptible_become_job_fields(submit):
    wanted = {"priority": -2, "preemptible": True}
    assert wanted.items() <= submit("--priority -2 --preemptible true").document.items()


def test_pausing_and_placement_options_become_job_fields(submit):
    assert submit("true").document.keys().isdisjoint({"pausable", "spread"})
    wanted = {"pausable": False, "spread": "hostname"}
    assert wanted.items() <= submit("--no-pause --spread true").document.items()
    wanted = {"pausable": True, "gang": {"same": "rack"}}
    assert wanted.items() <= submit("--together --pausable --same rack true").document.items()
    assert submit("--together --prefer-same rack true").document["gang"] == {"prefer_same": "rack"}


def test_registry_config_is_stored_as_a_secret(submit, tmp_path):
    (tmp_path / "login").write_text(login := '{"auths": {"r": {"auth": "YTpi"}}}')
    version = submit(f"--image i --registry-config {tmp_path}/login true")
    assert version.registry_config == login
    assert "YTpi" not in str(version.document)


def test_gang_options_become_the_gang_field(submit):
    gang = submit("-n 4 --torch --per-agent 2 --until-leader-exits true").document["gang"]
    assert gang == {"torch": True, "per_agent": 2, "until_leader_exits": True}
    assert submit("--together true").document["gang"] is True


@pytest.mark.parametrize("name", ["日本", "..", "a b/c", "x" * 100])
def test_any_run_name_gives_distinct_job_names(submit, name):
    assert len({submit(f"--name '{name}' true").spec.name for _ in range(2)}) == 2


def test_name_collision_does_not_overwrite_a_job(cli, monkeypatch):
    monkeypatch.setattr(submitting, "unique_name", lambda _: "same")
    assert [cli("run", "-d", "echo", word).code for word in "ab"] == [0, 1]


@pytest.mark.parametrize("option", ["--tty", "--retry=9999", "--same=rack"])
def test_invalid_option_is_refused_by_name(cli, scheduler, option):
    ended = cli("run", "-d", option, "true")
    assert (ended.code, scheduler.state.jobs) == (2, {})
    assert f"error: {option.partition('=')[0]}" in ended.err
