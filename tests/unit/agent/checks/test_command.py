"""Command probes: requests to the warden and the meaning of its responses."""

from __future__ import annotations

from typing import Any

import pytest

from agent.checks.command import CommandProbes
from agent.core.state.check_state import Outcome
from agent.os_level.spawn import StartRequest
from mesos_py.builders.tasks import health_command, health_tcp
from mesos_py.v1 import types_pb2 as pb

COMMAND = pb.CommandInfo(value="test -f up")


def base() -> StartRequest:
    return StartRequest(
        id="c",
        exe="/bin/sh",
        argv=["sh", "-c", "serve"],
        env={"PATH": "/bin", "MESOS_CONTAINER_ID": "c", "A": "1"},
        sandbox=["agents", "c"],
        owner=(7, 7),
        user=(7, 7, []),
        enter=["/cg/procs"],
        namespaces=["/ns/net"],
        rlimits=[(1, 2, 3)],
    )


class Scene:
    def __init__(self, *, known: bool = True) -> None:
        self.sent: list[list[Any]] = []
        self.ended: list[tuple[int, Outcome]] = []
        self.probes = CommandProbes(
            self.sent.append,
            lambda container, kind, number, outcome: self.ended.append((number, outcome)),
        )
        if known:
            task = pb.TaskInfo(health_check=health_command("true"))
            self.probes.about_to_start(base(), [task])

    def probe(self, number: int = 1, timeout_s: float = 20, **command: Any) -> None:
        asked = pb.CommandInfo(**command) if command else COMMAND
        self.probes.probe("c", "health", number, asked, timeout_s)

    def outcome(self, *detail: Any) -> Outcome:
        """Return the outcome of a probe that gets this response."""
        self.probe()
        self.probes.on_warden_message("probed", "c.health", list(detail))
        return self.ended[-1][1]


def test_command_probe_inherits_the_containers_settings_and_has_its_own_id():
    scene = Scene()
    given = pb.Environment.Variable(name="A", value="2")
    scene.probe(value="look", environment=pb.Environment(variables=[given]))
    ((what, request, (container, limit_s)),) = scene.sent
    assert (what, container, limit_s) == ("probe", "c", 25)
    template = base()
    for same in ("sandbox", "owner", "user", "enter", "namespaces", "rlimits"):
        assert request[same] == template[same]
    assert (request["id"], request["argv"]) == ("c.health", ["sh", "-c", "look"])
    assert request["env"] == {"PATH": "/bin", "A": "2", "MESOS_CONTAINER_ID": "c.health"}


def test_probe_without_a_timeout_has_no_time_limit_in_the_warden():
    scene = Scene()
    scene.probe(timeout_s=0)
    assert scene.sent[0][2] == ["c", 0.0]


@pytest.mark.parametrize(
    ("detail", "good", "value", "text"),
    [
        ((0, "fine\n", ""), True, 0, "the command exited with status 0"),
        ((256, "a\nno disk \x1b[1m\n\n", ""), False, 1, "exited with status 1: no disk  [1m"),
        ((9, "", "it timed out"), False, None, "signal SIGKILL, since it timed out"),
        ((None, "", "no such file"), False, None, "the command could not be run: no such file"),
    ],
)
def test_probe_exit_status_maps_to_outcome_and_message(detail, good, value, text):
    outcome = Scene().outcome(*detail)
    assert (outcome.good, outcome.value) == (good, value)
    assert text in outcome.text


def test_probe_that_the_warden_could_not_attempt_is_inconclusive():
    scene = Scene()
    scene.probe()
    scene.probes.on_warden_message("unprobed", "c.health", "OSError: Too many open files")
    assert scene.ended == [(1, Outcome(None, None, "OSError: Too many open files"))]


def test_next_command_probe_waits_until_the_cancelled_probe_has_exited():
    scene = Scene()
    scene.probe(1)
    scene.probes.stop_probe("c", "health")
    scene.probes.stop_probe("c", "health")
    scene.probe(2)
    assert [message[0] for message in scene.sent] == ["probe", "signal"]
    scene.probes.on_warden_message("probed", "c.health", [9, "", ""])
    assert [message[0] for message in scene.sent] == ["probe", "signal", "probe"]
    assert scene.ended == []  # the stopped probe is not reported
    scene.probes.on_warden_message("probed", "c.health", [0, "", ""])
    assert [number for number, _ in scene.ended] == [2]


def test_stop_probe_also_cancels_the_queued_probe():
    scene = Scene()
    scene.probe(1)
    scene.probes.stop_probe("c", "health")
    scene.probe(2)
    scene.probes.stop_probe("c", "health")
    scene.probes.on_warden_message("probed", "c.health", [9, "", ""])
    assert [message[0] for message in scene.sent] == ["probe", "signal"]


@pytest.mark.parametrize(("stopped", "expected"), [(False, [1]), (True, [])])
def test_warden_loss_reports_running_probes_as_inconclusive_except_cancelled_ones(
    stopped, expected
):
    scene = Scene()
    scene.probe(1)
    scene.probes.on_warden_message("probing", "c.health", 77)
    if stopped:
        scene.probes.stop_probe("c", "health")
    taken: list[tuple[str, int]] = []
    scene.probes.on_warden_lost(lambda probe, pid: taken.append((probe, pid)))
    assert taken == [("c.health", 77)]
    assert [number for number, outcome in scene.ended if outcome.good is None] == expected
    scene.probe(2)
    assert scene.sent[-1][0] == "probe"


def test_warden_loss_also_ends_the_queued_probe():
    scene = Scene()
    scene.probe(1)
    scene.probes.stop_probe("c", "health")
    scene.probe(2)
    scene.probes.on_warden_lost(lambda probe, pid: None)
    assert [number for number, _ in scene.ended] == [2]


def test_probe_request_after_an_agent_restart_omits_the_containers_launch_settings():
    scene = Scene(known=False)
    scene.probe()
    request = scene.sent[0][1]
    assert request["sandbox"] == []
    assert request["env"] == {"MESOS_CONTAINER_ID": "c.health"}


def test_launch_settings_are_stored_only_for_containers_with_command_checks():
    scene = Scene(known=False)
    plain, tcp = base(), base()
    scene.probes.about_to_start(plain, [pb.TaskInfo()])
    scene.probes.about_to_start(tcp, [pb.TaskInfo(health_check=health_tcp(1))])
    assert "probed" not in plain
    assert "probed" not in tcp
    checked = base()
    task = pb.TaskInfo()
    task.check.command.command.value = "true"
    scene.probes.about_to_start(checked, [pb.ExecutorInfo(), task])
    assert checked["probed"]
    scene.probes.forget("c")
    scene.probe()
    assert scene.sent[0][1]["sandbox"] == []
