"""The number of front ends, and a master whose front end cannot start."""

import asyncio

import pytest

from master.api.frontend import channel, process
from master.api.frontend.flags import FrontEndFlags, count_front_ends
from master.app import MasterDaemon
from master.flags import MasterFlags
from mesos_py.errors import InvalidValue


@pytest.mark.parametrize(("cores", "expected"), [(1, 0), (2, 1), (4, 2), (64, 4)])
def test_default_count_follows_the_usable_cores(monkeypatch, cores, expected):
    monkeypatch.setattr("os.sched_getaffinity", lambda _: range(cores))
    assert count_front_ends(FrontEndFlags(), "lean") == expected
    assert count_front_ends(FrontEndFlags(), "grpc") == 0


@pytest.mark.parametrize(
    ("flags", "front", "text"),
    [
        (FrontEndFlags(2), "grpc", "--front-end-processes.*2.*--front lean"),
        (FrontEndFlags(None, 5), "grpc", "--front-end-threshold.*5.*--front lean"),
        (FrontEndFlags(0, 5), "lean", "--front-end-threshold.*5.*--front-end-processes"),
    ],
)
def test_setting_that_cannot_apply_is_an_error(flags, front, text):
    with pytest.raises(InvalidValue, match=text):
        count_front_ends(flags, front)


@pytest.mark.long
@pytest.mark.parametrize("why", ["No such file", "installed version is no longer 0.0"])
async def test_master_serves_the_waiting_client_if_a_front_end_cannot_start(
    monkeypatch, caplog, tmp_path, why
):
    monkeypatch.setattr(channel, "BUILD", "0.0")
    monkeypatch.setattr(process, "_EXIT_S", 600)
    if why == "No such file":
        monkeypatch.setattr(process, "COMMAND", [tmp_path / "missing"])
    flags = MasterFlags(port=0, http_port=0, front_end_processes=1, front_end_threshold=0)
    daemon = MasterDaemon(flags)
    await daemon.start()
    try:
        for _ in range(2):
            reader, writer = await asyncio.open_connection("127.0.0.1", daemon.port)
            assert await reader.read(1)
            writer.close()
            await writer.wait_closed()
    finally:
        await daemon.stop()
    assert caplog.text.count("cannot start a front end") == 1
    assert why in caplog.text
