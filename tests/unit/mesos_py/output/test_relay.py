"""How `run` reads logs and explanations alongside its subscription."""

import pytest

from mesos_py.errors import NotLeader, Refused
from mesos_py.output.relay import Relay
from mesos_py.v1 import operator_pb2 as pb
from mesos_py.v1.agent_pb2 import OutputRequest
from tests.unit.mesos_py.cli import fake_master as fake

pytestmark = pytest.mark.long


@pytest.fixture
async def opened():
    made = []

    def open_relay(*masters: fake.FakeMaster) -> Relay:
        made.append(Relay(",".join(f"127.0.0.1:{each.port}" for each in masters)))
        return made[-1]

    yield open_relay
    for each in made:
        await each.close()


async def test_output_read_goes_to_the_leader_after_a_redirect(make_master, opened):
    standby, leader = make_master(), make_master()
    standby.failure = NotLeader(f"127.0.0.1:{leader.port}")
    relay = opened(standby)
    with pytest.raises(NotLeader):
        await relay.read_output(OutputRequest())
    assert list((await relay.read_output(OutputRequest())).ready) == [0]


async def test_explain_returns_the_masters_findings(master, opened):
    master.explanations.append(pb.Response.Explain.Framework(findings=["one", "two"]))
    assert await opened(master).explain("") == ["one", "two"]


async def test_refused_explain_returns_no_findings(master, opened):
    master.failure = Refused("no")
    assert await opened(master).explain("f") == []
