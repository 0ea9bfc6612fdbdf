"""Conversion of Chronos and Metronome jobs."""

import pytest

from tests.kit.job_import import Converted, sample

PARIS = "Europe/Paris"
DAILY = {"cron": "0 0 * * *"}


def chronos(**fields):
    return {"name": "a", "command": "work", **fields}


def metronome(run=(), **fields):
    return {"id": "a", "run": {"cmd": "work", **dict(run)}, **fields}


def test_full_chronos_job_converts_every_field():
    assert Converted(sample("chronos-jobs")).job == {
        "name": "nightly-export",
        "type": "batch",
        "compat_env": "chronos",
        "command": ["export", "--all"],
        "cpus": 0.5,
        "mem": "512MB",
        "disk": "64MB",
        "gpus": 1,
        "user": "etl",
        "retries": 4,
        "timeout": "600s",
        "image": "etl:2",
        "docker": {"force_pull": True, "parameters": ["workdir=/out"]},
        "mounts": ["/srv/out:/out"],
        "network": "bridge",
        "uris": [{"uri": "/srv/rules.zip", "cache": True, "output_file": "r.zip"}],
        "require": {"rack": r"a\.1"},
        "env": {
            "MODE": "full",
            "CHRONOS_JOB_NAME": "nightly export",
            "CHRONOS_JOB_OWNER": "etl@example.org",
        },
        "schedule": {
            "every": "12h",
            "count": 5,
            "start": "2090-01-01T02:00:00",
            "timezone": PARIS,
            "overlap": "allow",
            "late": "1800s",
        },
    }


def test_chronos_defaults_are_kept_without_warnings():
    result = Converted(sample("chronos-jobs")[1])
    expected = {
        "cpus": 0.1,
        "disk": "256MB",
        "retries": 2,
        "after": ["nightly-export"],
        "paused": True,
    }
    assert result.job.items() >= expected.items()
    assert result.warned == ["parents"]


@pytest.mark.parametrize(
    ("interval", "zone", "expected", "warning"),
    [
        (
            "R/2020-1-5T2:00:00-05:00/P1DT1H",
            "",
            {"every": "25h", "start": "2020-01-05T02:00:00-05:00"},
            "",
        ),
        (
            "R/2020-01-05T02:00/PT1M",
            "",
            {"every": "1m", "start": "2020-01-05T02:00:00+00:00"},
            "UTC",
        ),
        ("R3//PT10S", "", {"every": "10s", "count": 3}, "one period after apply"),
        ("R3/2029-12-31T12:00Z/P1D", "", {"count": 3}, "2 of 3 runs remain"),
        ("R1/2031-01-01T00:00Z/P1Y", "", {"count": 1}, ""),
        ("R/2020-01-05T02:30Z/P1D", PARIS, {"cron": "30 2 * * *", "timezone": PARIS}, ""),
        (
            "R/2020-01-05T02:30Z/P1W",
            "PST",
            {"cron": "30 2 * * 0", "timezone": "America/Los_Angeles"},
            "",
        ),
        ("R/2020-01-05T02:30Z/PT24H", PARIS, {"every": "1d", "start": "2020-01-05T02:30:00"}, ""),
        ("R/2031-01-05T02:30Z/P1D", PARIS, {"start": "2031-01-05T02:30:00"}, "daylight saving"),
        ("R/2020-01-05T02:30Z/P1D", "GMT+8", {"every": "1d", "timezone": "Etc/GMT-8"}, ""),
    ],
)
def test_interval_keeps_its_times_or_warns(interval, zone, expected, warning):
    result = Converted(chronos(schedule=interval, scheduleTimeZone=zone))
    assert result.job["schedule"].items() >= expected.items()
    assert warning in result.text if warning else not result.text


@pytest.mark.parametrize("interval", [None, "R1//PT1M"])
def test_job_that_runs_on_apply_gets_a_warning(interval):
    result = Converted(chronos(schedule=interval))
    assert not result.job.keys() & {"schedule", "paused"}
    assert "as soon as it is applied" in result.text


@pytest.mark.parametrize(
    "content",
    [
        chronos(schedule="R0//P1D"),
        chronos(schedule="R//P1M"),
        chronos(parents="b"),
        metronome(),
        metronome(schedules=[{"cron": "never"}]),
        metronome(schedules=[DAILY | {"enabled": False}]),
    ],
)
def test_job_without_a_usable_trigger_is_paused(content):
    assert Converted(content, "schedule", "schedules", "parents").job["paused"]


@pytest.mark.parametrize(
    ("fields", "command"),
    [
        ({"arguments": ["-v"]}, "work"),
        ({"shell": False, "arguments": ["work", "-v"]}, ["work", "-v"]),
        ({"shell": False, "arguments": ["-v"]}, ["work", "-v"]),
        ({"shell": False, "command": "", "arguments": ["-v"], "container": {"image": "i"}}, ["-v"]),
        ({"command": "http://localhost/work.sh"}, 'exec "$MESOS_SANDBOX/command"'),
    ],
)
def test_chronos_command_and_arguments_become_one_command(fields, command):
    assert Converted(chronos(**fields)).job["command"] == command


@pytest.mark.parametrize(
    ("content", "field"),
    [
        *(
            (chronos(schedule=each), "schedule")
            for each in ("R//P1M", "R//PT0S", "R/x/P1D", "@daily")
        ),
        *(
            (chronos(**{key: True}), key)
            for key in ("async", "dataJob", "executor", "taskInfoData")
        ),
        (chronos(scheduleTimeZone="Mars"), "scheduleTimeZone"),
        ([chronos(name="a b"), chronos(name="a-b")], "name"),
        (metronome(schedules=[DAILY, DAILY]), "schedules[1]"),
        (metronome(schedules=[DAILY], dependencies=[{"id": "b"}]), "dependencies"),
        (metronome({"restart": {"policy": "ON_FAILURE"}}), "run.restart.policy"),
        (metronome({"secrets": {"s": {"source": "s"}}}), "run.secrets"),
        (metronome({"cmd": None}), "run.cmd"),
    ],
)
def test_unsupported_field_is_refused_by_name(content, field):
    assert Converted(content).refused == [field]


def test_full_metronome_job_converts_every_field():
    result = Converted(sample("metronome-jobs"))
    assert result.job == {
        "name": "db.backup",
        "type": "batch",
        "compat_env": "marathon",
        "command": "./backup",
        "cpus": 0.5,
        "mem": "64MB",
        "disk": "100MB",
        "gpus": 1,
        "user": "db",
        "env": {"MODE": "full"},
        "labels": {"team": "db"},
        "uris": [{"uri": "/srv/backup", "executable": True}],
        "image": "db:3",
        "docker": {"force_pull": True},
        "mounts": ["/srv/db:/db:ro"],
        "network": "bridge",
        "require": {"disk": "ssd"},
        "timeout": "600s",
        "kill_grace": "30s",
        "schedule": {"cron": "20 0 * * *", "timezone": PARIS, "overlap": "skip", "late": "120s"},
    }
    assert (result.jobs[1]["after"], result.jobs[1].get("paused")) == (["db.backup"], None)


def test_metronome_schedule_keeps_its_defaults():
    schedule = Converted(metronome(schedules=[DAILY])).job["schedule"]
    assert schedule == DAILY | {"timezone": "UTC", "overlap": "allow", "late": "900s"}
