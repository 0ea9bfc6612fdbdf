"""`mesos-py ssh setup`, checked with OpenSSH's own parser."""

import subprocess

import pytest

pytestmark = pytest.mark.needs("ssh", "ssh-keygen")

OWN = b"# caf\xe9\r\nHost *\n  User other\n  PubkeyAuthentication no\n  ControlPath /tmp/%C"


@pytest.fixture
def config(tmp_path, monkeypatch):
    home = tmp_path / "Ann's home"
    (home / ".ssh").mkdir(parents=True)
    (tmp_path / "dotfile").write_bytes(OWN)
    (home / ".ssh" / "config").symlink_to(tmp_path / "dotfile")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("LOGNAME", "ann")
    return home / ".ssh" / "config"


def settings(config, *target):
    done = subprocess.run(["ssh", "-G", "-F", config, *target], capture_output=True, text=True)
    return dict(line.split(" ", 1) for line in done.stdout.splitlines())


def test_setup_applies_only_to_its_domain_and_can_be_repeated_and_undone(config, cli):
    for master in ("old:5060", "new:5060"):
        assert cli("ssh", "setup", "--master", master).code == 0
    found = settings(config, "Dev_1.mesos")
    assert (found["user"], found.get("controlpath")) == ("ann", None)
    assert found["pubkeyauthentication"] in ("yes", "true")
    assert "MESOS_PY_MASTER=new:5060" in found["proxycommand"]
    other = settings(config, "example.com")
    assert (other["user"], other["stricthostkeychecking"]) == ("other", "ask")
    assert "proxycommand" not in other
    assert cli("ssh", "setup", "--undo").code == 0
    assert (config.is_symlink(), config.read_bytes()) == (True, OWN)
    assert not list(config.with_name("mesos-py").iterdir())


@pytest.mark.parametrize("target", [["a'b.mesos"], ["-o", 'User "a\'b"', "dev.mesos"]])
def test_name_with_a_quote_never_reaches_the_proxy_command(config, cli, target):
    assert cli("ssh", "setup").code == 0
    assert "proxycommand" not in settings(config, *target)


@pytest.mark.parametrize("domain", ["x *", "com", "de"])
def test_domain_that_would_match_other_hosts_is_refused(config, cli, domain):
    assert f"--domain: '{domain}'" in cli("ssh", "setup", "--domain", domain).err
    assert config.read_bytes() == OWN


def test_read_only_config_is_kept_and_the_line_to_add_is_shown(config, cli):
    config.chmod(0o444)
    assert "add its first line yourself: Include" in cli("ssh", "setup").err
    assert config.read_bytes() == OWN
