"""Decoding of wait statuses, and the bounded task history."""

import pytest

from agent.core.state.records import Exit, History, SandboxLocation


@pytest.mark.parametrize(
    ("status", "code", "number"),
    [(0, 0, None), (3 << 8, 3, None), (137 << 8, 137, None), (9, None, 9), (6 | 0x80, None, 6)],
)
def test_wait_status_decodes_to_an_exit_code_or_a_signal(status, code, number):
    ended = Exit(status)
    assert (ended.code, ended.signal) == (code, number)


def test_unknown_wait_status_has_neither_code_nor_signal():
    ended = Exit(None, "gone")
    assert (ended.code, ended.signal) == (None, None)
    assert ended.text("Command") == "Command ended, exit status unknown: gone"


def test_bounded_history_evicts_the_oldest_entry():
    history = History(2)
    for name in ("a", "b", "a", "c"):
        history.add(("F", name), SandboxLocation((name,), started=True, ended=True))
    assert history.get(("F", "b")) is None
    assert history.get(("F", "a")) is not None
    assert len(history) == 2
