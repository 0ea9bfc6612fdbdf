"""The client and the agent side of ReadOutput, connected in one process."""

import asyncio
import random

import pytest

from agent.api import output
from agent.api.files import FileService
from agent.core.state.records import SandboxLocation
from agent.sandboxes.logfile import RotationState
from agent.sandboxes.removals import Removals
from mesos_py.errors import InvalidValue, NotLeader, Refused, Unavailable
from mesos_py.output import multiplexer
from mesos_py.output.copies import Gap
from mesos_py.output.multiplexer import Multiplexer
from mesos_py.v1.agent_pb2 import OutputRequest


class World:
    def __init__(self, directory):
        self.directory = directory
        self.live = set()
        self.calls = 0
        self.errors = iter([None])
        self.cuts = RotationState()
        self.warnings = list[str]()
        removals = Removals(directory / "removed")
        files = FileService(str(directory), str, self.find, removals, lambda *_: self.cuts)
        self.reader = files.output
        self.logs = Multiplexer(self, self, self.warnings.append)

    def find(self, key):
        return SandboxLocation((key[1],), started=True, ended=key[1] not in self.live)

    def agent_of(self, task_id):
        return "A"

    def is_live(self, task_id):
        return task_id in self.live

    async def read_output(self, request):
        self.calls += 1
        response = await self.reader.read(request)
        if (error := next(self.errors, None)) is not None:
            raise error
        return response

    def write(self, task_id, data, mode="ab"):
        (self.directory / task_id).mkdir(exist_ok=True)
        with (self.directory / task_id / "stdout").open(mode) as file:
            file.write(data)

    def follow(self, task_id, known=True):
        return self.logs.read("F", task_id, "stdout", known=known)

    async def parts(self, task_id, known=True):
        return [part async for part in self.follow(task_id, known)]


@pytest.fixture
async def world(tmp_path, monkeypatch):
    monkeypatch.setattr(multiplexer, "BATCH_S", 0)
    monkeypatch.setattr(multiplexer, "RETRY_S", 0)
    made = World(tmp_path)
    yield made
    await made.logs.close()


async def test_many_logs_are_read_in_two_batched_calls(world):
    names = [f"t{number}" for number in range(600)]
    for name in names:
        world.write(name, name.encode())
    assert await asyncio.gather(*map(world.parts, names)) == [[name.encode()] for name in names]
    assert world.calls == 2


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.long
async def test_lost_responses_neither_drop_nor_repeat_task_output(world, monkeypatch, seed):
    monkeypatch.setattr(output, "MAX_RESPONSE_BYTES", 100)
    rng = random.Random(seed)
    world.errors = iter(rng.choices([None, Unavailable("restart"), NotLeader(None)], k=100))

    async def task(name):
        world.live.add(name)
        reading = asyncio.create_task(world.parts(name))
        pieces = [rng.randbytes(rng.randrange(150)) for _ in range(8)]
        for piece in pieces:
            await asyncio.to_thread(world.write, name, piece)
        world.live.remove(name)
        assert b"".join(await reading) == b"".join(pieces)

    await asyncio.gather(*map(task, "abcde"))


async def test_log_bytes_discarded_by_rotation_are_reported_as_a_gap(world):
    world.cuts.cut = 4096
    world.write("t", b"rest")
    assert await world.parts("t") == [
        Gap("log rotation discarded 4096 bytes after byte 0"),
        b"rest",
    ]


async def test_lossy_log_rotation_is_reported_as_a_gap(world):
    world.cuts.lossy = True
    world.write("t", b"x")
    assert "rotation truncated" in (await world.parts("t"))[-1].reason


async def test_log_truncation_by_the_task_is_reported_as_a_gap(world):
    world.live.add("t")
    world.write("t", b"first")
    parts = world.follow("t")
    assert await anext(parts) == b"first"
    world.write("t", b"new", "wb")
    world.live.clear()
    assert [part async for part in parts] == [Gap("the file was truncated after byte 5"), b"new"]


async def test_missing_sandbox_is_reported_as_an_output_gap_only_if_the_task_ran(world):
    assert await world.parts("t", known=False) == []
    (gap,) = await world.parts("t")
    assert "sandbox was removed" in gap.reason


async def test_log_read_errors_are_retried_for_live_tasks_and_raised_for_ended_ones(
    world, monkeypatch
):
    monkeypatch.setattr(multiplexer, "ERROR_TIMEOUT_S", 0)
    world.errors = iter([Refused("no route")] * 4)
    with pytest.raises(Refused):
        await world.parts("ended")
    world.live.add("t")
    world.write("t", b"late")
    parts = world.follow("t")
    assert await anext(parts) == b"late"
    await parts.aclose()
    assert world.warnings == ["cannot read output, retrying: no route"]


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"cursors": [{"task_id": "..", "path": "stdout"}]}, "cursors.task_id"),
        ({"cursors": [{"task_id": "t", "path": "../stdout"}]}, "cursors.path"),
        ({"cursors": [{}] * 513}, "cursors"),
        ({"cursors": [{}], "wait_seconds": float("nan")}, "wait_seconds"),
    ],
)
async def test_invalid_read_output_request_error_names_the_field(world, fields, field):
    request = OutputRequest(**fields)
    request.framework_id.value = "F"
    with pytest.raises(InvalidValue, match=f"^{field}: "):
        await world.reader.read(request)


async def test_outage_of_many_agents_gives_one_warning(world, monkeypatch):
    monkeypatch.setattr(multiplexer, "ERROR_TIMEOUT_S", 0)
    world.agent_of, failed, read = str, set(), world.read_output

    async def read_output(request):
        failed.add(request.agent_id.value)
        if len(failed) < 4:
            raise NotLeader(None)
        return await read(request)

    world.read_output = read_output
    await asyncio.gather(*(world.parts(name, known=False) for name in "abcd"))
    assert len(world.warnings) == 1


async def test_read_timeout_of_a_cut_off_client_restarts_when_the_task_ends(world, monkeypatch):
    loop, skipped_s = asyncio.get_running_loop(), [0.0]
    monkeypatch.setattr(loop, "time", lambda time=loop.time: time() + skipped_s[0])

    def outage():
        yield Unavailable("cut off")
        skipped_s[0] += 10 * multiplexer.RECONNECT_TIMEOUT_S
        yield Unavailable("cut off")
        world.live.clear()
        yield Unavailable("cut off")

    world.live.add("t")
    world.write("t", b"all of it")
    world.errors = outage()
    assert await world.parts("t") == [b"all of it"]
