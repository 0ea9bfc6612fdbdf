"""The Apache launch command: URIs to fetch, and a valid, safely quoted shell script."""

import signal
import subprocess
from pathlib import Path

import pytest

from frameworks.webfarm.core.server import (
    LINGER_S,
    PORT_IN_USE,
    Apache,
    listen_at,
    run_until_told,
    site_uris,
)
from mesos_py.errors import InvalidValue
from tests.kit.waiting import until


@pytest.mark.parametrize(
    ("site", "name"),
    [
        ("https://host/site.tar.gz", ".served.tar.gz"),
        ("https://host/site.tgz?version=2", ".served.tgz"),
        ("file:///srv/site.zip", ".served.zip"),
        ("/srv/my site.tar", ".served.tar"),
        ("https://host/site.tar.xz#sha256=" + "0" * 64, ".served.tar.xz"),
    ],
)
def test_site_archive_is_fetched_under_a_hidden_name(site, name):
    (fetched,) = site_uris(site)
    assert fetched.value == site
    assert fetched.output_file == name
    assert fetched.extract is not False
    assert not fetched.cache


@pytest.mark.parametrize("site", ["", "/srv/site/", "file:///srv/site/"])
def test_web_site_given_as_a_directory_is_not_fetched(site):
    assert site_uris(site) == []


@pytest.mark.parametrize("site", ["https://host/page.html", "/srv/site", "https://host/.tar.gz/x"])
def test_site_that_is_neither_archive_nor_directory_is_rejected(site):
    with pytest.raises(InvalidValue) as caught:
        Apache().command("127.0.0.1", 80, site)
    assert caught.value.value == site


def test_web_server_listens_on_all_interfaces_unless_the_agent_is_loopback():
    assert listen_at("127.0.0.1", 8000) == "127.0.0.1:8000"
    assert listen_at("10.0.0.7", 8000) == "8000"
    assert listen_at("fe80::1", 8000) == "8000"


@pytest.mark.parametrize("site", ["", "/srv/it's here/", "https://host/site.tar.gz"])
def test_web_server_command_is_valid_shell_and_sets_the_apache_options(site):
    command, _ = Apache(finish_s=7).command("10.0.0.7", 31000, site)
    subprocess.run(["sh", "-n"], input=command, text=True, check=True)
    assert "Listen 31000\n" in command
    assert "GracefulShutdownTimeout 7\n" in command
    # One request per connection, as the balancer expects.
    assert "KeepAlive Off\n" in command


def unpacked(tmp_path, command):
    """Run the site preparation step and return the site's directory."""
    prepared = command.partition("types=$PWD")[2].partition("}\n")[2].partition("cat >")[0]
    script = f'{prepared}\nprintf %s "$site"'
    ended = subprocess.run(["sh", "-ec", script], cwd=tmp_path, text=True, capture_output=True)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def test_archive_contents_are_served_without_the_tasks_own_files(tmp_path):
    for name in ("stdout", "stderr", "index.html", ".served.tar.gz"):
        (tmp_path / name).touch()
    (tmp_path / "images").mkdir()
    command, _ = Apache().command("10.0.0.7", 80, "https://host/site.tar.gz")
    assert unpacked(tmp_path, command) == f"{tmp_path}/.served"
    assert {each.name for each in (tmp_path / ".served").iterdir()} == {"index.html", "images"}


def test_single_top_level_directory_of_an_archive_becomes_the_site_root(tmp_path):
    (tmp_path / "stderr").touch()
    (tmp_path / "site-2").mkdir()
    (tmp_path / "site-2/index.html").touch()
    command, _ = Apache().command("10.0.0.7", 80, "https://host/site.tar.gz")
    assert unpacked(tmp_path, command) == f"{tmp_path}/.served/site-2"


def test_placeholder_page_is_served_without_a_site(tmp_path):
    command, uris = Apache().command("10.0.0.7", 80, "")
    assert uris == []
    site = unpacked(tmp_path, command)
    assert "no site yet" in (tmp_path / ".served/index.html").read_text()
    assert site == f"{tmp_path}/.served"


def test_directory_site_path_with_quotes_is_preserved(tmp_path):
    for site in ("/srv/it's here/", "file:///srv/it's here/"):
        command, _ = Apache().command("10.0.0.7", 80, site)
        assert unpacked(tmp_path, command) == "/srv/it's here"


def test_health_check_has_the_configured_path_and_interval_and_a_grace_period():
    check = Apache(check_path="/ok", check_s=2).health(31000)
    assert check.http.port == 31000
    assert check.http.path == "/ok"
    assert check.interval_seconds == 2
    assert check.grace_period_seconds == 30


def run(tmp_path, start):
    """Run the script as an agent does, with stderr going to a file in its directory."""
    with (tmp_path / "stderr").open("w") as errors:
        script = ["sh", "-c", run_until_told(start)]
        return subprocess.run(script, cwd=tmp_path, stderr=errors, check=False).returncode


def test_web_server_port_in_use_gets_a_distinct_exit_code(tmp_path):
    script = "sh -c 'echo bind: Address already in use >&2; exit {}'"
    assert run(tmp_path, script.format(1)) == PORT_IN_USE
    assert run(tmp_path, script.format(0)) == 0
    assert run(tmp_path, "sh -c 'exit 7'") == 7


def catches_sigterm(pid):
    mask = Path(f"/proc/{pid}/status").read_text().partition("SigCgt:")[2].split()[0]
    return int(mask, 16) >> (signal.SIGTERM - 1) & 1


def test_web_server_stops_only_after_a_delay_on_sigterm(tmp_path):
    script = run_until_told(
        "sh -c 'trap \"exit 5\" USR1; touch up; while :; do sleep 0.01; done'", "USR1"
    )
    # A fake `sleep` returns immediately and records the requested duration.
    (tmp_path / "sleep").write_text('#!/bin/sh\n[ "$1" = 0.01 ] || echo "$1" >> slept\n')
    (tmp_path / "sleep").chmod(0o755)
    path = f"{tmp_path}:/usr/bin:/bin"
    process = subprocess.Popen(["sh", "-c", script], cwd=tmp_path, env={"PATH": path})
    until((tmp_path / "up").exists)
    # The shell sets its trap after it has started the server.
    until(lambda: catches_sigterm(process.pid))
    process.terminate()
    assert process.wait(30) == 5
    assert (tmp_path / "slept").read_text() == f"{LINGER_S:g}\n"


@pytest.mark.parametrize("site", ["site/", "https://host/site/"])
def test_web_site_directory_must_be_an_absolute_path(site):
    with pytest.raises(InvalidValue, match="absolute path"):
        Apache().command("127.0.0.1", 80, site)


@pytest.mark.parametrize("name", ['a"b', "a\\b", "a${b}", "a\nb", "a[b]", "a*"])
def test_a_sandbox_path_that_apache_would_misread_is_reported(tmp_path, name):
    (tmp_path / name).mkdir()
    checks = Apache().command("127.0.0.1", 80, "")[0].partition("cat >")[0]
    done = subprocess.run(["sh", "-c", checks], cwd=tmp_path / name, capture_output=True)
    assert done.returncode == 1
    assert b"--work-dir" in done.stderr
