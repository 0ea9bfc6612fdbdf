"""How `run` reads logs and explanations alongside its subscription."""

import asyncio

import pytest

from mesos_py.errors import NotFound, NotLeader, Refused, Unavailable
from mesos_py.output import relay
from mesos_py.output.relay import Relay
from mesos_py.v1 import operator_pb2 as pb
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


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(relay, "FIRST_PAUSE_S", 0.001)
    monkeypatch.setattr(relay, "MAX_PAUSE_S", 0.002)


async def read(from_: Relay, *, known: bool = False) -> bytes:
    parts = from_.read("f", "t", "stdout", known=known)
    return b"".join([data async for data in parts])


def break_at(*offsets: int):
    broken: set[int] = set()

    def before_chunk(offset: int) -> None:
        if offset in offsets and offset not in broken:
            broken.add(offset)
            raise Unavailable("agent S0 is away")

    return before_chunk


async def test_log_relay_reads_in_follow_mode(master, opened):
    master.files["t", "stdout"] = b"hello"
    assert await read(opened(master)) == b"hello"
    assert master.reads[-1].follow


async def test_interrupted_log_read_resumes_without_loss_or_duplication(master, opened):
    master.files["t", "stdout"] = b"0123456789"
    master.chunk = 1
    master.before_chunk = break_at(0, 4, 9)
    assert await read(opened(master)) == b"0123456789"


async def test_log_read_follows_a_not_leader_redirect(make_master, opened):
    first, second = make_master(), make_master()
    second.files["t", "stdout"] = b"from the leader"

    def does_not_lead(offset: int) -> None:
        raise NotLeader(f"127.0.0.1:{second.port}")

    first.files["t", "stdout"] = b"x"
    first.before_chunk = does_not_lead
    assert await read(opened(first)) == b"from the leader"


async def test_log_read_fails_if_the_agent_stays_unavailable_past_the_timeout(
    master, opened, monkeypatch
):
    monkeypatch.setattr(relay, "PATIENCE_S", 0.05)
    master.files["t", "stdout"] = b"x"

    def away(offset: int) -> None:
        raise Unavailable("agent S0 is away")

    master.before_chunk = away
    with pytest.raises(Unavailable, match="agent S0 is away"):
        await read(opened(master))


async def test_log_read_of_a_missing_file_fails_without_a_retry(master, opened):
    with pytest.raises(NotFound):
        await read(opened(master))
    assert len(master.reads) == 1


async def test_log_read_of_a_missing_file_is_retried_if_it_is_known_to_exist(master, opened):
    """Simulate a master restart before the agent has re-registered."""

    def not_yet(_) -> None:
        if len(master.reads) == 3:
            master.files["t", "stdout"] = b"there now"

    master.before_read = not_yet
    assert await read(opened(master), known=True) == b"there now"


async def test_log_file_that_disappears_during_a_read_is_retried(master, opened):
    master.files["t", "stdout"] = b"0123456789"
    master.chunk = 5

    def restart(offset: int) -> None:
        if offset == 5 and len(master.reads) < 3:
            raise NotFound("task", "t")

    master.before_chunk = restart
    assert await read(opened(master)) == b"0123456789"


async def test_known_log_file_that_never_appears_raises_not_found_after_the_timeout(
    master, opened, monkeypatch
):
    # The timeout expires with the third read, however long the reads take.
    loop = asyncio.get_running_loop()
    real_time = loop.time
    monkeypatch.setattr(relay, "PATIENCE_S", 3600)
    monkeypatch.setattr(loop, "time", lambda: real_time() + 3600 * (len(master.reads) >= 3))
    with pytest.raises(NotFound):
        await read(opened(master), known=True)
    assert len(master.reads) == 3


async def test_cancelled_log_read_raises_cancelled_error(master, opened):
    master.files["t", "stdout"] = b"0123456789"
    master.chunk = 1
    reader = asyncio.create_task(read(opened(master)))
    await asyncio.sleep(0)
    reader.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reader


async def test_explain_returns_the_masters_findings(master, opened):
    master.explanations.append(pb.Response.Explain.Framework(findings=["one", "two"]))
    assert await opened(master).explain("") == ["one", "two"]


async def test_refused_explain_returns_no_findings(master, opened):
    master.failure = Refused("no")
    assert await opened(master).explain("f") == []
