"""The client with an embedded tracker, which may stop before its jobs end."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from frameworks.mapreduce.api import Known
from frameworks.mapreduce.client import Target
from frameworks.mapreduce.client.embedded import EmbeddedClient
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.state import journal
from frameworks.mapreduce.tracker.tracker import Tracker
from mesos_py import Resources
from mesos_py.errors import MesosPyError, Unavailable
from tests.kit.mapreduce.workers import JOB, FakeWorkers, job
from tests.kit.waiting import until

pytestmark = pytest.mark.long

AGENTS = {"a1": Resources.of(cpus=4, mem=4096)}


@pytest.mark.parametrize("end", ["the master", "its state"])
def test_waiting_client_gets_an_error_when_the_embedded_tracker_stops(
    tmp_path: Path, end: str, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(journal, "PAUSES", ())
    with FakeWorkers(AGENTS, lambda work: None) as cluster:
        state = tmp_path / "state"
        client = EmbeddedClient(Target(master=cluster.address), str(state), temporary=True)
        try:
            client.submit(job(tmp_path))
            until(lambda: client.view(JOB).maps.running == 2)
            errors: list[BaseException] = []

            def wait() -> None:
                try:
                    Known(client, JOB).wait()
                except BaseException as error:
                    errors.append(error)

            waiting = threading.Thread(target=wait, daemon=True)
            waiting.start()
            if end == "the master":
                cluster.error("Framework has been removed")
            else:
                (state / "journal").rename(state / "gone")
                (state / "journal").write_text("")
                with pytest.raises(MesosPyError):
                    client.kill(JOB, "by hand")
            waiting.join(30)
            assert not waiting.is_alive()
            [error] = errors
            assert isinstance(error, MesosPyError)
            assert not isinstance(error, Unavailable)
            assert error.message.startswith("the tracker has stopped: ")
            with pytest.raises(MesosPyError, match="the tracker has stopped: "):
                client.kill(JOB, "the client was interrupted")
        finally:
            client.close()
        # The state is kept so that unfinished jobs can be resumed.
        assert state.exists()


def fail_start_up(monkeypatch: pytest.MonkeyPatch, error: type[BaseException]) -> None:
    wait_active = Tracker.wait_active

    def fail(tracker: Tracker, timeout_s: float) -> bool:
        assert wait_active(tracker, timeout_s)
        raise error

    monkeypatch.setattr(Tracker, "wait_active", fail)


@pytest.mark.parametrize("error", [RuntimeError, KeyboardInterrupt])
def test_failed_embedded_tracker_restart_keeps_the_stored_job_and_framework(
    tmp_path: Path, error: type[BaseException]
):
    state = tmp_path / "state"
    with FakeWorkers(AGENTS, lambda work: None) as cluster:
        first = Tracker(TrackerOptions(master=cluster.address, state=str(state)))
        first.start()
        try:
            assert first.wait_active(30)
            first.submit(job(tmp_path))
        finally:
            first.stop(end=False)
        framework = (state / "framework.json").read_bytes()
        target = Target(master=cluster.address)

        with pytest.MonkeyPatch.context() as patch:
            fail_start_up(patch, error)
            with pytest.raises(error):
                EmbeddedClient(target, str(state), temporary=True)

        assert (state / "framework.json").read_bytes() == framework
        with EmbeddedClient(target, str(state), temporary=True) as client:
            assert client.view(JOB).state in ("waiting", "running")


def test_failed_embedded_tracker_startup_removes_a_newly_created_state_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    fail_start_up(monkeypatch, RuntimeError)
    with FakeWorkers(AGENTS, lambda work: None) as cluster, pytest.raises(RuntimeError):
        EmbeddedClient(Target(master=cluster.address), str(tmp_path / "state"), temporary=True)
    assert not (tmp_path / "state").exists()
