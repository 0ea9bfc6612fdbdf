"""A container's exit status, derived from the state that dockerd reports."""

import pytest

from agent.containers.docker.exit_status import parse_state
from agent.core.state.records import Exit


def standing(**state):
    config = {"Labels": {"k": "v"}}
    return parse_state({"Id": "abc", "State": {"Status": "exited", **state}, "Config": config})


def test_running_container_state_is_parsed_with_id_pid_and_labels():
    found = standing(Status="running", Pid=7)
    assert (found.docker_id, found.pid, found.alive, found.is_new) == ("abc", 7, True, False)
    assert found.labels == {"k": "v"}


@pytest.mark.parametrize(
    ("status", "alive"),
    [
        *(("running", True), ("paused", True), ("restarting", True)),
        *(("created", False), ("exited", False), ("dead", False), ("removing", False)),
    ],
)
def test_only_running_paused_and_restarting_docker_containers_are_alive(status, alive):
    assert standing(Status=status).alive is alive


@pytest.mark.parametrize(
    ("exit_code", "sent", "exit"),
    [
        (0, None, Exit(0)),
        (3, None, Exit(3 << 8)),
        (137, None, Exit(137 << 8)),
        (137, 9, Exit(9)),
        (143, 15, Exit(15)),
        (137, 15, Exit(137 << 8)),
        (0, 15, Exit(0)),
    ],
)
def test_docker_exit_code_above_128_means_a_signal_only_if_the_agent_sent_that_signal(
    exit_code, sent, exit
):
    assert standing(ExitCode=exit_code).exit(sent) == exit


@pytest.mark.parametrize(
    ("exit_code", "oom_killed", "out_of_memory"),
    [(137, True, True), (1, True, True), (0, True, False), (137, False, False)],
)
def test_docker_exit_is_an_oom_only_with_the_oom_killed_flag_and_a_nonzero_exit_code(
    exit_code, oom_killed, out_of_memory
):
    found = standing(ExitCode=exit_code, OOMKilled=oom_killed)
    assert found.out_of_memory is out_of_memory


def test_empty_docker_inspect_response_parses_to_defaults():
    found = parse_state({})
    assert (found.status, found.pid, found.alive, found.labels) == ("", 0, False, {})
