"""Launch and termination of nested containers by the warden."""

from __future__ import annotations

import os
import select
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.kit.agent.warden import Warden, make, sh
from tests.kit.waiting import gone, until


@pytest.fixture
def warden(tmp_path: Path) -> Iterator[Warden]:
    made = Warden(tmp_path)
    yield made
    made.close()


def within(name: str, container: str, script: str, **request: Any) -> list[Any]:
    """Return a request to start a container nested in `container`."""
    sandbox = ["agents", "A", "runs", container, "containers", name.partition("..")[2]]
    return ["within", make(name, *sh(script), **{"sandbox": sandbox, **request}), [container, None]]


def test_nested_container_has_its_own_sandbox_and_exits_independently(warden):
    warden.start("c1", *sh("sleep 600"))
    warden.receive("started", "c1")
    warden.send(within("c1..a", "c1", "echo $MESOS_CONTAINER_ID; sleep 600 & exit 3"))
    assert warden.receive("probing", "c1..a") > 0
    assert warden.receive("probed", "c1..a") == [3 << 8, "", ""]
    directory = warden.sandbox("c1") / "containers"
    assert [each.name for each in directory.iterdir()] == ["a"]
    assert (directory / "a" / "stdout").read_text() == "c1..a\n"
    # No SIGKILL follows the SIGTERM: leftover processes are killed when the main process exits.
    warden.send(within("c1..b", "c1", "(trap '' TERM; echo; exec sleep 600) & echo; wait"))
    warden.receive("probing", "c1..b")
    until(lambda: (directory / "b" / "stdout").read_text() == "\n\n")
    warden.signal("c1..b", signal.SIGTERM)
    assert warden.receive("probed", "c1..b")[0] == signal.SIGTERM
    assert not warden.has_received("ended", "c1")


def test_parent_container_exit_is_reported_after_its_nested_containers(warden):
    warden.start("c1", *sh("exec sleep 600"))
    warden.receive("started", "c1")
    pids = []
    for name in ("c1..a", "c1..b"):
        warden.send(within(name, "c1", "exec sleep 600"))
        pids.append(warden.receive("probing", name))
    warden.signal("c1", signal.SIGKILL)
    assert warden.receive("ended", "c1") == signal.SIGKILL
    assert all(gone(pid) for pid in pids)
    for name in ("c1..a", "c1..b"):
        assert warden.has_received("probed", name)
    warden.send(within("c1..c", "c1", "true"))
    refusal = warden.receive("unprobed", "c1..c")
    assert refusal.startswith("the parent container has exited")
    assert "`mesos-py job restart`" in refusal


def test_nested_container_launch_failure_is_reported(warden, tmp_path):
    warden.start("c1", *sh("exec sleep 600"))
    warden.receive("started", "c1")
    warden.send(within("c1..a", "c1", "", exe="/no/such"))
    status, _, why = warden.receive("probed", "c1..a")
    assert (status, why) == (None, "cannot run '/no/such': No such file or directory")
    # The task has planted a symlink to a directory outside its sandbox.
    (warden.sandbox("c1") / "containers" / "b").symlink_to(tmp_path)
    warden.send(within("c1..b", "c1", "true"))
    assert warden.receive("probed", "c1..b")[0] is None
    files = [str(tmp_path / "not there")] * 3
    request = make("c1..s", *sh("true"), sandbox=["agents", "A", "runs", "c1"])
    warden.send(["within", request, ["c1", files]])
    assert "not there" in warden.receive("unprobed", "c1..s")
    warden.signal("c1", signal.SIGKILL)
    assert warden.receive("ended", "c1") == signal.SIGKILL


def test_session_input_ends_on_request_and_not_when_the_agents_end_closes(warden):
    warden.start("c1", *sh("exec sleep 600"))
    warden.receive("started", "c1")
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as stdin:
        with os.fdopen(writing, "wb"):
            request = make("c1..s", *sh("cat"), sandbox=["agents", "A", "runs", "c1"])
            stdio = [f"/proc/{os.getpid()}/fd/{reading}", os.devnull, os.devnull]
            warden.send(["within", request | {"holds_input": True}, ["c1", stdio]])
            warden.receive("probing", "c1..s")
        # A pipe without a writer would be readable.
        assert select.select([stdin], [], [], 0)[0] == []
    warden.send(["end_input", "c1..s"])
    assert warden.receive("probed", "c1..s")[0] == 0
