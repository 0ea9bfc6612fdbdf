"""The heartbeat file, and how an agent recognizes its machine."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from agent.checkpoint import heartbeat
from agent.checkpoint.heartbeat import Heartbeat, Machine, hardware_id
from agent.daemon import reboots
from mesos_py.base.clock import Now

BEFORE = Machine("boot1", "boot1/1/2", "192.0.2.1", "board")
BEAT = Heartbeat(BEFORE, Now(5, 1000))
FORMAT_1 = """{"format": 1, "boot_id": "boot1", "origin": "boot1/1/2", "ip": "192.0.2.1",
"hardware": "board", "monotonic_s": 5.0, "wall_s": 1000.0}"""


@pytest.mark.parametrize(
    ("machine", "moved"),
    [
        (BEFORE, False),
        (BEFORE._replace(origin="boot1/1/3"), True),
        (Machine("boot2", "boot2/1/2", "192.0.2.1", ""), False),
        (Machine("boot2", "boot2/1/2", "192.0.2.2", "board"), False),
        (Machine("boot2", "boot2/1/2", "192.0.2.2", "other"), True),
    ],
)
def test_agent_recognizes_its_host_by_address_or_hardware(tmp_path, machine, moved):
    (tmp_path / heartbeat.NAME).write_text(FORMAT_1)
    reboots.recognize_host(state := SimpleNamespace(moved=True), tmp_path, machine)
    assert state.moved == moved


def test_machines_without_identifiers_are_not_the_same():
    assert not Machine("boot2", "", "", "").is_same_as(Machine("boot1", "", "", ""))


@pytest.mark.parametrize(
    "text",
    ["", "[]", "{}", "x" * 600, FORMAT_1.replace(": 1,", ": 2,"), FORMAT_1.replace("5.0", "NaN")],
    ids=["empty", "list", "incomplete", "long", "newer", "nan"],
)
def test_unusable_heartbeat_is_ignored_and_replaced(tmp_path, text):
    (tmp_path / heartbeat.NAME).write_text(text)
    assert heartbeat.read(tmp_path) is None
    heartbeat.write(tmp_path, BEAT)
    assert heartbeat.read(tmp_path) == BEAT


def test_hardware_id_depends_on_the_uuid_the_cards_and_the_directory(tmp_path):
    def after(name, text):
        (path := tmp_path / "class" / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return hardware_id(tmp_path, tmp_path)

    assert after("net/eth0/address", "a") == after("dmi/id/product_uuid", "u") == ""
    first = after("net/eth0/device", "")
    assert after("net/docker0/address", "b") == first
    copy = hardware_id(tmp_path / "class", tmp_path)
    changed = after("net/eth0/address", "c"), after("dmi/id/product_uuid", "v")
    assert len({"", first, copy, *changed}) == 5


@pytest.mark.parametrize(("containers", "writes"), [({}, 2), ({"c": None}, 4)])
async def test_heartbeats_are_retried_and_repeat_only_while_containers_run(
    tmp_path, monkeypatch, containers, writes
):
    monkeypatch.setattr(heartbeat, "write", write := Mock(side_effect=[OSError(), *[None] * 3]))
    sleep = AsyncMock(side_effect=[*[None] * 3, EOFError])
    monkeypatch.setattr(reboots, "asyncio", Mock(sleep=sleep, to_thread=asyncio.to_thread))
    registered = Mock(wait=AsyncMock(side_effect=write.assert_not_called))
    state = SimpleNamespace(moved=True, containers=containers)
    with pytest.raises(EOFError):
        await reboots.write_heartbeats(state, tmp_path, BEFORE, registered)
    assert (registered.wait.await_count, write.call_count) == (1, writes)
