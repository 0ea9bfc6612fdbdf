"""The job scheduler process that a master starts ahead of need."""

from unittest.mock import Mock

import pytest

from master.jobs import child


def spares(monkeypatch, *outcomes):
    monkeypatch.setattr(child, "Child", start := Mock(side_effect=outcomes))
    return child.Spares(), start


def test_first_process_starts_early_and_each_is_handed_out_once(monkeypatch):
    source, start = spares(monkeypatch, first := Mock(), second := Mock())
    assert start.call_count == 1
    assert [source.take(), source.take()] == [first, second]
    source.close()
    assert (first.close.called, second.close.called, start.call_count) == (False, False, 2)


def test_unused_process_is_closed(monkeypatch):
    source, _ = spares(monkeypatch, spare := Mock())
    source.close()
    spare.close.assert_called_once_with()


def test_failure_to_start_is_raised_only_when_a_process_is_needed(monkeypatch):
    source, _ = spares(monkeypatch, OSError("early"), OSError("needed"))
    with pytest.raises(OSError, match="needed"):
        source.take()
