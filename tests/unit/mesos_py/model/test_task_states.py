"""Terminal task states and valid state transitions."""

import itertools
from typing import Any

import pytest

from mesos_py.model import task_states
from mesos_py.model.task_states import (
    REPORTED,
    STORED,
    TASK_FINISHED,
    TASK_KILLING,
    TASK_LOST,
    TASK_RUNNING,
    TASK_STAGING,
    TASK_STARTING,
    TASK_UNKNOWN,
    TASK_UNREACHABLE,
    TERMINAL,
    TaskState,
    is_terminal,
    may_follow,
    short_name,
)

ON_ITS_WAY = [TASK_STAGING, TASK_STARTING, TASK_RUNNING, TASK_KILLING]
NO_STATE: Any = 77


def test_terminal_states_match_mesos():
    ended = {
        "TASK_FINISHED",
        "TASK_FAILED",
        "TASK_KILLED",
        "TASK_ERROR",
        "TASK_LOST",
        "TASK_DROPPED",
        "TASK_GONE",
        "TASK_GONE_BY_OPERATOR",
    }
    assert {TaskState.Name(state) for state in TERMINAL} == ended
    assert {TaskState.Name(s) for s in TaskState.values() if is_terminal(s)} == ended


def test_task_unknown_is_never_stored_and_agents_never_report_task_unreachable():
    assert set(TaskState.values()) - STORED == {TASK_UNKNOWN}
    assert {TASK_UNREACHABLE} == STORED - REPORTED


def test_no_transition_leaves_a_terminal_state():
    for old, new in itertools.product(TERMINAL, TaskState.values()):
        assert not may_follow(old, new)


def test_active_states_only_advance_from_staging_to_killing():
    for old, new in itertools.product(ON_ITS_WAY, ON_ITS_WAY):
        assert may_follow(old, new) == (ON_ITS_WAY.index(new) >= ON_ITS_WAY.index(old))


@pytest.mark.parametrize("old", [*ON_ITS_WAY, TASK_UNREACHABLE])
def test_any_terminal_state_may_follow_a_non_terminal_one(old):
    assert all(may_follow(old, new) for new in TERMINAL)


@pytest.mark.parametrize("state", ON_ITS_WAY)
def test_task_unreachable_may_follow_and_precede_any_active_state(state):
    assert may_follow(state, TASK_UNREACHABLE)
    assert may_follow(TASK_UNREACHABLE, state)


@pytest.mark.parametrize("old", [TASK_STAGING, TASK_RUNNING, TASK_UNREACHABLE, TASK_LOST])
@pytest.mark.parametrize("new", [TASK_UNKNOWN, NO_STATE, -1])
def test_transition_to_an_unknown_state_is_never_allowed(old, new):
    assert not may_follow(old, new)


def test_task_state_short_name_strips_the_prefix_or_shows_the_number():
    assert short_name(TASK_FINISHED) == "FINISHED"
    assert short_name(NO_STATE) == "77"


def test_every_name_exported_by_the_task_states_module_is_defined():
    assert all(hasattr(task_states, name) for name in task_states.__all__)
