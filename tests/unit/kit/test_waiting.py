"""Deadlines that wait for progress, on a manual clock."""

from types import SimpleNamespace

import pytest

from tests.kit import waiting


def expiry_s(monkeypatch, busy_until_s):
    """Return when a 100 s deadline expires if one thread works until `busy_until_s`."""
    now_s = 0
    monkeypatch.setattr(waiting, "time", SimpleNamespace(monotonic=lambda: now_s))
    monkeypatch.setattr(waiting, "busy_seconds", lambda: {"thread": min(now_s, busy_until_s)})
    deadline = waiting.Deadline(100)
    while not deadline.expired():
        now_s += 1
    return now_s


@pytest.mark.parametrize(("busy_until_s", "expected_s"), [(0, 105), (200, 205), (10**6, 400)])
def test_wait_deadline_is_extended_while_processes_work_but_not_forever(
    monkeypatch, busy_until_s, expected_s
):
    assert expiry_s(monkeypatch, busy_until_s) == expected_s
