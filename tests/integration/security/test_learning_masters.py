"""Agents and clients follow a change of masters, with real daemons from `setup`."""

import asyncio
import contextlib
import shutil

import pytest

from frameworks.jobs.client import JobClient
from mesos_py.errors import MasterUnreachable, Refused
from mesos_py.operator import OperatorClient
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.security.defaults import Defaults
from mesos_py.security.directory.ca import read_certificate
from mesos_py.security.identity import Identity
from mesos_py.v1.types_pb2 import FrameworkInfo
from tests.kit.forkserver import run_command
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.machines.stand_in import StandInHost
from tests.kit.waiting import until

# The ports are fixed, so each daemon has its own loopback address.
FIRST, SECOND, AGENT, ALIAS = (f"127.86.0.{number}" for number in range(1, 5))
MASTER_UNIT, AGENT_UNIT, WAIT = "mesos-py-master", "mesos-py-agent", "--wait=10m"
UNPRIVILEGED = ("isolation=posix", "enforce-container-disk-quota=false", "tasks-on-exit=end")


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(StandInHost(tmp_path / n))) for n in "123"]


def set_up_master(host, name, *options):
    host.setup("cluster", "prod", name, *options)
    host.setup("master", f"--join=prod/{name}.token", f"--set=ip={name}", WAIT)


def join(host, name):
    flags = [f"--set={each}" for each in (*UNPRIVILEGED, f"ip={name}")]
    host.setup("agent", "--join=prod/agents.token", "--name", name, *flags, WAIT)


async def subscribe(identity):
    async with SchedulerClient(FrameworkInfo(name="learner"), identity=identity) as client:
        await anext(aiter(client))


def test_agent_and_clients_outlive_the_only_master_that_they_were_given(hosts, tmp_path):
    def command(identity, *args):
        return run_command([*MESOS_PY, "--identity", identity, *args], tmp_path, environment())

    first, second, agent = hosts
    set_up_master(first, FIRST, "--alias", ALIAS)
    assert ALIAS in str(read_certificate(first.data / "master/cert.pem").extensions)
    with pytest.raises(Refused, match="is an alias of the masters"):
        join(agent, ALIAS)
    join(agent, AGENT)
    for name in ("cli", "jobs", "sdk", "explicit"):
        shutil.copytree("prod/admin", name)

    # Announce a second master without ZooKeeper, which would make the test slow.
    config, learned = first.etc / "master.conf", agent.data / "agent/masters.json"
    config.write_text(config.read_text().replace(f'["{FIRST}"]', f'["{FIRST}", "{SECOND}"]'))
    first.restart(MASTER_UNIT)
    until(lambda: SECOND in learned.read_text(), LIMIT_S)
    assert command("cli", "agents").returncode == 0
    assert command("explicit", "agents", f"--master={FIRST}:5060").returncode == 0
    assert Defaults.from_directory(tmp_path / "explicit").master == f"{FIRST}:5060"
    asyncio.run(subscribe(Identity.from_directory("sdk")))
    with JobClient(identity=Identity.from_directory("jobs")) as jobs:
        before = jobs.request("GET", "/submissions")["submissions"]
        agent.stop(AGENT_UNIT)
        first.stop(MASTER_UNIT)
        shutil.copytree(first.data / "master", second.data / "master")
        set_up_master(second, SECOND)
        assert jobs.request("GET", "/submissions")["submissions"] == before

    agent.restart(AGENT_UNIT)
    until(lambda: f'["{SECOND}"]' in learned.read_text(), LIMIT_S)
    # A restart saves waiting for the next periodic check of the certificate.
    agent.restart(AGENT_UNIT)
    until(lambda: SECOND in str(read_certificate(agent.etc / "agent/cert.pem").issuer), LIMIT_S)
    # The agent renews its certificate before it registers.
    with OperatorClient(f"{SECOND}:5060", identity=Identity.from_directory("explicit")) as operator:
        until(operator.agents, LIMIT_S)
    explicit = OperatorClient(f"{FIRST}:5060", identity=Identity.from_directory("cli"))
    with explicit, pytest.raises(MasterUnreachable):
        explicit.leader()
    for name in ("cli", "jobs", "sdk"):
        assert AGENT.encode() in command(name, "agents").stdout
        assert Defaults.from_directory(tmp_path / name).master == f"{SECOND}:5060"
    assert "has registered" in agent.setup("agent", WAIT)
