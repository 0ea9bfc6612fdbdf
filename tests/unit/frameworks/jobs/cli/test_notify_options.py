"""The --notify options of `run`, `shell` and `job submit`."""

from pathlib import Path

import pytest

from mesos_py.notifications.channels import Channel


@pytest.mark.parametrize(
    "command", ["run -d {} true", "shell -d --mem 1GB {}", "job submit {} a.toml"]
)
@pytest.mark.parametrize(
    ("options", "field"),
    [
        ("", None),
        ("--notify", True),
        ("--notify-on end --notify-on idle --notify-via chat", {"on": "end,idle", "via": "chat"}),
    ],
)
def test_options_set_the_notify_field(cli, scheduler, command, options, field):
    scheduler.state.outbox.channels = {"chat": Channel("chat", "")}
    Path("a.toml").write_text("command = 'true'")

    assert cli(*command.format(options).split()).code == 0

    [job] = scheduler.state.jobs.values()
    assert job.current.document.get("notify") == field


@pytest.mark.parametrize("detach", [[], ["-d"]])
def test_notify_is_refused_without_a_channel(cli, scheduler, detach):
    assert "--notify: True: no notification channel" in cli("run", *detach, "--notify", "true").err
    assert not scheduler.state.jobs
