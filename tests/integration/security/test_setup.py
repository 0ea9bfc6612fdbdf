"""Joining, renewal and revocation, with real daemons that run on the files from `setup`."""

import contextlib
import datetime
import json
import shutil
import signal

import pytest

from mesos_py.errors import Conflict, MasterUnreachable, Refused, Unavailable
from mesos_py.security.directory import ca
from mesos_py.security.tls import certificates
from tests.kit.forkserver import run_command
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.machines.stand_in import StandInHost
from tests.kit.waiting import until

# The ports are fixed, so each daemon has its own loopback address.
MASTER, AGENT = "127.62.0.1", "127.62.0.2"
DRILL = "127.62.0.4"
UNIT, WAIT = "mesos-py-agent", "--wait=10m"
UNPRIVILEGED = ("isolation=posix", "enforce-container-disk-quota=false", "tasks-on-exit=end")


class World:
    def __init__(self, directory, stack):
        self.prod = directory / "prod"
        self.master, self.agent, self.other = (
            stack.enter_context(contextlib.closing(StandInHost(directory / name)))
            for name in ("master", "agent", "other")
        )
        self.cert = self.agent.etc / "agent/cert.pem"

    def set_up_master(self):
        self.master.setup("cluster", self.prod, MASTER)
        token = self.prod / f"{MASTER}.token"
        self.master.setup("master", "--join", token, f"--set=ip={MASTER}", WAIT)

    def join(self, host, token="agents.token", name=AGENT, wait=WAIT):
        flags = [f"--set={each}" for each in (*UNPRIVILEGED, f"ip={name}")]
        return host.setup("agent", "--join", self.prod / token, "--name", name, *flags, wait)

    def admin(self, *args, code=0):
        argv = [*MESOS_PY, "--identity", str(self.prod / "admin"), *args]
        done = run_command(argv, self.prod.parent, environment())
        assert done.returncode == code, done.stderr
        return done.stdout

    def connected(self):
        rows = json.loads(self.admin("agents", "--json"))
        return [each["hostname"] for each in rows if each["state"] == "connected"]

    def age_certificate(self, days):
        """Give the stopped agent the certificate that it would have received `days` ago."""
        old = ca.read_certificate(self.cert)
        issuer = ca.read_pair("issuer", self.master.etc / "master/issuer.pem")
        period = ca.now() - datetime.timedelta(days), datetime.timedelta(90)
        membership = certificates.membership_of(old)
        aged = certificates.certify(
            issuer, old.public_key(), f"agents/{AGENT}", [AGENT], *period, membership
        )
        self.cert.write_bytes(certificates.pem_of(aged) + certificates.pem_of(issuer.certificate))
        return aged


@pytest.fixture
def world(tmp_path):
    with contextlib.ExitStack() as stack:
        made = World(tmp_path, stack)
        made.set_up_master()
        assert "has registered" in made.join(made.agent)
        yield made


def test_setup_can_be_repeated_changed_and_undone(world):
    master, agent = world.master, world.agent
    before = master.files(), agent.files(), dict(agent.processes)
    assert "Nothing needed to change" in world.join(agent)
    assert "Nothing needed to change" in master.setup("master", WAIT)
    assert "would write" in agent.setup("agent", "--set=attributes=rack:a", "--dry-run")
    assert (master.files(), agent.files(), agent.processes) == before
    root_key, token = ((world.prod / name).read_bytes() for name in ("ca/key.pem", "agents.token"))
    logs = (master.log("mesos-py-master") + agent.log(UNIT)).encode()
    for content in (*before[0].values(), *before[1].values(), logs):
        assert root_key not in content
        assert token.strip() not in content
    with pytest.raises(
        Unavailable, match=r"exited before it could register.*previous containerizers"
    ):
        agent.setup("agent", "--set=containerizers=nonsense", WAIT)
    assert agent.files() == before[1]
    until((agent.runtime / "agent.port").exists, LIMIT_S)
    agent.setup("agent", "--set=attributes=rack:a", WAIT)
    assert b"rack" in world.admin("agents", "--json")
    agent.setup("agent", "--undo", "--force")
    until(lambda: world.connected() == [], LIMIT_S)
    master.setup("master", "--undo")
    assert (master.files(), agent.files(), master.processes, agent.processes) == ({}, {}, {}, {})
    assert (master.data / "master/registry.sqlite").exists()


def test_agent_renews_a_due_or_expired_certificate_until_it_is_revoked(world):
    agent, key = world.agent, world.cert.with_name("key.pem")
    for days in (50, 100):
        agent.stop(UNIT)
        aged = world.age_certificate(days)
        agent.restart(UNIT)
        until(lambda aged=aged: ca.read_certificate(world.cert) != aged, LIMIT_S)
        until((agent.runtime / "agent.port").exists, LIMIT_S)
    world.admin("security", "revoke", "prod", "agents/mistyped", "--apply", code=1)
    world.admin("security", "revoke", "prod", f"agents/{AGENT}")
    # `apply` would otherwise wait for the revoked agent to reconnect.
    agent.stop(UNIT)
    until(lambda: world.connected() == [], LIMIT_S)
    world.admin("security", "apply", "prod")
    aged, old_key = world.age_certificate(50), key.read_bytes()
    agent.restart(UNIT)
    until(lambda: f"agents/{AGENT} was revoked" in agent.log(UNIT), LIMIT_S)
    assert (ca.read_certificate(world.cert), world.connected()) == (aged, [])
    world.master.setup("token", world.prod, "--replace")
    world.join(agent, "replace.token")
    assert world.connected() == [AGENT]
    assert key.read_bytes() != old_key


def start_drill(world):
    """Restore a backup on the other host, which gets the security directory `drill`."""
    drill = world.prod.with_name("drill")
    world.admin("security", "apply", "prod")
    world.admin("registry", "backup", "backup")
    world.other.setup("cluster", drill, DRILL)
    world.other.setup("master", "--join", drill / f"{DRILL}.token", f"--set=ip={DRILL}", WAIT)
    restore = ("registry", "restore", "--new-cluster", f"--master={DRILL}:5060", "backup")
    world.admin("--identity", str(drill / "admin"), *restore)


def test_drill_with_its_own_ca_admits_only_its_own_agents(world):
    start_drill(world)
    assert "has registered" in world.join(world.other, "../drill/agents.token", DRILL)
    (learned := world.prod.with_name("drill") / "admin/masters.json").unlink(missing_ok=True)
    world.admin("--identity", "drill/admin", "security", "apply", "drill")
    assert not learned.exists()
    with pytest.raises(Conflict, match="another cluster"):
        world.join(world.agent, "../drill/agents.token")


def test_join_does_not_move_an_agent_to_a_drill_with_the_same_ca(world):
    state = shutil.copytree(world.prod, world.prod.with_name("drill")) / "ca/state.json"
    state.write_text(state.read_text().replace(MASTER, DRILL))
    start_drill(world)
    with pytest.raises(Conflict, match=f"running cluster of {MASTER}.*--undo"):
        world.join(world.agent, "../drill/agents.token")

    world.master.stop("mesos-py-master")
    # The agent must keep its identity across the restarts.
    world.agent.stop(UNIT, signal.SIGKILL)
    keep = "--set=tasks-on-exit=keep"
    token = world.prod.with_name("drill") / "agents.token"
    with pytest.raises(Unavailable, match=r"restarted with its previous.* master"):
        world.agent.setup("agent", "--join", token, "--name", AGENT, keep, "--wait=3s")
    world.master.restart("mesos-py-master")
    until((world.agent.runtime / "agent.port").exists, LIMIT_S)
    assert world.connected() == [AGENT]


def test_refused_join_names_the_cause_and_writes_nothing(world):
    with pytest.raises(Refused, match="already has an agent of this name"):
        world.join(world.other)
    with pytest.raises(Refused, match="is the name of a master"):
        world.join(world.other, name=MASTER)
    with pytest.raises(Refused, match="but the request comes from 127"):
        world.join(world.other, name="192.0.2.9")
    world.other.setup("cluster", world.prod.with_name("foreign"), MASTER)
    with pytest.raises(MasterUnreachable, match="its certificate is rejected"):
        world.join(world.other, "../foreign/agents.token", "127.62.0.3", "--wait=1ms")
    assert world.other.files() == {}
    assert "has registered" in world.join(world.master, name=MASTER)


@pytest.mark.extended
def test_daemons_follow_the_replacement_of_the_root_ca(world):
    old = (world.prod / "ca/cert.pem").read_bytes()
    for stage in ("trust", "reissue", "finish"):
        world.admin("security", "rotate-ca", "prod", stage, *["--apply"] * (stage == "finish"))
        world.set_up_master()
        world.agent.setup("agent", WAIT)
        until(lambda: world.connected() == [AGENT], LIMIT_S)
    assert old not in world.cert.with_name("ca.pem").read_bytes()
