"""The checks of `mesos-py setup`, and the files that it writes."""

import datetime
import json
import textwrap
import tomllib
from dataclasses import replace

import pytest

from mesos_py.cli.commands.setup import agent, master
from mesos_py.cli.commands.setup.host import Host
from mesos_py.cli.main import run
from mesos_py.errors import Conflict, InvalidValue, Refused
from mesos_py.host.task_limits import default_pids_limit
from mesos_py.security.authority import Authority
from mesos_py.security.directory.cluster import ClusterDirectory, assign_ids
from mesos_py.security.joining.token import parse_token
from tests.kit.machines.stand_in import StandInHost
from tests.kit.targets import ROOT

pytestmark = pytest.mark.long

MASTERS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
JOIN = ("master", "--join=prod/127.0.0.1.token", "--zookeeper=zk")


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Return a host that records restarts, beside a cluster's directory and a ZooKeeper release."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("JAVA_HOME", str(tmp_path))
    monkeypatch.setattr(master, "_verify", lambda *_: None)
    for name in ("zk/lib/zookeeper-3.9.4.jar", "old/lib/zookeeper-3.9.3.jar", "bin/java"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch(0o755)
    made = StandInHost(tmp_path / "host")
    made.restarted = []
    made.restart = made.restarted.append
    made.setup("cluster", "prod", *MASTERS)
    return made


def test_master_gets_a_private_zookeeper_with_only_tls_ports(host):
    assert "would write" in host.setup(*JOIN, "--dry-run")
    assert list(host.root.iterdir()) == []
    host.setup(*JOIN)
    lines = (host.etc / "zookeeper/zoo.cfg").read_text().splitlines()
    assert {"sslQuorum=true", "admin.enableServer=false", "server.3=127.0.0.3:2888:3888"} < set(
        lines
    )
    assert not any(line.startswith("clientPort") for line in lines)
    assert (host.etc / "zookeeper/ca.pem").read_text() != (host.etc / "master/ca.pem").read_text()
    assert [each for each in host.etc.rglob("*") if each.stat().st_mode & 0o027] == []
    assert host.restarted == ["mesos-py-zookeeper", "mesos-py-master"]
    host.setup("master", "--undo")
    assert host.files() == {}


def test_repeated_setup_repairs_files_and_keeps_the_operators_flags(host):
    host.setup(*JOIN)
    with (host.etc / "master.conf").open("a") as file:
        file.write("# Ours.\nmetrics-port = 5052\n")
    before = host.files()
    (host.etc / "master/issuer.pem").chmod(0o600)
    (host.etc / "zookeeper/zoo.cfg").unlink()
    host.setup("master")
    assert host.files() == before
    assert (host.etc / "master/issuer.pem").stat().st_mode & 0o777 == 0o640
    host.setup("master", "--set=offer_timeout=9s")
    flags = tomllib.loads((host.etc / "master.conf").read_text())["master"]
    assert (flags["metrics-port"], flags["offer-timeout"]) == (5052, "9s")


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ((*JOIN, "--zookeeper=old"), "3.9.3, which can lose committed writes"),
        ((*JOIN, "--zookeeper=bin"), "not the source release"),
        (JOIN[:2], "is required with several masters"),
        ((*JOIN, "--set=ofer-timeout=1s"), "did you mean.*offer-timeout"),
        ((*JOIN, "--set=offer-timeout=soon"), "offer-timeout: 'soon'"),
        ((*JOIN, "--set=zk=zk://x/y"), "is managed by"),
        ((*JOIN, "--set=port"), "must be FLAG=VALUE"),
        ((*JOIN, "--set=backup-dir=/var/tmp/b"), "services cannot see"),
        ((*JOIN, "--undo"), "cannot be combined with --join"),
        (("master",), "--join.*is required"),
        (("master", "--join=prod/agents.token"), "is the token of agents"),
        (("agent", JOIN[1]), "is the token of the master"),
        (("agent", "--join=prod/agents.token", "--name=*.a.b"), "must name one machine"),
        (("agent", "--join=prod/admin/cert.pem"), "is not a join token"),
        (("cluster", "other", "m1", "m2"), "1, 3, 5 or 7"),
        (("cluster", "prod", MASTERS[0]), "keeps too few"),
        (("cluster", "prod", MASTERS[0], "m4", "m5"), "keeps too few"),
        (("cluster", "prod", "m4"), "add --replace-lost"),
        (("cluster", "prod", *MASTERS, "--replace-lost"), "leaves out no master"),
        (("cluster", "prod", MASTERS[0], "--replace-lost"), "cannot run alone"),
        (("cluster", "prod", *MASTERS, "--alias=*.a.b"), "must name one machine"),
        (("cluster", "prod", *MASTERS, "--alias", MASTERS[0]), "cannot also be an alias"),
        (("cluster", "prod", *MASTERS, "--remove-alias=x"), "is not an alias"),
        (("token", "prod", "--master=m9"), "is not one of"),
        (("token", "prod", "--valid-for=400d"), "between 1s and 365d"),
    ],
)
def test_bad_input_is_named_and_changes_nothing(host, args, message):
    with pytest.raises(InvalidValue, match=message):
        host.setup(*args)
    assert host.files() == {}


@pytest.mark.parametrize("kept", [MASTERS[:1], ()])
def test_replacing_lost_masters_keeps_the_ca_and_policy_but_not_zookeepers_ca(host, tmp_path, kept):
    old = parse_token((tmp_path / "prod/127.0.0.3.token").read_text(), "old")
    output = host.setup("cluster", "prod", "m4", "m5", *(kept or ["m6"]), "--replace-lost")
    new = parse_token((tmp_path / "prod/m4.token").read_text(), "new")
    assert (new.ca, new.policy, new.survivors) == (old.ca, old.policy, kept)
    assert new.zookeeper_ca != old.zookeeper_ca
    for name in MASTERS:
        assert (f"revoke prod masters/{name} --apply" in output) == (name not in kept)


def test_aliases_stay_until_removed(host):
    for options, aliases in [
        (["--alias=Lab.example.org"], ["lab.example.org"]),
        ([], ["lab.example.org"]),
        (["--remove-alias=lab.example.org"], None),
    ]:
        host.setup("cluster", "prod", *MASTERS, *options)
        host.setup(*JOIN)
        flags = tomllib.loads((host.etc / "master.conf").read_text())["master"]
        assert flags.get("issuer-aliases") == aliases


@pytest.mark.parametrize("is_chosen", [False, True])
def test_master_follows_a_new_address_unless_the_operator_chose_one(host, monkeypatch, is_chosen):
    host.setup(*JOIN, *["--set=advertise-ip=198.51.100.86"] * is_chosen)
    monkeypatch.setattr(master, "_own_ip", lambda _: "198.51.100.87")
    assert ("--set advertise-ip=" in host.setup("master")) == is_chosen
    flags = tomllib.loads((host.etc / "master.conf").read_text())["master"]
    assert flags["advertise-ip"] == ("198.51.100.86" if is_chosen else "198.51.100.87")


def test_master_refuses_an_expired_outdated_foreign_or_misplaced_token(host, tmp_path):
    outdated = (tmp_path / "prod/127.0.0.1.token").read_text()
    host.setup("cluster", "prod", *MASTERS)
    host.setup("cluster", "foreign", *MASTERS)
    host.setup(*JOIN)
    for message, text in {
        "more recent token": outdated,
        "expired on 1970": replace(parse_token(outdated, ""), expires_s=1).encode(),
        "another cluster": (tmp_path / "foreign/127.0.0.1.token").read_text(),
        "the token is for 127.0.0.2": (tmp_path / "prod/127.0.0.2.token").read_text(),
    }.items():
        with pytest.raises((Conflict, Refused), match=message):
            host.setup("master", "--join=-", input=text)


def test_manual_installation_is_neither_replaced_nor_removed(host):
    host.write(host.etc / "master.conf", b"[master]\n")
    for args in (JOIN, ("master", "--undo")):
        with pytest.raises(Conflict, match="manual installation"):
            host.setup(*args)
    assert host.files() == {host.etc / "master.conf": b"[master]\n"}


def test_token_survives_wrapping_and_stays_out_of_errors(host, tmp_path):
    token = ClusterDirectory(tmp_path / "prod").agent_token(datetime.timedelta(1))
    text = token.encode()
    assert parse_token('"' + "\r\n".join(textwrap.wrap(text)) + '"', "") == token
    assert "PRIVATE" not in repr(token)
    for join, stdin, message in (
        (text, "", "must be a file"),
        ("-", text[:-9], "damaged or incomplete"),
        ("-", text.replace("join-2", "join-3"), "newer than this release"),
    ):
        with pytest.raises(InvalidValue, match=message) as caught:
            host.setup("agent", "--join", join, input=stdin)
        assert text[20:60] not in str(caught.value)


def test_masters_keep_their_server_ids_when_one_is_replaced():
    assert assign_ids(["d", "C", "a"], {"a": 1, "b": 2, "c": 3}) == {"a": 1, "c": 3, "d": 4}


def test_installation_in_a_home_directory_is_refused():
    with pytest.raises(InvalidValue, match="put it under /opt"):
        Host().require_public("installation", Host().root / "home/ann/venv/bin/mesos-py")


def test_only_a_cluster_from_setup_has_a_public_queue_and_gives_tenants_their_own_role(
    host, tmp_path
):
    Authority.create(tmp_path / "manual", ["m1"])
    for name, role in (("prod", "ann"), ("manual", "*")):
        assert run(["security", "issue", name, "user", "ann", "--run-as=ann"]) == 0
        assert Authority(tmp_path / name).defaults_of("ann").role == role
        assert json.loads((tmp_path / name / "ca/state.json").read_text())["format"] == 5
        acls = json.loads((tmp_path / name / "policy/acls.json").read_text())
        assert acls.get("public_queue", False) == (name == "prod")
    assert run(["security", "issue", "prod", "user", "master", "--admin"]) == 2


def test_issue_warns_when_a_shared_certificate_loses_hosts(security):
    assert "is not valid for m1, 10.0.0.1" in security("issue", "master", "master", "--host=m4")[1]


def test_reference_lists_the_agents_default_limits():
    page = (ROOT / "docs/reference/cluster/setup.md").read_text()
    for name, value in agent.DEFAULTS.items():
        assert f"`{name} = {json.dumps(value)}`" in page


@pytest.mark.parametrize(
    ("cores", "pid_max", "limit"), [(2, 2**22, 4096), (128, 2**22, 65536), (128, 2**17, 16384)]
)
def test_default_pids_limit_grows_with_the_host(tmp_path, monkeypatch, cores, pid_max, limit):
    monkeypatch.setattr("os.cpu_count", lambda: cores)
    (kernel := tmp_path / "proc/sys/kernel").mkdir(parents=True)
    (kernel / "pid_max").write_text(f"{pid_max}\n")
    (kernel / "threads-max").write_text("2000000\n")
    assert default_pids_limit(tmp_path) == limit


def test_agent_unit_lets_tasks_lock_memory():
    unit = (ROOT / "deploy/systemd/mesos-py-agent.service").read_text()
    assert "LimitMEMLOCK=infinity" in unit.splitlines()


@pytest.mark.parametrize(
    ("nvidia_smi", "assignments", "devices"),
    [
        ((0, "L4\n"), [], agent.NVIDIA_DEVICES),
        ((0, "L4\n"), ["devices="], ""),
        ((0, "L4\n"), ["resources=gpus:1"], None),
        ((9, "no driver\n"), [], None),
        ((127, ""), [], None),
    ],
)
def test_gpus_are_offered_without_overriding_the_operator(
    host, monkeypatch, capsys, nvidia_smi, assignments, devices
):
    configured = []
    monkeypatch.setattr(agent, "_install", lambda daemon, *_: configured.append(daemon.settings))
    host.nvidia_smi = nvidia_smi
    options = (f"--set={each}" for each in assignments)
    output = host.setup("agent", "--join=prod/agents.token", "--name=127.0.0.9", *options)
    assert configured[0].get("devices") == devices
    assert ("nvidia-smi fails" in output + capsys.readouterr().err) == (nvidia_smi[0] == 9)
